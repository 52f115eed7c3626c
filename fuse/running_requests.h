/// The kernel's requests on which processes wait, from their arrival to their answer: so that a killed one does not
/// have to wait for other nodes, and so that people can be told which wait.
///
/// How the kernel does it (request_wait_answer() in fs/fuse/dev.c, Linux 5.10 to 6.18): at the first signal of any kind
/// it sends one INTERRUPT. A later one that kills the process is not told; and once the request has been read by this
/// process the killed one waits for its answer, whatever comes. A signal that does not kill must not end anything: no
/// program expects EINTR from open(2) or mkdir(2). So from the INTERRUPT on it is looked up now and then whether the
/// kernel has marked the thread to be killed (fatal_signal_pending()), and then the request is cancelled.
///
/// For a direct read or write no INTERRUPT comes at all: the kernel sends it in the background, and the thread waits
/// where no signal reaches it (fuse_direct_IO() in fs/fuse/file.c). So the thread of a request that has lasted for a
/// while is looked at without one, too.
///
/// That ends those for which nothing was done yet. What goes on all the same (there is no undo) holds all that it
/// changes locked until it is done, so it does not matter whether the process waits: it is let go. So are processes
/// that wait at their end, as they close their files, for locks to be given back: of those the kernel says nothing
/// (exit_signals() in kernel/signal.c: no signal reaches them any more).
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "base/cancellation_token.h"
#include "base/sync.h"
#include "fuse/kernel/channel.h"

namespace corral {

/// Not those that end something: they come when a process lets go, perhaps as it dies, and have to be done. `request`
/// is well-formed.
bool is_cancellable(const Message& request);
/// Whether its process may go on before the request is done. Not one that asks for a lock, for what a dead process has
/// locked would stay locked.
bool can_be_left_alone(const Message& request);

class RunningRequests {
 public:
  /// `release_caller` replies to the request's thread, or returns false if that must wait.
  RunningRequests(Executor& executor, std::function<bool(std::uint64_t unique)> release_caller)
      : executor_(executor), release_caller_(std::move(release_caller)), watch_(executor) {}
  ~RunningRequests() { CHECK_INVARIANT(first_ == nullptr); }

  /// One request that a process waits for; its coroutine carries this cancellation token.
  class Running {
   public:
    Running(RunningRequests& all, const Message& request);
    ~Running();
    Running(const Running&) = delete;
    /// Its answer is there, and is held: the process may go on, whatever it asked for.
    void done() { can_be_left_alone_ = true; }
    Running& operator=(const Running&) = delete;

   private:
    friend class RunningRequests;
    bool look(Time now);
    bool is_dying(Time now);
    RunningRequests& all_;
    Running* previous_ = nullptr;
    Running* next_;
    std::uint64_t unique_;
    std::uint32_t thread_;
    std::uint32_t opcode_;
    Time since_;
    Time looked_at_;  ///< without an INTERRUPT
    bool may_die_untold_;
    bool is_cancellable_;
    bool can_be_left_alone_;
    bool signalled_ = false;
    bool killed_ = false;
    bool caller_released_ = false;
    CancellationToken token_;
    CancellationScope cancellation_scope_{token_};
  };

  /// INTERRUPT of the request with this number.
  void signalled(std::uint64_t unique);

  struct Waiting {
    std::uint32_t thread;
    std::uint32_t opcode;
    Duration since;
    std::string what;  ///< it waits for; empty where it is not known
  };
  /// Those that wait for what others have, for longer than that. The longest first.
  std::vector<Waiting> waiting(Duration longer_than) const;

 private:
  void begin_to_watch();
  Task<void> watch();
  bool look_at_all();

  Executor& executor_;
  std::function<bool(std::uint64_t unique)> release_caller_;
  Running* first_ = nullptr;
  bool watching_ = false;
  Scope watch_;
};

}  // namespace corral
