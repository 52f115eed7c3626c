#include "fs/mount/incarnation/mount_services.h"

#include <algorithm>
#include <utility>

#include <nlohmann/json.hpp>

namespace corral {

using namespace std::chrono_literals;

namespace {
/// Services are stopped before an unmount, and restart if it has not happened within this time.
constexpr Duration kLongestUnmounting = 60s;
constexpr Duration kInheritedGuardPoll = 50ms;
}  // namespace

MountServices::MountServices(Parts parts)
    : parts_(std::move(parts)),
      ending_(parts_.loop.executor()),
      mount_ends_(parts_.loop.executor()),
      unmounting_(parts_.loop.executor()) {}

MountServices::~MountServices() = default;

void MountServices::attach(MountLife& incarnation) {
  if (incarnation.loss()) return;
  if (parts_.arguments.services && (incarnation.node() == nullptr || parts_.arguments.local_locks))
    parts_.log.error(
        "{}: option services has no effect: it needs a cluster volume and cluster-wide locks (no localflocks)",
        parts_.arguments.directory);
  if (incarnation.node() == nullptr) return;
  incarnation_ = &incarnation;
  begin();
}

std::string MountServices::refusal() const {
  if (!parts_.arguments.services) return "it is mounted without -o services";
  return parts_.arguments.local_locks ? "it is mounted with -o localflocks" : "";
}

void MountServices::lost() {
  incarnation_ = nullptr;
  if (manager_) manager_->lost();
  for (const InheritedService& service : inherited_)
    service.guard->kill("the node is no longer a cluster member");
}

Result<> MountServices::inherit(const SavedService& saved, FileDescriptor connection) {
  TRY(Service service, Service::parse(saved.name, saved.definition));
  TRY(std::unique_ptr<ServiceGuard> guard, ServiceGuard::adopt(parts_.loop, saved, std::move(connection)));
  inherited_.push_back({saved, std::move(service), std::move(guard)});
  return {};
}

Task<void> MountServices::keep_inherited_alive(MountLife& incarnation) {
  for (;;) {
    co_await parts_.loop.executor().sleep_for(kInheritedGuardPoll);
    const cluster::Membership* membership = incarnation.node() != nullptr ? incarnation.node()->membership() : nullptr;
    for (const InheritedService& service : inherited_)
      if (membership != nullptr && membership->may_serve()) service.guard->allow_until(membership->lease_end());
  }
}

void MountServices::begin() {
  if (incarnation_ == nullptr || manager_ || mount_ends_.is_set()) return;
  manager_ = std::make_unique<ServiceManager>(ServiceManager::Parts{.loop = parts_.loop,
                                                                    .filesystem = incarnation_->filesystem(),
                                                                    .node = *incarnation_->node(),
                                                                    .listener = incarnation_->listener(),
                                                                    .directory = parts_.arguments.directory,
                                                                    .refusal = refusal(),
                                                                    .log = parts_.log,
                                                                    .on_event = parts_.on_event},
                                              std::exchange(inherited_, {}));
}

void MountServices::begin_no_more() {
  mount_ends_.set();
}

Task<void> MountServices::end() {
  const Mutex::Guard alone = co_await ending_.lock();
  if (manager_) co_await manager_->end();
  manager_.reset();
  while (!std::ranges::all_of(inherited_, [](const InheritedService& one) { return one.guard->end().has_value(); }))
    co_await parts_.loop.executor().sleep_for(kInheritedGuardPoll);
  inherited_.clear();
}

Task<Result<nlohmann::json>> MountServices::answer(nlohmann::json sent, std::stop_token stop) {
  CO_TRY(reports::ServiceRequest request, decode<reports::ServiceRequest>(sent));
  const std::string& directory = parts_.arguments.directory;
  const bool only_asks = manager_ && !request.leave && !request.write && !request.repair;
  if (!parts_.arguments.services && !only_asks)
    co_return fail(EOPNOTSUPP, "{}: is mounted without -o services", directory);
  if (request.leave) {
    co_await end();
    unmounting_.spawn(begin_unless_unmounted(++unmountings_));
    co_return nlohmann::json::object();
  }
  if (request.stay) begin();
  if (!manager_)
    co_return fail(EAGAIN, "{}: services are unavailable: it is being unmounted, or its volume has no cluster",
                   directory);
  co_return co_await manager_->answer(std::move(request), std::move(stop));
}

/// The command may have died without reporting a refused unmount.
Task<void> MountServices::begin_unless_unmounted(std::uint64_t unmounting) {
  static_cast<void>(co_await mount_ends_.wait_until(parts_.loop.executor().now() + kLongestUnmounting));
  if (unmounting == unmountings_) begin();
}

void MountServices::add_to(reports::Status& status) const {
  if (!manager_) return;
  reports::ServiceList report = manager_->report();
  status.services = std::move(report.services);
  status.service_problems = std::move(report.problems);
}

}  // namespace corral
