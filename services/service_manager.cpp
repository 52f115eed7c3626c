#include "services/service_manager.h"

#include <algorithm>

#include <nlohmann/json.hpp>

namespace corral {

using namespace std::chrono_literals;
using nlohmann::json;

namespace {
constexpr Duration kReadAgain = 1s;
constexpr Duration kAllHaveRead = kReadAgain + 200ms;
/// The polling interval for the processes of a service whose guard was killed.
constexpr Duration kKilledPollInterval = 20ms;
constexpr Duration kShortestPause = 1s;
/// Other nodes need time to take over a service that failed here, even if they have only just read its definition.
constexpr Duration kShortestPauseForOthers = 3s;
/// Any owner ID that the kernel never uses. One is enough, because each lock has its own file.
constexpr std::uint64_t kLockOwner = 0x636f7272616c;

FileLock lock_of(FileLockMode mode) {
  return {
      .kind = FileLockKind::flock, .mode = mode, .owner = kLockOwner, .process = static_cast<std::uint32_t>(getpid())};
}

/// A normal lock wait, which is cancelled when the service is no longer wanted here.
class Wait final : public LockWaiter {
 public:
  bool of_process() const override { return false; }
};
}  // namespace

ServiceManager::ServiceManager(Parts parts)
    : parts_(std::move(parts)),
      own_name_(name_of(parts_.node.self())),
      look_(parts_.loop.executor()),
      changed_(parts_.loop.executor()),
      readers_(parts_.loop.executor()),
      supervisors_(parts_.loop.executor()) {
  readers_.spawn(poll_definitions());
  readers_.spawn(renew());
}

ServiceManager::~ServiceManager() = default;

void ServiceManager::lost() {
  ending_ = true;
  for (const auto& [name, service] : services_)
    if (service->guard) service->guard->kill();
  changed_.notify_all();
}

Task<void> ServiceManager::end() {
  ending_ = true;
  for (const auto& [name, service] : services_)
    if (service->waiting != nullptr) service->waiting->interrupt();
  changed_.notify_all();
  co_await supervisors_.join();
  look_.notify_all();
  changed_.notify_all();
  co_await readers_.join();
}

Task<void> ServiceManager::poll_definitions() {
  while (!ending_) {
    auto files = co_await read_service_files(parts_.filesystem);
    const std::string trouble = files ? "" : files.error().describe();
    if (!files && trouble != trouble_ && !ending_)
      parts_.log.error("{}: services cannot be read: {}; running services continue", parts_.directory, trouble);
    trouble_ = trouble;
    if (files) take_in(*std::move(files));
    co_await find_where_they_run();
    if (!ending_) static_cast<void>(co_await look_.wait_until(now() + kReadAgain));
  }
}

void ServiceManager::take_in(std::map<std::string, ServiceFile> files) {
  if (ending_) return;
  for (auto& [name, service] : services_)
    service->there = files.contains(name);
  for (auto& [name, file] : files) {
    KeptService& service = services_[name];
    const bool is_new = service == nullptr;
    if (is_new) service = std::make_shared<Kept>(Kept{.name = name});
    take_in(*service, std::move(file));
    if (service->waiting != nullptr && !is_wanted(*service)) service->waiting->interrupt();
    if (is_new) supervisors_.spawn(supervise(service));
  }
  changed_.notify_all();
}

void ServiceManager::take_in(Kept& service, ServiceFile file) {
  const std::string trouble = file.service ? "" : file.service.error().describe();
  if (!trouble.empty() && trouble != (service.file.service ? "" : service.file.service.error().describe()))
    parts_.log.error("{}: service {} cannot be used: {}", parts_.directory, service.name, trouble);
  const bool was_wanted = is_wanted(service);
  const std::uint64_t moves = service.file.service ? service.file.service->moves : 0;
  service.file = std::move(file);
  if (!is_wanted(service)) return;
  const Service& now_wanted = *service.file.service;
  if (!was_wanted || (now_wanted.moves != moves && !now_wanted.move_to.empty())) service.wanted_since = now();
}

Task<void> ServiceManager::find_where_they_run() {
  const std::map<std::string, KeptService> services = services_;
  for (const auto& [name, service] : services) {
    if (ending_) co_return;
    if (service->guard || service->file.lock.value == 0) continue;
    const auto holder = co_await parts_.node.file_locks().flock_holder(service->file.lock);
    if (!holder || service->guard) continue;
    // A node that holds the lock briefly and yields is not running the service, and neither is a local tool.
    const bool elsewhere = *holder && **holder != parts_.node.self();
    service->runs_on = elsewhere ? name_of(**holder) : "";
  }
}

/// Extends every guard's deadline.
Task<void> ServiceManager::renew() {
  while (!ending_ || supervisors_.running() != 0) {
    const cluster::Membership* membership = parts_.node.membership();
    if (membership != nullptr && membership->may_serve())
      for (const auto& [name, service] : services_)
        if (service->guard) service->guard->allow_until(membership->lease_end());
    const bool any = std::ranges::any_of(services_, [](const auto& one) { return one.second->guard != nullptr; });
    if (!any && !ending_) {
      co_await changed_.wait();
    } else {
      co_await parts_.loop.executor().sleep_for(membership != nullptr ? membership->core().timing().heartbeat_interval
                                                                      : Duration(100ms));
    }
  }
}

bool ServiceManager::is_wanted(const Kept& service) const {
  return !ending_ && service.there && service.file.service && service.file.service->enabled;
}

bool ServiceManager::may_wait(const Kept& service) const {
  return is_wanted(service) &&
         (!service.again || now() >= *service.again || service.file.service->starts != service.starts);
}

Task<void> ServiceManager::supervise(KeptService service) {
  while (!ending_ && service->there) {
    if (!may_wait(*service)) {
      co_await wait_until_wanted(service);
      continue;
    }
    co_await wait_for_preferred_nodes(service);
    if (!is_wanted(*service)) continue;
    const Time asked = now();
    const BlockNo lock = service->file.lock;
    if (!co_await take_lock(service)) continue;
    // It may have been stopped, moved, or removed while this node waited.
    auto file = co_await read_service_file(parts_.filesystem, service->name);
    const bool read = file.has_value();
    if (read) take_in(*service, *std::move(file));
    const bool still = read && service->file.lock == lock && is_wanted(*service);
    if (still && !preferred_nodes_may_join(*service) &&
        service->yield_policy.keeps(nodes_before(*service->file.service, own_name_, living()), now() - asked))
      co_await run(service);
    co_await release_lock(lock);
    if (!still && !ending_) look_.notify_all();
    if (!still && !ending_) static_cast<void>(co_await changed_.wait_until(now() + kReadAgain));
  }
  if (!ending_) services_.erase(service->name);
}

/// Preferred nodes may not have read the definition yet.
bool ServiceManager::preferred_nodes_may_join(const Kept& service) const {
  return is_wanted(service) && now() < service.wanted_since + kAllHaveRead &&
         nodes_before(*service.file.service, own_name_, living()) > 0;
}

Task<void> ServiceManager::wait_for_preferred_nodes(KeptService service) {
  while (preferred_nodes_may_join(*service))
    static_cast<void>(co_await changed_.wait_until(service->wanted_since + kAllHaveRead));
}

Task<void> ServiceManager::wait_until_wanted(KeptService service) {
  if (is_wanted(*service))
    static_cast<void>(co_await changed_.wait_until(*service->again));
  else
    co_await changed_.wait();
}

Task<bool> ServiceManager::take_lock(KeptService service) {
  Wait wait;
  service->waiting = &wait;
  const Result<> locked =
      co_await parts_.node.file_locks().set(service->file.lock, lock_of(FileLockMode::write), &wait);
  service->waiting = nullptr;
  // The node may have lost its membership, or the lock manager may be at a limit.
  if (!locked && locked.error().code() != EINTR && !ending_)
    static_cast<void>(co_await changed_.wait_until(now() + kReadAgain));
  co_return locked.has_value();
}

Task<void> ServiceManager::release_lock(BlockNo lock) {
  // An error means that the node has lost its membership, and its locks with it.
  static_cast<void>(co_await parts_.node.file_locks().set(lock, lock_of(FileLockMode::unlocked), nullptr));
}

Result<std::unique_ptr<ServiceGuard>> ServiceManager::start_guard(const Service& service, bool only_to_end) {
  const cluster::Membership* membership = parts_.node.membership();
  if (!only_to_end && (membership == nullptr || !membership->may_serve()))
    return fail(EAGAIN, "the node's lease has expired");
  return ServiceGuard::start(parts_.loop,
                             {.service = service,
                              .directory = parts_.directory,
                              .listener = parts_.listener,
                              .until = only_to_end ? now() : membership->lease_end(),
                              .only_to_end = only_to_end},
                             [this] { changed_.notify_all(); });
}

Task<void> ServiceManager::run(KeptService service) {
  const Service started = *service->file.service;
  const Time began = now();
  auto guard = start_guard(started, false);
  if (!guard) {
    note_failure(*service, guard.error().describe(), {});
    co_return;
  }
  service->guard = *std::move(guard);
  service->runs_on = own_name_;
  service->trouble.clear();
  changed_.notify_all();
  tell("service-started", service->name, "");
  co_await outlast(service, started);
  const ServiceGuard::End end = *service->guard->end();
  if (!end.certain) co_await clean_up(service, started);
  service->guard.reset();
  service->runs_on.clear();
  if (end.failed) note_failure(*service, end.reason, now() - began);
  tell(end.failed ? "service-failed" : "service-stopped", service->name, end.reason);
}

/// Returns when the guard has exited. Tells it to stop the service when that is no longer wanted here.
Task<void> ServiceManager::outlast(KeptService service, Service started) {
  bool stopping = false;
  while (!service->guard->end()) {
    // An unreadable definition is not a reason to stop.
    const bool unwanted = ending_ || !service->there || (service->file.service && !service->file.service->enabled);
    const bool moves = service->file.service && has_to_move(started, *service->file.service, own_name_, living());
    if (!stopping && (unwanted || moves)) {
      stopping = true;
      service->guard->stop();
      // Give other nodes the first chance.
      if (moves && !unwanted) {
        service->again = now() + service->file.service->stop_limit + kShortestPauseForOthers;
        service->starts = service->file.service->starts;
      }
    }
    co_await changed_.wait();
  }
}

/// The guard was killed. Keep the lock until no service process is left, or until an operator confirms that if it
/// cannot be checked.
Task<void> ServiceManager::clean_up(KeptService service, Service started) {
  const std::uint64_t starts = service->file.service ? service->file.service->starts : 0;
  const bool can_be_seen = !started.unit.empty() || service->guard->has_group();
  while (!co_await end_left_over(service, started)) {
    if (can_be_seen) {
      co_await parts_.loop.executor().sleep_for(kKilledPollInterval);
      continue;
    }
    if (ending_ || (service->file.service && service->file.service->starts != starts)) co_return;
    if (service->trouble.empty())
      parts_.log.error("{}: service {}: its guard was killed, and its remaining processes cannot be found",
                       parts_.directory, service->name);
    service->trouble =
        "its guard was killed, and its remaining processes cannot be found: kill them, then run corral service start";
    static_cast<void>(co_await changed_.wait_until(now() + kReadAgain));
  }
}

/// Returns true if nothing is left for certain. A unit is stopped by a new guard.
Task<bool> ServiceManager::end_left_over(KeptService service, Service started) {
  const bool gone = service->guard->clean_up();
  if (started.unit.empty() || (!gone && service->guard->has_group())) co_return gone;
  auto guard = start_guard(started, true);
  if (!guard) co_return false;
  service->guard = *std::move(guard);
  while (!service->guard->end())
    co_await changed_.wait();
  co_return service->guard->end()->certain;
}

void ServiceManager::note_failure(Kept& service, const std::string& reason, Duration ran) {
  service.trouble = reason;
  service.starts = service.file.service ? service.file.service->starts : 0;
  service.again =
      now() + std::max(service.pace.lost(ran), living().size() > 1 ? kShortestPauseForOthers : kShortestPause);
}

void ServiceManager::tell(const std::string& event, const std::string& service, const std::string& detail) {
  json about = {{"event", event}, {"service", service}, {"by", own_name_}};
  if (!detail.empty()) about["detail"] = detail;
  const std::string text = about.dump(-1, ' ', true, json::error_handler_t::replace);
  parts_.log.info("event {}", text);
  if (parts_.on_event) parts_.on_event(event, text);
}

std::string ServiceManager::name_of(Member member) const {
  const cluster::Membership* membership = parts_.node.membership();
  const cluster::Slot* slot = membership == nullptr ? nullptr : membership->core().monitor().slot(member.node);
  return slot != nullptr && slot->member() == member ? slot->name : member.describe();
}

std::set<std::string> ServiceManager::living() const {
  std::set<std::string> names;
  if (const cluster::Membership* membership = parts_.node.membership())
    for (const Member& member : membership->core().view().members)
      names.insert(name_of(member));
  return names;
}

json ServiceManager::report() const {
  json list = json::array();
  for (const auto& [name, service] : services_) {
    const Result<Service>& definition = service->file.service;
    std::string state = service->runs_on.empty() ? "stopped" : "running";
    if (service->guard) state = service->guard->state();
    if (service->runs_on.empty() && definition && definition->enabled) state = "waiting";
    if (!definition) state = "damaged";
    list.push_back({{"name", name},
                    {"node", service->runs_on},
                    {"here", service->guard != nullptr},
                    {"state", state},
                    {"enabled", definition && definition->enabled},
                    {"trouble", definition ? service->trouble : definition.error().describe()}});
  }
  return {{"services", std::move(list)}, {"living", living()}, {"trouble", trouble_}};
}

}  // namespace corral
