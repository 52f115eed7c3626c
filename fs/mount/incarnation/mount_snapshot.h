/// Serves `corral snapshot` for one incarnation of a mount (fs/control/snapshot_channel.h), and reports the cluster's
/// snapshots to operators.
#pragma once

#include <functional>
#include <optional>
#include <stop_token>
#include <string>

#include "base/async/event_loop.h"
#include "fs/control/reports/status.h"
#include "fs/control/snapshot_channel.h"
#include "fs/core/filesystem.h"
#include "fs/snapshot/snapshots.h"

namespace corral {

class MountSnapshot {
 public:
  using TellEvent = std::function<void(const std::string& event, const std::string& detail, nlohmann::json about)>;
  /// All must outlive this object.
  MountSnapshot(EventLoop& loop, Filesystem& filesystem, snapshot::Snapshots& snapshots, TellEvent tell_event);
  ~MountSnapshot();
  MountSnapshot(const MountSnapshot&) = delete;
  MountSnapshot& operator=(const MountSnapshot&) = delete;

  /// Replies to a SnapshotRequest with an Invitation.
  Result<nlohmann::json> answer(const nlohmann::json& request);
  std::optional<reports::Snapshot> report() const;
  bool is_idle() const { return clients_.running() == 0; }
  /// Ends this node's snapshot, and returns when nothing uses the filesystem.
  Task<void> end();

 private:
  class Client;
  Task<void> serve(std::string path, FileDescriptor listener, snapshot_channel::SnapshotRequest request);
  Task<std::optional<snapshot_channel::Descriptors>> wait_for_descriptors(const FileDescriptor& listener);
  void tell(const snapshot::Summary& summary);

  EventLoop& loop_;
  Filesystem& filesystem_;
  snapshot::Snapshots& snapshots_;
  TellEvent tell_event_;
  std::stop_source ending_;
  Scope clients_;
};

}  // namespace corral
