#include "deploy/csi/health.h"

#include <algorithm>
#include <thread>

#include <fmt/ranges.h>

namespace corral::csi {

namespace {

constexpr std::chrono::seconds kBetweenChecks(2);
/// A multipath device without paths may queue a read for ever.
constexpr std::chrono::seconds kCheckHangs(20);
/// A rejoin or an upgrade is over sooner than the election of another leader.
constexpr std::chrono::seconds kStepDownAfter(10);
constexpr std::chrono::minutes kStepDownFor(1);
constexpr std::chrono::minutes kStepDownEvery(10);

}  // namespace

void Health::watch(std::map<std::string, SharedVolume>& volumes, const Logger& log) {
  const std::lock_guard lock(mutex_);
  for (auto& [name, volume] : volumes) {
    findings_[name] = {};
    std::thread(&Health::check_forever, this, std::ref(volume)).detach();
  }
  std::thread(&Health::step_down_when_due, this, log).detach();
}

void Health::check_forever(SharedVolume& volume) {
  for (std::string logged;; std::this_thread::sleep_for(kBetweenChecks)) {
    const std::string problem = volume.problem();
    if (problem != logged && problem.empty()) volume.log().info("this node can use the volume again");
    if (problem != logged && !problem.empty()) volume.log().warning("this node is not ready: {}", problem);
    logged = problem;
    const std::optional<std::vector<std::string>> changed = problem.empty() ? volume.changed_fields() : std::nullopt;
    {
      const std::lock_guard lock(mutex_);
      findings_[volume.settings().name] = {.problem = problem, .changed = changed};
    }
    checked_.notify_all();
    // Without a mount, each check is a login to the target.
    if (problem.empty() && !top_mount_on(volume.mount_point())) std::this_thread::sleep_for(2 * kBetweenChecks);
  }
}

std::string Health::Finding::current_problem() const {
  if (problem && (!problem->empty() || Clock::now() <= when + kCheckHangs)) return *problem;
  return "the disk has not replied yet";
}

std::vector<std::string> Health::problems() const {
  std::vector<std::string> found;
  for (const auto& [name, finding] : findings_)
    if (const std::string problem = finding.current_problem(); !problem.empty())
      found.push_back(fmt::format("volume {}: {}", name, problem));
  return found;
}

void Health::step_down_when_due(const Logger& log) {
  std::size_t known = 0;
  for (Clock::time_point due = Clock::now();; std::this_thread::sleep_for(std::chrono::seconds(1))) {
    const std::lock_guard lock(mutex_);
    const std::vector<std::string> found = problems();
    if (std::exchange(known, found.size()) < found.size()) due = Clock::now() + kStepDownAfter;
    if (found.empty() || Clock::now() < due) continue;
    stepped_down_ = Clock::now();
    due = *stepped_down_ + kStepDownEvery;
    ++step_downs_;
    log.warning("leaving the provisioning to other nodes: {}", fmt::join(found, "; "));
  }
}

bool Health::may_provision() {
  std::unique_lock lock(mutex_);
  checked_.wait_for(lock, kBetweenChecks, [this] {
    return std::ranges::all_of(findings_, [](const auto& one) { return one.second.problem.has_value(); });
  });
  const std::size_t failed = problems().size();
  return failed == 0 || (failed < findings_.size() && stepped_down_ && Clock::now() > *stepped_down_ + kStepDownFor);
}

std::vector<std::string> Health::current_problems() {
  const std::lock_guard lock(mutex_);
  return problems();
}

NodeReport Health::report() {
  const std::lock_guard lock(mutex_);
  NodeReport report;
  for (const auto& [name, finding] : findings_)
    report.volumes[name] = {.usable = finding.current_problem().empty(), .changed = finding.changed};
  return report;
}

}  // namespace corral::csi
