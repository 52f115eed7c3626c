#include "fs/services/service_manager.h"

#include <algorithm>

#include <fmt/ranges.h>
#include <nlohmann/json.hpp>

#include "base/mount_table.h"
#include "base/ondisk/field_table.h"
#include "fs/core/frozen_changes.h"
#include "fs/services/service_files.h"
#include "fs/services/shared_addresses.h"

namespace corral {

using namespace std::chrono_literals;
using nlohmann::json;

namespace {
/// The interval at which guards get the lease, and at which a new view or the end of a pause is noticed.
constexpr Duration kTick = 250ms;
/// The polling interval for what sends no notification: files and network interfaces.
constexpr Duration kPollInterval = 1s;
/// Damage to the definitions should be reported before a failover needs them.
constexpr Duration kVerifyInterval = 60s;

/// The kernel does not tell a FUSE server of a remount.
bool has_read_only_mount(const std::string& directory) {
  const std::optional<MountEntry> mount = top_mount_on(directory);
  return mount && mount->options.starts_with("ro,");
}
}  // namespace

ServiceManager::ServiceManager(Parts parts, std::vector<InheritedService> inherited)
    : parts_(std::move(parts)),
      helpers_(parts_.loop, 2),
      interruptions_(executor()),
      definitions_(parts_.filesystem, parts_.node, parts_.log, [this] { take_definitions(); }),
      board_(executor(), parts_.node,
             {.changed = [this] { reconsider(); }, .answer = std::bind_front(&ServiceManager::own_log, this)}),
      host_{.loop = parts_.loop,
            .node = parts_.node,
            .definitions = definitions_,
            .listener = parts_.listener,
            .directory = parts_.directory,
            .name = board_.name_of(parts_.node.self()),
            .volume_uuid = ondisk::describe_uuid(std::as_bytes(std::span(parts_.filesystem.superblock().uuid))),
            .log = parts_.log,
            .changed = [this] { reconsider(); },
            .tell = std::bind_front(&ServiceManager::tell, this)},
      changed_(executor()),
      requests_(executor()),
      followers_(executor()),
      supervisors_(executor()) {
  for (InheritedService& service : inherited) {
    const auto runner = runners_[service.saved.name] = std::make_shared<ServiceRunner>(host_, service.saved.name);
    runner->inherit(std::move(service));
    supervisors_.spawn(supervise(runner));
  }
  parts_.node.lock_manager().release_inherited(kServiceLocks);
  board_.publish(own_report());
  followers_.spawn(follow_definitions());
  followers_.spawn(keep_time());
  if (runs_services()) followers_.spawn(follow_host());
  followers_.spawn(follow_files());
}

ServiceManager::~ServiceManager() = default;

bool ServiceManager::can_be_saved() const {
  return !ending_ && requests_.inside() == 0 &&
         std::ranges::all_of(runners_, [](const auto& one) { return one.second->can_be_saved(); });
}

std::vector<SavedService> ServiceManager::save() const {
  std::vector<SavedService> saved;
  for (const auto& [name, runner] : runners_)
    if (runner->runs_here()) saved.push_back(runner->save());
  return saved;
}

void ServiceManager::lost() {
  ending_ = true;
  for (const auto& [name, runner] : runners_)
    runner->end(true);
  reconsider();
}

Task<void> ServiceManager::end() {
  ending_ = true;
  for (const auto& [name, runner] : runners_)
    runner->end(false);
  interruptions_.interrupt_all();
  reconsider();
  co_await supervisors_.join();
  reconsider();
  co_await followers_.join();
  co_await requests_.close();
}

Task<void> ServiceManager::sleep(Duration time) {
  const Time due = executor().now() + time;
  while (!ending_ && executor().now() < due)
    static_cast<void>(co_await changed_.wait_until(due));
}

/// Runs until the last service has stopped, because a clean stop needs the lease too.
Task<void> ServiceManager::keep_time() {
  while (!ending_ || supervisors_.running() != 0) {
    if (runners_.empty() && !runs_services() && definitions_.trouble().empty() && alarms_.is_quiet()) {
      co_await changed_.wait();
      continue;
    }
    Duration tick = kTick;
    if (const cluster::Membership* membership = parts_.node.membership()) {
      tick = std::min(tick, membership->core().timing().heartbeat_interval);
      for (const auto& [name, runner] : runners_)
        if (membership->may_serve())
          runner->allow_until(membership->lease_end(), are_changes_frozen(parts_.filesystem));
    }
    reconsider();
    std::map<std::string, std::string> problems;
    if (const auto general = general_problems(); !general.empty())
      problems[""] = fmt::format("{}", fmt::join(general, "; "));
    for (const auto& [name, state] : states())
      if (!state.problems.empty()) problems[name] = fmt::format("{}", fmt::join(state.problems, "; "));
    if (!ending_)
      for (const ServiceAlarms::Alarm& alarm : alarms_.update(problems, executor().now()))
        tell(alarm.event, alarm.service, alarm.detail);
    const Time due = executor().now() + tick;
    while ((!ending_ || supervisors_.running() != 0) && executor().now() < due)
      static_cast<void>(co_await changed_.wait_until(due));
  }
}

/// A node that has stored a change reports another digest, unless it is lost first. Either changes this list.
std::vector<std::uint64_t> ServiceManager::digests_of_others() const {
  std::vector<std::uint64_t> digests;
  for (const ServiceNode& node : board_.nodes())
    if (node.name != host_.name && !node.is_lost && node.report.definitions != 0)
      digests.push_back(node.report.definitions);
  return digests;
}

/// A volume on which no node runs services is not searched for the files of release 0.1.0.
bool ServiceManager::uses_files() const {
  return runs_services() ||
         std::ranges::any_of(board_.nodes(), [](const ServiceNode& node) { return node.report.refusal.empty(); });
}

Task<void> ServiceManager::follow_definitions() {
  while (!ending_) {
    const std::vector<std::uint64_t> digests = digests_of_others();
    bool is_read = false;
    {
      const Interruptions::Allowed allowed(interruptions_);
      co_await read_host();
      is_read = (co_await definitions_.read(uses_files())).has_value();
    }
    const Time read_at = executor().now();
    while (!ending_ && digests == digests_of_others()) {
      const bool agrees = std::ranges::count(digests, definitions_.digest()) == std::ssize(digests);
      const bool polls = !is_read || !agrees || (!definitions_.is_migrated() && uses_files());
      if (!polls && !runs_services()) {
        co_await changed_.wait();
        continue;
      }
      const Time due = read_at + (polls ? kPollInterval : kVerifyInterval);
      if (executor().now() >= due) break;
      static_cast<void>(co_await changed_.wait_until(due));
    }
  }
}

Task<void> ServiceManager::try_to_migrate() {
  const Result<> migrated = co_await definitions_.migrate();
  if (!migrated && migrated.error().code() == EINTR) co_return;
  migration_trouble_ = migrated ? "" : migrated.error().describe();
}

/// Migrates the files of release 0.1.0, and then reports those that are left. The next turn repeats what has failed.
Task<void> ServiceManager::follow_files() {
  while (!ending_) {
    if (runners_.empty() && !runs_services()) {
      co_await changed_.wait();
      continue;
    }
    {
      const Interruptions::Allowed allowed(interruptions_);
      if (runs_services() && !definitions_.is_migrated()) {
        co_await try_to_migrate();
        // The other nodes learn of it from this node's digest.
        if (!ending_) static_cast<void>(co_await definitions_.read(true));
      }
      if (!ending_ && definitions_.is_migrated() && no_stray_files_at_ != definitions_.digest())
        static_cast<void>(co_await find_stray_files());
    }
    co_await sleep(kPollInterval);
  }
}

/// A service that was defined during a downgrade does not run, because the migration happens once. A file is harmless
/// if its service runs anyway, or if it predates the service's removal.
Task<Result<>> ServiceManager::find_stray_files() {
  const std::uint64_t digest = definitions_.digest();
  CO_TRY(const Services files, co_await read_service_files(parts_.filesystem));
  std::vector<std::string> strays;
  for (const auto& [name, service] : files) {
    if (!service || !service->enabled) continue;
    CO_TRY(const FoundFile file, co_await find_service_file(parts_.filesystem, name + kDefinitionEnding));
    const auto own = definitions_.services().find(name);
    const bool runs = own != definitions_.services().end() && own->second && own->second->enabled;
    if (!runs && !definitions_.was_removed_since(name, file.attributes().mtime)) strays.push_back(name);
  }
  stray_files_ = std::move(strays);
  no_stray_files_at_ = stray_files_.empty() ? std::optional(digest) : std::nullopt;
  co_return Result<>{};
}

Task<void> ServiceManager::follow_host() {
  while (!ending_) {
    co_await read_host();
    co_await sleep(kPollInterval);
  }
}

/// Also runs before a new definition is taken. A service that has started elsewhere stays there, so the interface that
/// was set up for it a moment ago has to count.
Task<void> ServiceManager::read_host() {
  if (!runs_services()) co_return;
  const auto read = std::make_shared<Result<HostNetwork>>();
  const auto read_only = std::make_shared<bool>();
  co_await helpers_.run([read, read_only, directory = parts_.directory] {
    *read = HostNetwork::read();
    *read_only = has_read_only_mount(directory);
  });
  is_mounted_read_only_ = *read_only || parts_.filesystem.volume().journal == nullptr;
  // A host whose interfaces cannot be listed can still run services without addresses.
  if (*read || !network_) network_ = read->value_or(HostNetwork());
  for (const auto& [name, runner] : runners_)
    runner->see_host(*network_, is_mounted_read_only_);
  reconsider();
}

void ServiceManager::take_definitions() {
  if (ending_) return;
  const Services& services = definitions_.services();
  std::vector<std::shared_ptr<ServiceRunner>> added;
  revisions_.clear();
  shared_addresses_.clear();
  for (const auto& [name, service] : services) {
    revisions_[name] = definitions_.revision_of(name);
    std::shared_ptr<ServiceRunner>& runner = runners_[name];
    if (!runner || runner->has_ended()) added.push_back(runner = std::make_shared<ServiceRunner>(host_, name));
    runner->define(&service, revisions_[name]);
    if (network_) runner->see_host(*network_, is_mounted_read_only_);
    if (service) shared_addresses_[name] = shared_addresses(*service, services);
  }
  for (const auto& [name, runner] : runners_)
    if (!services.contains(name)) runner->define(nullptr, 0);
  for (const auto& runner : added)
    supervisors_.spawn(supervise(runner));
  reconsider();
}

Task<void> ServiceManager::supervise(std::shared_ptr<ServiceRunner> runner) {
  co_await runner->supervise();
  std::erase_if(runners_, [&runner](const auto& one) { return one.second == runner; });
  reconsider();
}

/// Never resumes a runner from within, so runners may call it.
void ServiceManager::reconsider() {
  // The runners decide by this node's own report too, but no other node may see it before they have.
  std::vector<ServiceNode> all = board_.nodes();
  if (const auto own = std::ranges::find(all, host_.name, &ServiceNode::name); own != all.end())
    own->report = own_report();
  for (const auto& [name, runner] : runners_)
    runner->steer(all);
  board_.publish(own_report());
  changed_.notify_all();
}

NodeReport ServiceManager::own_report() const {
  NodeReport report{.refusal = parts_.refusal, .definitions = definitions_.digest()};
  if (!runs_services()) return report;
  if (!definitions_.is_read() || !network_) report.refusal = "it has not finished mounting";
  if (!definitions_.trouble().empty()) report.refusal = "it cannot read the definitions";
  if (ending_) report.refusal = "it is being unmounted";
  for (const auto& [name, runner] : runners_)
    report.services[name] = runner->report();
  return report;
}

std::map<std::string, reports::ServiceState> ServiceManager::states() const {
  const std::vector<ServiceNode> all = board_.nodes();
  std::map<std::string, reports::ServiceState> states;
  for (const auto& [name, service] : definitions_.services())
    if (const auto revision = revisions_.find(name); revision != revisions_.end())
      states.emplace(name, state_of_service(name, service, revision->second, all));
  for (auto& [name, state] : states)
    if (const auto shared = shared_addresses_.find(name); shared != shared_addresses_.end())
      state.problems.insert(state.problems.end(), shared->second.begin(), shared->second.end());
  // A removed service is listed until it has stopped.
  for (const ServiceNode& node : all) {
    for (const auto& [name, report] : node.report.services) {
      if (report.state.empty() || states.contains(name)) continue;
      Service removed;
      removed.name = name;
      removed.enabled = false;
      states.emplace(name, state_of_service(name, removed, 0, all));
    }
  }
  return states;
}

std::vector<std::string> ServiceManager::general_problems() const {
  std::vector<std::string> problems;
  if (!definitions_.trouble().empty())
    problems.push_back("the definitions of services cannot be read: " + definitions_.trouble());
  if (!migration_trouble_.empty() && !definitions_.is_migrated() && !definitions_.services().empty())
    problems.push_back(fmt::format("the definitions of services cannot be migrated from /{}: {}", kCorralDirectory,
                                   migration_trouble_));
  for (const std::string& name : stray_files_)
    problems.push_back(fmt::format(
        "only nodes of an older release use /{}/{}/{}{} on the volume: import that file if it is needed, and delete it",
        kCorralDirectory, kServicesDirectory, name, kDefinitionEnding));
  return problems;
}

void ServiceManager::tell(const std::string& event, const std::string& service, const std::string& detail) {
  json about = {{"event", event}, {"service", service}, {"by", host_.name}};
  if (!detail.empty()) about["detail"] = detail;
  const std::string text = about.dump(-1, ' ', true, json::error_handler_t::replace);
  parts_.log.info("event {}", text);
  if (parts_.on_event) parts_.on_event(event, text);
}

}  // namespace corral
