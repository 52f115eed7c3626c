#include "tools/corral/insight/lock_waits.h"

#include <algorithm>

#include <fmt/format.h>

#include "base/quoted.h"
#include "fs/mount/insight/cluster_activity.h"
#include "fs/mount/insight/cluster_locks.h"
#include "tools/corral/insight/screen_text.h"

namespace corral {

namespace {
constexpr std::size_t kLockColumns = 80;

std::string wait_text(const reports::LockWait& wait) {
  const auto detail = [](const std::string& text) { return wrapped(text, kLockColumns, 4, 6); };
  const reports::AwaitedLock& lock = wait.awaited;
  // A path is not cut, so that it can be copied.
  std::string text =
      fmt::format("{}{}\n", lock.deadlock ? "DEADLOCK: " : "", escaped(lock.path.empty() ? wait.lock : lock.path));
  text += detail(fmt::format("waiter: node {}, {}", wait.node, process_in_words(wait.waiter.process)));
  text += detail(fmt::format("waits:  {:.1f} s for {}{}", static_cast<double>(wait.waiter.for_ms) / 1000, wait.lock,
                             wait.waiter.retries ? ", by asking again and again" : ""));
  for (const reports::Holder& holder : lock.holders)
    text += detail("holder: " + holder_in_words(holder));
  if (lock.more_holders != 0) text += detail(fmt::format("holder: {} more", lock.more_holders));
  if (!wait.reason.empty()) text += detail("reason: " + wait.reason);
  return text;
}
}  // namespace

Result<reports::ClusterLocks> ask_lock_waits(const CorralMount& mount) {
  return reply_as<reports::ClusterLocks>(mount.ask_cluster({{"command", "cluster-locks"}}));
}

std::string lock_waits_text(const reports::ClusterLocks& report) {
  std::string text = missing_nodes_text(report.survey, kLockColumns);
  for (const reports::LockWait& wait : report.waits)
    text += wait_text(wait);
  if (report.left_out != 0) text += fmt::format("and {} more\n", report.left_out);
  if (std::ranges::any_of(report.waits, [](const reports::LockWait& wait) { return wait.awaited.deadlock; }))
    text += "These processes wait for each other, or their children do.\nIf that lasts, end one of them.\n";
  if (report.waits.empty())
    text += fmt::format(
        "No process {}is waiting for a {}.\ncorral top --cluster shows the files that move between nodes.\n",
        text.empty() ? "" : "on the other nodes ", report.local_locks.empty() ? "lock" : "cluster lock");
  for (const std::string& node : report.local_locks)
    text += wrapped(fmt::format("The kernel of node {} keeps the file locks itself: run lslocks there.", node),
                    kLockColumns, 0, 4);
  return text;
}

void add_holders_of_waiting(const CorralMount& mount, reports::Status& status) {
  if (status.waiting.empty()) return;
  const Result<reports::ClusterLocks> report = ask_lock_waits(mount);
  if (!report) return;
  for (reports::WaitingProcess& waiting : status.waiting) {
    for (const reports::LockWait& wait : report->waits) {
      if (wait.node != report->survey.node || wait.waiter.thread != waiting.process) continue;
      waiting.awaited = wait.awaited;
      if (waiting.waits_for.empty()) waiting.waits_for = wait.lock;
      if (waiting.reason.empty()) waiting.reason = wait.reason;
      break;
    }
  }
}

}  // namespace corral
