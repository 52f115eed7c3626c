#include "fs/mount/console/mount_console.h"

#include <set>
#include <utility>

#include <nlohmann/json.hpp>
#include <unistd.h>

#include "base/deleted_mark.h"
#include "base/process/host_names.h"
#include "dlm/cluster/program_version.h"
#include "fs/mount/console/mount_metrics.h"
#include "fs/mount/handover/this_program.h"
#include "fs/mount/incarnation/mount_scrub.h"
#include "fs/mount/incarnation/mount_snapshot.h"
#include "fs/mount/insight/mount_insight.h"
#include "fs/mount/options/volume_options.h"
#include "fs/mount/users/loss_report.h"

namespace corral {

using namespace std::chrono_literals;

namespace {
/// A blocked process is logged after this time, which is also the polling interval.
constexpr Duration kWaitWorthLogging = 30s;
constexpr Duration kLookAtWaits = 10s;
}  // namespace

MountConsole::MountConsole(Parts parts)
    : parts_(std::move(parts)),
      hooks_(parts_.loop, parts_.arguments.event_hooks, parts_.log),
      events_(parts_.loop.executor(), parts_.log),
      beacon_(parts_.loop.executor(), [this] { return cluster::AbsenceNote{own_name(), why_absent()}; }),
      closing_(parts_.loop.executor()),
      watching_(parts_.loop.executor()) {}

MountConsole::~MountConsole() = default;

void MountConsole::open(dev_t mount, FileDescriptor listener) {
  open_control_socket(mount, std::move(listener));
  watching_.spawn(report_waits());
}

void MountConsole::open_control_socket(dev_t mount, FileDescriptor listener) {
  auto answer = [this](nlohmann::json request, std::stop_token stop) {
    return this->answer(std::move(request), std::move(stop));
  };
  auto socket = ControlSocket::listen(parts_.loop, control_socket_path(mount), answer, parts_.log, std::move(listener));
  if (socket) {
    control_ = *std::move(socket);
  } else {
    parts_.log.warning("no control socket: {}; corral status, locks, top, trim, quota and grow cannot reach this mount",
                       socket.error().describe());
  }
}

void MountConsole::open_metrics_endpoint() {
  if (parts_.arguments.metrics) watching_.spawn(listen_for_metrics(*parts_.arguments.metrics));
}

/// The port may be in use, and at boot the address may not exist yet.
Task<void> MountConsole::listen_for_metrics(MetricsAddress address) {
  for (bool has_failed = false; !closing_.is_set() && !metrics_; has_failed = true) {
    auto endpoint = MetricsEndpoint::listen(parts_.loop, address, [this] { return metrics(); }, parts_.log);
    if (endpoint) {
      metrics_ = *std::move(endpoint);
      if (has_failed) parts_.log.info("listening on {}:{} for metrics", address.host, address.port);
    } else {
      if (!has_failed) parts_.log.error("{}; trying again every second", endpoint.error().describe());
      static_cast<void>(co_await closing_.wait_until(parts_.loop.executor().now() + 1s));
    }
  }
}

std::string MountConsole::why_absent() const {
  if (!parts_.waits_for_thaw()) return why_none_;
  return why_none_ + "; the volume is frozen, and the rejoin waits for corral thaw on another node";
}

std::string MountConsole::own_name() const {
  if (!node_name_.empty()) return node_name_;
  return parts_.arguments.node.name.empty() ? host_name().value_or("") : parts_.arguments.node.name;
}

reports::Counters MountConsole::counters() const {
  reports::Counters counters = report_->counters();
  insight_->add_to_counters(counters);
  return counters;
}

/// Adds what outlives an incarnation.
reports::Status MountConsole::status() const {
  reports::Status status = report_->status();
  parts_.services.add_to(status);
  insight_->add_to_status(status);
  status.rejoins = rejoins_;
  status.last_rejoin_seconds = last_rejoin_seconds_;
  status.lost_changes = summarize_losses(parts_.front->continuity().losses());
  status.dead_descriptors = list_remaining(dead_descriptors_, parts_.front->continuity().lost_handles());
  status.release = cluster::release_version();
  status.program_replaced = running_program().ends_with(kDeletedMark);
  status.missing_sync = parts_.missing_sync();
  status.tracks_files = parts_.front->tracks_files();
  status.options = describe_options(parts_.arguments);
  status.supervised = parts_.is_supervised;
  if (!parts_.is_supervised && parts_.arguments.restarts && parts_.arguments.rejoin)
    status.supervisor_missing = geteuid() == 0
                                    ? "it was upgraded in place or could not fork; unmount and mount it to get one"
                                    : "an ordinary user's mount has none; mount as root to get one";
  status.damage = summarize_damage(scrub_->damage());
  status.snapshot = snapshot_->report();
  return status;
}

std::string MountConsole::metrics() const {
  if (!report_) return open_metrics_of_lost_life(rejoins_);
  return open_metrics(status(), counters());
}

void MountConsole::attach(MountLife& life, Front& front, dev_t mount) {
  const std::string& directory = parts_.arguments.directory;
  poor_links_.clear();
  report_ =
      std::make_unique<MountReport>(MountReport::Parts{.device = parts_.arguments.device,
                                                       .directory = directory,
                                                       .filesystem = life.filesystem(),
                                                       .front = front,
                                                       .node = life.node(),
                                                       .paths = life.paths(),
                                                       .listener = life.node() != nullptr ? life.listener() : -1});
  commands_ = std::make_unique<MountCommands>(life.filesystem(), directory, life.node());
  const auto tell_event = [this](const std::string& event, const std::string& detail) {
    parts_.tell_own_event(event, detail, nlohmann::json::object());
  };
  scrub_ = std::make_unique<MountScrub>(life.filesystem(), tell_event,
                                        [&front](BlockNo inode) { front.invalidate_attributes(inode); });
  beacon_.stop();
  if (life.node() != nullptr) node_name_ = life.node()->name();
  life.snapshots().set_name(own_name());
  snapshot_ = std::make_unique<MountSnapshot>(parts_.loop, life.filesystem(), life.snapshots(), parts_.tell_own_event);
  insight_ = std::make_unique<MountInsight>(
      MountInsight::Parts{.filesystem = life.filesystem(),
                          .front = front,
                          .node = life.node(),
                          .paths = life.paths(),
                          .jobs = jobs_,
                          .own_name = own_name(),
                          .device = mount,
                          .tell_event = parts_.tell_own_event,
                          .note_event = std::bind_front(&EventKeeper::add, &events_),
                          .copy_event = std::bind_front(&EventKeeper::add_copy, &events_)});
  if (life.node() != nullptr) events_.attach(life.filesystem(), *life.node());
}

bool MountConsole::is_idle() const {
  return hooks_.is_idle() && events_.is_idle() && (!commands_ || commands_->is_idle()) &&
         (!scrub_ || scrub_->is_idle()) && (!insight_ || insight_->is_idle()) && !serves_snapshot();
}

bool MountConsole::serves_snapshot() const {
  return snapshot_ && !snapshot_->is_idle();
}

Task<void> MountConsole::detach() {
  report_.reset();
  if (snapshot_) co_await snapshot_->end();
  snapshot_.reset();
  if (commands_) co_await commands_->end();
  commands_.reset();
  if (scrub_) co_await scrub_->end();
  scrub_.reset();
  if (insight_) co_await insight_->end();
  insight_.reset();
}

void MountConsole::tell_event(std::string event, std::string json) {
  if (event == "rejoined") {
    ++rejoins_;
    last_rejoin_seconds_ = parts_.loop.clock().wall().seconds;
  }
  events_.add(json);
  hooks_.run(std::move(event), std::move(json));
}

void MountConsole::note_own_event(const std::string& event, const std::string& detail, nlohmann::json about) {
  about.update(reports::Event{.event = event, .node = own_name(), .by = own_name(), .detail = detail});
  events_.add(json_line(about));
}

Task<Result<nlohmann::json>> MountConsole::answer(nlohmann::json request, std::stop_token stop) {
  const DiskJobs::Running job(jobs_, command_of(request));
  if (MappedFiles::knows(request)) co_return co_await parts_.maps.run(std::move(request));
  if (command_of(request) == "upgrade" || command_of(request) == "upgrade-result")
    co_return co_await parts_.upgrade(std::move(request));
  // This also works between incarnations, which is when operators need it.
  if (command_of(request) == "events") co_return nlohmann::json(events_.recent());
  if (command_of(request) == "waiting-events") co_return nlohmann::json(events_.waiting());
  if (command_of(request) == "lost") co_return answer_about_losses(parts_.front->continuity().losses(), request);
  if (command_of(request) == "metrics") co_return nlohmann::json{{"text", metrics()}};
  if (command_of(request) == "release-superblock")
    co_return nlohmann::json{{"released", parts_.front->connection().release_superblock()}};
  if (command_of(request) == "options")
    co_return nlohmann::json{{"given", parts_.arguments.given}, {"saved", save_options(parts_.arguments)}};
  if (command_of(request) == "remounted") {
    const nlohmann::json flags = request.value("flags", nlohmann::json());
    if (!flags.is_number_unsigned()) co_return fail(EINVAL, "\"flags\" must be those of mount(2)");
    parts_.remounted(flags.get<unsigned long>());
    co_return nlohmann::json::object();
  }
  if (!report_ && command_of(request) == "absence")
    co_return nlohmann::json(reports::Absence{.device = parts_.arguments.device,
                                              .pid = getpid(),
                                              .reason = why_absent(),
                                              .poor_links = describe_links(poor_links_)});
  if (!report_)
    co_return fail(ESHUTDOWN, "{}: the cluster has lost this node: {}", parts_.arguments.directory, why_absent());
  if (MountCommands::knows(request)) {
    Result<nlohmann::json> reply = co_await commands_->run(std::move(request), std::move(stop));
    if (report_) insight_->look_at_freeze();
    co_return reply;
  }
  const std::string command = command_of(request);
  if (MountInsight::knows(request)) co_return co_await insight_->run(std::move(request), std::move(stop));
  if (command == "counters") co_return nlohmann::json(counters());
  if (command == "scrub") co_return co_await scrub_->answer(std::move(request), std::move(stop));
  if (command == "snapshot") co_return snapshot_->answer(request);
  if (command == "services") co_return co_await parts_.services.answer(std::move(request), std::move(stop));
  if (command == "status") co_return nlohmann::json(status());
  if (command == "lease") co_return report_->lease();
  if (command != "locks")
    co_return fail(EINVAL, "command \"{}\" is not known: there are status, locks and counters", command);
  reports::Locks locks = report_->locks(request["all"] == true);
  insight_->add_to_locks(locks);
  co_return nlohmann::json(locks);
}

/// Logs each long-blocked process once.
Task<void> MountConsole::report_waits() {
  std::set<std::uint32_t> told;
  while (!closing_.is_set()) {
    const auto waiting = report_ ? report_->waiting(kWaitWorthLogging) : std::vector<reports::WaitingProcess>();
    std::set<std::uint32_t> still;
    std::size_t news = 0;
    for (const reports::WaitingProcess& one : waiting) {
      still.insert(one.process);
      if (told.contains(one.process) || ++news > MountReport::kMostWaiting) continue;
      parts_.log.warning("{}: process {} ({}) has waited for {} s{}; see corral status and corral locks",
                         parts_.arguments.directory, one.process, one.name, one.for_ms / 1000, describe_awaited(one));
    }
    if (news > MountReport::kMostWaiting)
      parts_.log.warning("{}: {} more processes have been blocked for a long time", parts_.arguments.directory,
                         news - MountReport::kMostWaiting);
    told = std::move(still);
    static_cast<void>(co_await closing_.wait_until(parts_.loop.executor().now() + kLookAtWaits));
  }
}

void MountConsole::begin_to_close() {
  metrics_.reset();
  report_.reset();
  closing_.set();
  beacon_.stop();
}

void MountConsole::retire(dev_t mount) {
  if (control_) control_->rename(ending_socket_path(mount));
}

void MountConsole::close() {
  control_.reset();
}

}  // namespace corral
