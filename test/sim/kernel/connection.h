/// The modelled /dev/fuse (fs/fuse/dev.c): the queue of requests, the limit on background requests, signals, and the
/// replies.
#pragma once

#include <algorithm>
#include <cstdint>
#include <cstring>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/async/sync.h"
#include "fs/fuse/kernel/kernel_end.h"
#include "fs/fuse/kernel/protocol.h"
#include "test/sim/kernel/threads.h"

namespace corral::sim {

template <class T>
std::string wire(const T& value) {
  return {reinterpret_cast<const char*>(&value), sizeof(value)};
}

class Connection {
 public:
  struct Reply {
    int error = 0;
    std::string bytes;
    template <class T>
    T as() const {
      T value{};
      std::memcpy(&value, bytes.data(), std::min(sizeof(value), bytes.size()));
      return value;
    }
  };
  struct Call {
    std::uint32_t opcode = 0;
    std::uint64_t node = 0;
    std::string arguments{};
    /// A WRITE's data is copied from its pages only when the server reads the request.
    std::function<std::string()> payload{};
    bool background = false;
    /// Runs within the server's write(2) of the reply, as a request's `end` function does.
    std::function<void(const Reply&)> end{};
    std::uint32_t thread = 0;
    /// The connection sets the rest.
    std::uint32_t uid = 0;
    bool interrupted = false;  ///< FR_INTERRUPTED
    bool taken_back = false;   ///< it only uses up a request ID
    Time read_at{};
  };

  explicit Connection(Threads& threads);
  /// The server's end. This object outlives it.
  std::shared_ptr<const KernelEnd> end();

  void submit(Call call);
  /// Sends the request and returns when the thread runs again after the reply.
  Task<Reply> call(Thread& thread, Call call);
  /// fuse_get_req() for a background request that is not forced. Returns false if the thread is killed while it waits.
  Task<bool> wait_for_slot(Thread& thread);
  /// The thread has got a signal (request_wait_answer()).
  void signal(const Thread& thread);
  /// Describes a request that `must_end` selects, and that the server has kept for `patience` from a killed thread.
  std::optional<std::string> find_unkillable(const std::function<bool(const Call&)>& must_end, Duration patience) const;
  /// fuse_conn_max_background_write()
  void set_max_background(std::size_t limit);
  bool is_idle() const { return pending_.empty() && queued_.empty() && held_back_.empty(); }
  std::string describe() const;

  /// Some request IDs are skipped, as if threads were killed before the server read their requests.
  bool takes_requests_back = false;
  /// NOTIFY_INVAL_INODE without pages. Returns false if the kernel has no such inode.
  std::function<bool(std::uint64_t node)> on_invalidate;

 private:
  class End;
  Task<void> wake_server();
  void flush_background();
  ssize_t receive(std::span<const iovec> parts);
  std::string take_interrupt();
  std::string take_request();
  int send(std::span<const iovec> parts);

  Threads& threads_;
  std::deque<Call> held_back_;
  std::deque<Call> queued_;
  std::map<std::uint64_t, Call> pending_;
  std::deque<std::uint64_t> interrupts_;
  std::size_t max_background_ = 1;
  std::size_t active_background_ = 0;
  std::uint64_t last_unique_ = 0;
  std::function<EventLoop::Drained()> drain_;
  Signal readable_;
  Signal unblocked_;
  Scope reader_;
};

}  // namespace corral::sim
