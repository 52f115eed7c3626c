/// corral extents [-v] [--json] FILE...: reports how fragmented mounted files are, like filefrag(8).
#pragma once

#include <string>
#include <vector>

#include <CLI/CLI.hpp>

namespace corral {

/// Adds itself to the program, and sets `status` when it has run: 0, or 8 if any file could not be examined.
class ExtentsCommand {
 public:
  ExtentsCommand(CLI::App& app, int& status);
  ExtentsCommand(const ExtentsCommand&) = delete;
  ExtentsCommand& operator=(const ExtentsCommand&) = delete;

 private:
  int run() const;

  std::vector<std::string> files_;
  bool verbose_ = false;
  bool json_ = false;
};

}  // namespace corral
