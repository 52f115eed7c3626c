/// corral journals add [-j COUNT] [-J MEGABYTES] [--json] MOUNTPOINT|DEVICE: more journals, so that more nodes can
/// mount.
#pragma once

#include <cstdint>
#include <string>

#include <CLI/CLI.hpp>

namespace corral {

/// Adds itself to the command "journals"; sets `status` when it has run: 0 done, 8 it could not be done, and the volume
/// is as it was.
class AddJournalsCommand {
 public:
  AddJournalsCommand(CLI::App& journals, int& status);
  AddJournalsCommand(const AddJournalsCommand&) = delete;
  AddJournalsCommand& operator=(const AddJournalsCommand&) = delete;

 private:
  int run() const;

  std::string target_;
  std::uint32_t count_ = 1;
  std::uint32_t mebibytes_ = 0;
  bool json_ = false;
};

}  // namespace corral
