/// The right to run a service: an exclusive lock of the lock manager, named after the service. No file stands for it.
/// If its holder dies, it stays blocked until that node is fenced and its lease has expired.
///
/// Older nodes know only the flock of the service's lock file (service_files.h). The holder therefore also takes that
/// flock whenever such a file exists. A restore can replace the file while an older node still holds the deleted one,
/// so every file that was seen counts until its flock is free.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/sync.h"
#include "fs/filesystem.h"
#include "node/cluster_node.h"
#include "services/service_files.h"

namespace corral {

/// The first protocol version with locks by name, the system file and the services channel.
inline constexpr std::uint32_t kFirstServiceProtocol = 6;

/// Whether that member supports only earlier versions.
bool is_older(const ClusterNode& node, Member member);
/// A dead member counts until it is recovered, because its services may still run.
bool has_older_member(const ClusterNode& node);

/// Takes the exclusive lock of that name in kServiceLocks. Destroying the lock releases it. Fails with EINTR when the
/// coroutine is cancelled, and with EAGAIN if the lock is taken and `wait` is false.
Task<Result<std::unique_ptr<dlm::Lock>>> take_named_lock(Executor& executor, ClusterNode& node, std::string name,
                                                         bool wait);

/// Fails with EAGAIN if the flock is taken and `wait` is false.
Task<Result<>> take_flock(ClusterNode& node, BlockNo file, bool wait);
Task<void> release_flock(ClusterNode& node, BlockNo file);

class ServiceLock {
 public:
  /// The filesystem and the node must outlive this object.
  ServiceLock(Filesystem& filesystem, ClusterNode& node, std::string service);

  /// Waits until no other node runs the service. Call release() afterwards, even after an error.
  Task<Result<>> acquire();
  Task<void> release();
  /// The lock files whose flocks are held.
  std::vector<BlockNo> flocks() const;
  /// In place of acquire(): takes over the lock and those flocks from the process before an upgrade.
  void inherit(std::vector<BlockNo> flocks);
  /// Notices a new lock file, takes its flock if the lock is held, and updates older_holder(). Call it periodically.
  Task<Result<>> look();
  /// The older node that runs the service.
  const std::optional<Member>& older_holder() const { return older_holder_; }

 private:
  struct File {
    FoundFile found;
    bool locked = false;
  };
  Task<Result<BlockNo>> note_file();
  Task<void> release_inherited_flocks();
  Task<Result<>> take(File& file, bool wait);

  Filesystem& filesystem_;
  ClusterNode& node_;
  std::string service_;
  std::unique_ptr<dlm::Lock> lock_;
  bool held_ = false;  ///< acquire() has succeeded
  std::map<BlockNo, std::shared_ptr<File>> files_;
  std::vector<BlockNo> inherited_flocks_;  ///< until look() has found their files again
  std::optional<Member> older_holder_;
  Mutex flocks_;  ///< look() takes no flock behind release()
};

}  // namespace corral
