/// The connection to the kernel. It reads the requests and passes them to the dispatcher. It replies itself to INIT,
/// DESTROY and the request for statistics, which need no incarnation.
///
/// The owner calls start() after mount(2), and waits for ready() and then for ended(). It then unmounts the volume and
/// calls finish(), which lets umount(2) return.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/async/event_loop.h"
#include "fs/fuse/background_slots.h"
#include "fs/fuse/dispatcher.h"
#include "fs/fuse/kernel/request_throttle.h"
#include "fs/fuse/stand_in_sync.h"

namespace corral {

struct SavedConnection;
struct SuperblockName;

class FuseConnection {
 public:
  /// The extended attribute of the root that holds statistics().
  static constexpr const char* kStatisticsName = "corral.statistics";

  FuseConnection(RequestContext& context, RequestHandlers& handlers, Dispatcher& dispatcher);

  /// Begins to read requests.
  Result<> start();
  /// Returns when the kernel has agreed on the protocol, or with the reason why it has not.
  Task<Result<>> ready();
  /// Before start(), for a cluster mount on a real kernel. If this fails, the kernel is told to refuse shared mappings,
  /// whose dirty pages only the system calls of KernelControl keep safe.
  Task<Result<>> prepare_to_reach_mount(const SuperblockName& name);
  /// After ready(): see LinuxControl::reach_mount(). Until this succeeds, every handle is direct.
  Task<Result<>> reach_mount(const SuperblockName& name);
  /// True if the kernel allows shared mappings that the server cannot keep coherent.
  bool has_unsafe_mappings() const;
  /// Stops reading requests for good, even if the mount still exists.
  void disconnect();
  /// Returns when the connection has ended and all requests have their replies.
  Task<void> ended();
  void finish();
  /// Begins to close the server's descriptors on its own mount. True if there were none, and the kernel still has the
  /// superblock: somebody else keeps it then.
  bool release_superblock();
  /// The counters, as a JSON object.
  std::string statistics() const;
  BackgroundSlots& background_slots() { return slots_; }
  StandInSync& stand_in_sync() { return stand_in_sync_; }
  /// False while paused, and once the connection has ended.
  bool reads_requests() const { return !paused_ && !context_.disconnected; }

  /// While paused, no request is read, and those that wait for a file lock are set aside.
  void set_paused(bool paused);
  /// While paused: what keeps the state from being saved, or nothing.
  std::string obstacle_to_handover();
  SavedConnection agreement() const;
  /// Continues another process's connection.
  Result<> adopt(const SavedConnection& connection, const SuperblockName& name);
  /// These move the requests that a pause has set aside.
  void save(SavedFront& saved);
  void restore(const SavedFront& saved);

 private:
  EventLoop::Drained drain();
  Task<void> resume_when_admitted();
  void resume();
  bool receive_queued();
  void serve_suspended();
  void dispatch(Message message);
  bool is_well_formed(const Message& message) const;
  void initialize(Request request);
  void choose_tracking();
  void take_agreement(std::uint32_t minor, std::uint64_t flags);
  void answer_statistics(Request request);

  RequestContext& context_;
  RequestHandlers& handlers_;
  Dispatcher& dispatcher_;
  bool may_reach_mount_ = true;
  bool paused_ = false;
  bool released_for_pause_ = false;
  std::deque<Message> received_;    ///< empty outside receive_queued()
  std::vector<Message> suspended_;  ///< the requests for file locks that a pause has set aside
  std::optional<Result<>> agreed_;
  Signal changed_;  ///< the protocol is agreed, or the connection has ended
  std::optional<Request> destroy_;
  std::unique_ptr<EventLoop::Watch> watch_;
  QueueMarkers markers_{context_};
  BackgroundSlots slots_{context_, dispatcher_.background_requests(), markers_};
  StandInSync stand_in_sync_{context_, handlers_, dispatcher_};
  RequestThrottle throttle_;
  Scope throttled_;  ///< runs resume_when_admitted()
};

}  // namespace corral
