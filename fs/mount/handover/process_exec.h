/// Replaces this process's program and passes descriptors on by name, in the environment variable CORRAL_HANDOVER.
/// This envelope has no version, because programs of any two releases must understand it (docs/internals/SPEC.md,
/// "Handover").
#pragma once

#include <map>
#include <string>
#include <vector>

#include "base/file_descriptor.h"

namespace corral {

/// The descriptors are not owned. A negative one is left out.
using NamedDescriptors = std::map<std::string, int>;
using OwnedDescriptors = std::map<std::string, FileDescriptor>;

NamedDescriptors numbers_of(const OwnedDescriptors& descriptors);
/// What the previous program has passed on. It removes the variable, and marks the descriptors close-on-exec.
OwnedDescriptors take_passed_descriptors();
/// Removes an environment variable, and returns its value or nothing.
std::string take_variable(const char* name);

/// The running program, even if its file was replaced or deleted.
FileDescriptor open_own_program();

/// The signals that a mount process handles stay blocked from an exec until the next program can handle them.
void unblock_mount_signals();

class ProcessExec {
 public:
  /// `variables` are added to the environment, as "NAME=text".
  ProcessExec(int program, std::vector<std::string> arguments, NamedDescriptors descriptors,
              std::vector<std::string> variables = {});
  ProcessExec(const ProcessExec&) = delete;
  ProcessExec& operator=(const ProcessExec&) = delete;

  /// Returns only after a failure, with an errno value and with nothing changed. It is async-signal-safe.
  int run() const;

 private:
  void set_close_on_exec(bool close) const;

  std::string program_;  ///< the descriptor's path, because execveat(2) gives ENOENT on Debian's Linux 5.10
  NamedDescriptors descriptors_;
  std::vector<std::string> arguments_;
  std::vector<std::string> environment_;
  std::vector<char*> argument_pointers_;
  std::vector<char*> environment_pointers_;
};

}  // namespace corral
