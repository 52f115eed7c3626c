/// Finds out whether a program can continue this process's mount, before anything is paused for it.
#pragma once

#include <string>
#include <vector>

#include "base/event_loop.h"
#include "base/file_descriptor.h"
#include "cluster/protocol_versions.h"

namespace corral {

/// As the first argument of mount.corral, before those of a mount: it parses them, prints describe_this_program(), and
/// exits. A release without upgrades refuses the option.
inline constexpr const char* kCheckHandover = "--check-handover";
std::string describe_this_program();

struct NewProgram {
  FileDescriptor file;  ///< the one that was checked, whatever happens to its path
  std::string version;
};

/// `arguments` is this process's command line, and `members` are the cluster's other nodes. Errors say why the program
/// cannot take over.
Task<Result<NewProgram>> check_new_program(EventLoop& loop, std::string path, std::vector<std::string> arguments,
                                           std::vector<cluster::Speaker> members);

}  // namespace corral
