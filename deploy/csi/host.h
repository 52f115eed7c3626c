/// The driver's way out of its pod. A mount belongs to the host: it runs in the host's namespaces, from a program on
/// the host's disk, and outside the pod's cgroup. Nothing that happens to the pod reaches it.
#pragma once

#include <string>
#include <vector>

#include <sys/types.h>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral::csi {

/// Joins the mount, network, UTS, IPC and cgroup namespaces of `init`. The process must have only one thread. Its
/// open files stay valid, but all paths are the host's afterwards.
Result<> enter_namespaces_of(pid_t init);

struct Command {
  std::vector<std::string> words;
  /// The command runs in the host's cgroups, so the end of the pod does not kill it or its daemon.
  bool outlives_pod = false;
  /// The command gets SIGTERM if the driver dies first.
  bool ends_with_driver = false;
  /// An open file that the command inherits. A lock on it is then held until the command has exited.
  int inherited = -1;
};

struct CommandOutput {
  int status = 0;
  std::string output;
  std::string errors;
};

class Host {
 public:
  /// `init` is the process whose cgroups are the host's, or 0 if the driver does not run in a pod.
  Host(std::string state_directory, pid_t init) : state_directory_(std::move(state_directory)), init_(init) {}

  /// Creates the state directory, locks it against a second driver, and copies the programs from `programs` into it.
  Result<> prepare(const FileDescriptor& programs);

  const std::string& state_directory() const { return state_directory_; }
  /// A path in the state directory.
  std::string path(const std::string& name) const { return state_directory_ + "/" + name; }
  std::string program(const std::string& name) const { return path("bin/" + name); }
  bool has_systemd() const;

  /// Waits for the command. It fails only if the command cannot be started.
  Result<CommandOutput> capture(const Command& command) const;
  /// Also fails, with UNAVAILABLE and the command's own message, unless the exit status is 0.
  Result<> run(const Command& command) const;

 private:
  Result<std::vector<FileDescriptor>> open_host_cgroups() const;

  std::string state_directory_;
  pid_t init_;
  FileDescriptor lock_;
};

}  // namespace corral::csi
