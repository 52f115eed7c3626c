/// What a thread needs so that the process's handler of a crash can run on it.
#pragma once

#include <array>
#include <csignal>
#include <cstddef>

#include "base/sanitizers.h"

namespace corral {

/// A thread raises these by its own fault. If it has blocked one, the kernel skips the handler and dumps core
/// (force_sig_info_to_task() in kernel/signal.c).
inline constexpr std::array kFaultSignals{SIGSEGV, SIGBUS, SIGABRT, SIGILL, SIGFPE, SIGTRAP, SIGSYS};

/// The calling thread's alternate signal stack, for as long as this object exists. After a stack overflow there is no
/// other room for a handler. The sanitizers install a stack of their own.
class SignalStack {
 public:
  SignalStack() {
    const stack_t stack{.ss_sp = room_.data(), .ss_flags = 0, .ss_size = room_.size()};
    if (!CORRAL_SANITIZED) sigaltstack(&stack, nullptr);
  }
  ~SignalStack() {
    const stack_t none{.ss_sp = nullptr, .ss_flags = SS_DISABLE, .ss_size = 0};
    if (!CORRAL_SANITIZED) sigaltstack(&none, nullptr);
  }
  SignalStack(const SignalStack&) = delete;
  SignalStack& operator=(const SignalStack&) = delete;

 private:
  /// A signal frame takes up to 12 KiB (AMX), and the unwinder about as much. It is not initialized, so that it takes
  /// no memory before a crash.
  std::array<char, std::size_t{32} << 10> room_;
};

}  // namespace corral
