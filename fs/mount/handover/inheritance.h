/// What a process finds that continues a mount: after an upgrade, or as the successor of a crashed process.
///
/// After an upgrade it can give the mount back to the previous program, for as long as it has changed nothing. It
/// therefore uses duplicates of the descriptors until commit().
#pragma once

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "fs/mount/handover/process_exec.h"
#include "fs/mount/handover/saved_mount.h"

namespace corral {

class Inheritance {
 public:
  /// Null for a new mount. `arguments` is this process's command line.
  static Result<std::unique_ptr<Inheritance>> take(const std::vector<std::string>& arguments);
  ~Inheritance();
  Inheritance(const Inheritance&) = delete;
  Inheritance& operator=(const Inheritance&) = delete;

  SavedMount& saved() { return saved_; }
  /// A duplicate, or none if no descriptor has that name.
  FileDescriptor descriptor(const std::string& name) const;
  struct Crash {
    int signal = 0;
    std::uint64_t restarts = 0;  ///< including this one
  };
  const std::optional<Crash>& crash() const { return crash_; }
  /// The pidfds of the crashed processes that had not exited.
  std::vector<FileDescriptor> predecessors() const;
  /// Why the new program has given the mount back to this one, or nothing.
  const std::string& refusal() const { return refusal_; }

  /// Runs the previous program with the same state. Returns only if that is no longer possible.
  void give_back(const Error& why);
  /// The saved state is about to become outdated.
  void commit();
  bool is_committed() const { return descriptors_.empty(); }

 private:
  Inheritance(std::vector<std::string> arguments, OwnedDescriptors descriptors);
  std::unique_ptr<ProcessExec> way_back(const std::string& why) const;

  std::vector<std::string> arguments_;
  OwnedDescriptors descriptors_;
  std::optional<Crash> crash_;
  std::string refusal_;
  std::unique_ptr<ProcessExec> on_crash_;
  SavedMount saved_;
};

}  // namespace corral
