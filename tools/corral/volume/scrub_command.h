/// corral scrub MOUNTPOINT [PATH]: checks a volume while its nodes use it. The mount does the work in steps
/// (fs/mount/incarnation/mount_scrub.h), and this command paces them and saves the position.
#pragma once

#include <cstdint>
#include <string>

#include <CLI/CLI.hpp>

namespace corral {

/// Adds itself to the program. Its exit statuses are those of fsck: 0 clean, 1 repaired, 4 damaged, 8 not finished.
class ScrubCommand {
 public:
  ScrubCommand(CLI::App& app, int& status);
  ScrubCommand(const ScrubCommand&) = delete;
  ScrubCommand& operator=(const ScrubCommand&) = delete;

  struct Arguments {
    std::string directory;
    std::string path;
    std::uint64_t rate_bytes = std::uint64_t{64} << 20;
    bool data = false;
    bool repair = false;
    bool restart = false;
    bool json = false;
  };

 private:
  Arguments arguments_;
};

}  // namespace corral
