/// Calls a function in a forked child and returns its result. Unlike a thread, a child can be killed or left behind
/// when it hangs, and its own threads end with it.
///
/// The child has only the calling thread. If this process has others, the function must not need them or their locks.
/// An event loop must not wait here: it starts a program instead (process_launcher.h).
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "base/archive.h"
#include "base/clock.h"
#include "base/result.h"

namespace corral {

struct ChildCall {
  std::optional<Duration> limit{};
  /// By default the child is killed after `limit`, and when the calling thread exits. A detached child continues. Its
  /// standard streams are /dev/null, so that the readers of this program's output do not wait for it.
  bool detached = false;
  /// False if the function may leave a hung thread, which would prevent the exit. The child is then not reaped.
  bool waits_for_exit = true;
};

/// Blocks. Fails with ETIMEDOUT after the limit, without waiting for a child that cannot die, as in uninterruptible
/// I/O. Fails with ECHILD if the child has died without a result.
Result<std::string> call_in_child(const std::function<std::string()>& function, const ChildCall& how);

/// The same for any result that base/archive.h can encode.
template <class Value>
Result<Value> call_in_child(const std::function<Value()>& function, const ChildCall& how) {
  TRY(const std::string bytes, call_in_child([&function] { return to_archive(function()); }, how));
  return from_archive<Value>(bytes).value();
}

}  // namespace corral
