/// Tracks the FUSE requests that processes wait for, from arrival to reply. The request of a killed process can then be
/// cancelled, and operators can see which requests are blocked.
///
/// The kernel sends one INTERRUPT at the first signal of any kind (request_wait_answer() in fs/fuse/dev.c, Linux 5.10
/// to 6.18). It does not report a later fatal signal. Once the server has read the request, even a killed process waits
/// for the reply. A non-fatal signal must not abort a request, because no application expects EINTR from open(2) or
/// mkdir(2). So after the INTERRUPT the server polls the thread for a fatal signal (fatal_signal_pending()), and
/// cancels the request if one is pending.
///
/// A direct read or write gets no INTERRUPT at all. The kernel sends it as a background request, and the thread sleeps
/// uninterruptibly (fuse_direct_IO() in fs/fuse/file.c). So the server also polls the thread of a long-running request
/// without an INTERRUPT.
///
/// Cancellation ends only requests that have not changed anything yet. Any other request continues, and its process
/// waits for the true reply. Until then the kernel keeps the inode locked and referenced, and afterwards its caches
/// show the change.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <unordered_map>
#include <vector>

#include "base/async/cancellation_token.h"
#include "base/async/sync.h"
#include "fs/fuse/kernel/channel.h"
#include "fs/fuse/kernel/kernel_control.h"

namespace corral {

/// A request that releases something cannot be cancelled. It comes from a close or unlock, perhaps by a dying process,
/// and must complete. `request` must be well-formed.
bool is_cancellable(const Message& request);

class RunningRequests {
 public:
  using OnKilled = std::function<void(std::uint32_t thread)>;
  /// `on_killed` runs while the thread still waits for its reply.
  RunningRequests(Executor& executor, const KernelControl& control, OnKilled on_killed)
      : executor_(executor), control_(control), on_killed_(std::move(on_killed)), watch_(executor) {}
  ~RunningRequests() { CHECK_INVARIANT(first_ == nullptr); }

  /// One request that a process waits for; its coroutine carries this cancellation token.
  class Running {
   public:
    Running(RunningRequests& all, const Message& request);
    ~Running();
    Running(const Running&) = delete;
    CancellationToken& token() { return token_; }
    Running& operator=(const Running&) = delete;

   private:
    friend class RunningRequests;
    bool look(Time now);
    bool keeps_dying_process() const;
    RunningRequests& all_;
    Running* previous_ = nullptr;
    Running* next_;
    std::uint64_t unique_;
    std::uint32_t thread_;
    std::uint32_t opcode_;
    Time since_;
    Time looked_at_;  ///< time of the last poll without an INTERRUPT
    bool may_die_untold_;
    bool is_cancellable_;
    bool signalled_ = false;
    bool killed_ = false;
    CancellationToken token_;
    CancellationScope cancellation_scope_{token_};
  };

  /// Handles an INTERRUPT for the request with this ID.
  void signalled(std::uint64_t unique);

  struct Waiting {
    std::uint32_t thread;
    std::uint32_t opcode;
    Duration since;
    std::string what;  ///< what the request waits for; empty if unknown
    bool is_dying;     ///< its process was killed or is exiting, and cannot end before the reply
  };
  /// Returns the requests older than `longer_than` that are blocked on a resource held by others, or that keep a
  /// process from ending. The oldest comes first.
  std::vector<Waiting> waiting(Duration longer_than) const;

 private:
  void begin_to_watch();
  Task<void> watch();

  Executor& executor_;
  const KernelControl& control_;
  OnKilled on_killed_;
  Running* first_ = nullptr;
  std::unordered_map<std::uint64_t, Running*> by_unique_;
  Running* next_to_look_at_ = nullptr;  ///< where watch() continues after it has yielded
  bool look_again_ = false;
  bool watching_ = false;
  Scope watch_;
};

}  // namespace corral
