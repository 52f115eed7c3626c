/// Finds the new program of an upgrade, and checks that it can continue the mount. The functions open and run files, so
/// they may block for ever. A mount process calls them through upgrade_check.h.
#pragma once

#include <string>
#include <vector>

#include <sys/types.h>

#include "base/file_descriptor.h"
#include "base/result.h"
#include "dlm/cluster/protocol_versions.h"

namespace corral {

/// The mount process, as far as it decides what exec(2) does.
struct UpgradedProcess {
  pid_t pid = 0;
  dev_t mount = 0;  ///< st_dev of its files
  std::vector<std::string> command_line{};
  std::vector<std::string> environment{};
};

struct NewProgram {
  FileDescriptor file;  ///< the one that was checked, whatever happens to its path
  std::string path{};   ///< without symlinks and wrappers
  std::string stamp{};  ///< file_stamp() from before the check
  std::string version{};
  cluster::ProtocolVersions protocols{};
};

/// A text that differs for another file, and after any change to this one. It reads only cached attributes.
std::string file_stamp(int file);

/// The program that the process's command line would start now. Returns `otherwise` if the command line does not tell.
std::string find_installed_program(const UpgradedProcess& process, const std::string& otherwise);

/// If `path` is a wrapper, the result is the program that the wrapper runs. Errors say why it cannot take over.
Result<NewProgram> check_new_program(const UpgradedProcess& process, const std::string& path);

}  // namespace corral
