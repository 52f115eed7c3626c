/// corral map and corral unmap: expose files as block devices.
#pragma once

#include <cstdint>
#include <string>

#include <CLI/CLI.hpp>

namespace corral {

class MapCommand {
 public:
  MapCommand(CLI::App& app, int& status);

 private:
  int run() const;
  int list() const;

  std::string file_;
  std::uint64_t create_bytes_ = 0;
  std::uint64_t grow_bytes_ = 0;
  std::string on_loss_ = "error";
  bool shared_ = false;
  bool list_ = false;
  bool json_ = false;
};

class UnmapCommand {
 public:
  UnmapCommand(CLI::App& app, int& status);

 private:
  int run() const;

  std::string file_;
  bool json_ = false;
};

}  // namespace corral
