// The members of MountService that save the mount for another process, and that continue it there: after an upgrade,
// or after a crash.
#include <cstring>
#include <thread>

#include <nlohmann/json.hpp>
#include <poll.h>
#include <sys/wait.h>

#include "base/host_names.h"
#include "cluster/program_version.h"
#include "mount/mount_service.h"

namespace corral {

namespace {
constexpr Duration kExitPoll = std::chrono::milliseconds(5);
/// For speed only. The other nodes recover a crashed one at once if they find its port closed, and else after the
/// failure timeout. They try every 200 ms.
constexpr Duration kPortStaysClosed = std::chrono::milliseconds(500);

void reap_in_background(std::vector<pid_t> children) {
  std::thread([children = std::move(children)] {
    for (const pid_t child : children)
      waitpid(child, nullptr, 0);
  }).detach();
}
}  // namespace

SavedMount MountService::save_mount(bool with_tables) const {
  return {.device = arguments_.device,
          .directory = arguments_.directory,
          .program = upgrade_.installed_program(),
          .volume = volume_,
          .kernel = kernel_mount_.save(),
          .connection = front_->connection(),
          .maps = maps_.save(with_tables)};
}

NamedDescriptors MountService::lasting_descriptors() const {
  const std::shared_ptr<const FuseDevice> fuse = fuse_device_.lock();
  return {{"fuse", fuse->descriptor()},
          {"claim", kernel_mount_.claim()},
          {"control", console_.listener()},
          {"ledger", front_->ledger().descriptor()},
          {"losses", front_->loss_record()},
          {"requests", fuse->in_flight() ? fuse->in_flight()->descriptor() : -1},
          {"crash", crash_report_ ? crash_report_->descriptor() : -1}};
}

void MountService::update_supervisor() {
  if (!supervisor_ || !state_.has_started() || state_.is_ending()) return;
  std::string state = encode_saved_mount(save_mount(false));
  if (state == supervised_state_) return;
  const Result<FileDescriptor> stored = store_saved_mount(state);
  const FileDescriptor program = open_own_program();
  if (!stored || !program) {
    log_.error("{}: a crash will end the mount: {}", arguments_.directory,
               stored ? "/proc/self/exe cannot be opened" : stored.error().describe());
    return supervisor_.ending();
  }
  NamedDescriptors descriptors = lasting_descriptors();
  descriptors["state"] = stored->get();
  descriptors["program"] = program.get();
  supervisor_.keep(descriptors);
  supervised_state_ = std::move(state);
}

/// Errors end the mount. A lost incarnation is none: replace_lost_lives() then starts the next one.
Task<Result<>> MountService::take_over() {
  if (const Result<> adopted = adopt_connection(); !adopted) {
    inheritance_->give_back(adopted.error());
    co_return adopted;
  }
  life_ = new_life();
  if (inheritance_->crash()) co_return restart();
  SavedUpgrade& saved = *inheritance_->saved().upgrade;
  FileDescriptor control = inheritance_->descriptor("control");
  const Result<> resumed = co_await resume_incarnation(saved);
  if (!resumed) inheritance_->give_back(resumed.error());
  commit_takeover();
  CO_TRY_VOID(resumed ? front_->resume() : front_->start());
  console_.restore_events(saved.events);
  if (const Result<std::string> upgraded = upgrade_.conclude(*inheritance_, resumed))
    tell_own_event("upgraded", *upgraded);
  else
    log_.warning("{}: {}", arguments_.directory, upgraded.error().describe());
  if (resumed) {
    attach_life();
    services_.attach(*life_);
    serves_since_ = loop_.executor().now();
  } else {
    life_->lose(resumed.error());
  }
  co_return open_after_takeover(resumed ? MountPhase::serving : MountPhase::restarted, std::move(control));
}

Result<> MountService::adopt_connection() {
  const SavedMount& saved = inheritance_->saved();
  upgrade_.inherit(saved);
  volume_ = saved.volume;
  facts_ = saved.connection.volume;
  kernel_mount_.restore(saved.kernel, mount_request(), inheritance_->descriptor("claim"));
  guard_.watch(kernel_mount_.device_number());
  std::optional<RequestsInFlight> in_flight;
  std::optional<SharedTable> ledger;
  if (supervisor_) {
    TRY(in_flight, RequestsInFlight::open(inheritance_->descriptor("requests")));
    TRY(ledger, SharedTable::open(inheritance_->descriptor("ledger")));
    TRY(CrashReport report, CrashReport::open(inheritance_->descriptor("crash")));
    crash_report_.emplace(std::move(report));
  }
  // Release 0.2.0 keeps no such record.
  FileDescriptor record = inheritance_->descriptor("losses");
  TRY(SharedTable losses, record ? SharedTable::open(std::move(record)) : SharedTable::create("corral-losses"));
  make_front(inheritance_->descriptor("fuse"), nullptr, std::move(in_flight), std::move(ledger), std::move(losses));
  const std::optional<Inheritance::Crash>& crash = inheritance_->crash();
  front_->restore(crash ? front_->ledger().read(facts_.root, crash->restarts) : inheritance_->saved().upgrade->front);
  maps_.restore(saved.maps, !crash, arguments_.directory, inheritance_->descriptor("in_use"));
  if (crash) return {};
  for (const SavedService& service : saved.upgrade->services)
    TRY_VOID(services_.inherit(service, inheritance_->descriptor("service." + service.name)));
  return {};
}

/// From here on the mount cannot be given back to the previous program.
void MountService::commit_takeover() {
  if (inheritance_->is_committed()) return;
  inheritance_->commit();
  SavedMount& saved = inheritance_->saved();
  if (saved.upgrade) reap_in_background(saved.upgrade->children);
  if (crash_report_) crash_report_->start_recording();
  if (const Result<> reached = front_->continue_connection(saved.connection, kernel_mount_.block_device()); !reached)
    log_.error("{}: cannot start corral-probe: {}", arguments_.directory, reached.error().describe());
  begin_lock_note();
  if (is_clustered() && !arguments_.local_locks) front_->watch_locked_files(lock_note_);
}

Task<Result<>> MountService::resume_incarnation(const SavedUpgrade& saved) {
  Scope deadlines(loop_.executor());
  deadlines.spawn(services_.keep_inherited_alive(*life_));
  const FileDescriptor image = inheritance_->descriptor("image");
  CO_TRY_VOID(co_await life_->resume({.node = saved.node ? &*saved.node : nullptr,
                                      .device = {.image = image.get(), .nexus = saved.nexus},
                                      .listener = inheritance_->descriptor("listener"),
                                      .watchdog = inheritance_->descriptor("watchdog"),
                                      .before_first_change = [this] { commit_takeover(); }}));
  CO_TRY_VOID(check_same_volume());
  // The mount has started to look for unlinked inodes, and must find the kernel's references when it next runs.
  front_->inherit(life_->filesystem(), saved.front);
  share_file_locks();
  if (saved.node) CO_TRY_VOID(co_await claim_inherited_glocks(life_->filesystem(), *saved.node));
  CO_TRY_VOID(co_await maps_.inherit(life_->filesystem()));
  if (life_->loss()) co_return std::unexpected(life_->loss()->reason);
  if (saved.node) life_->node()->end_handover();
  co_return Result<>{};
}

void MountService::tell_own_event(const std::string& event, const std::string& detail) {
  const std::string name = arguments_.node.name.empty() ? host_name().value_or("") : arguments_.node.name;
  const nlohmann::json about{{"event", event}, {"node", name}, {"by", name}, {"detail", detail}};
  const std::string text = about.dump(-1, ' ', true, nlohmann::json::error_handler_t::replace);
  log_.info("event {}", text);
  console_.tell_event(event, text);
}

Result<> MountService::open_after_takeover(MountPhase phase, FileDescriptor control) {
  state_.enter(phase);
  TRY_VOID(watch_signals());
  unblock_mount_signals();
  console_.open(kernel_mount_.device_number(), std::move(control));
  if (!restart_) console_.open_metrics_endpoint();
  update_supervisor();
  if (phase == MountPhase::serving) supervisor_.serving();
  inheritance_.reset();
  return {};
}

Result<> MountService::restart() {
  const int signal = crash_report_->signal() != 0 ? crash_report_->signal() : inheritance_->crash()->signal;
  const std::string backtrace = crash_report_->backtrace();
  FileDescriptor control = inheritance_->descriptor("control");
  restart_.emplace(Restart{.predecessor = inheritance_->descriptor("predecessor"), .begun = loop_.executor().now()});
  commit_takeover();
  const std::shared_ptr<const FuseDevice> fuse = fuse_device_.lock();
  fuse->in_flight()->resend_or_fail(*fuse);
  TRY_VOID(front_->start());
  const std::string death = fmt::format("the mount process has died of signal {} ({})", signal, strsignal(signal));
  tell_own_event("crashed", backtrace.empty() ? death
                                              : fmt::format("{}; backtrace in {}: {}", death,
                                                            cluster::program_version("mount.corral"), backtrace));
  life_->lose(Error(EIO, death));
  return open_after_takeover(MountPhase::restarted, std::move(control));
}

/// The kernel's caches go first, because the other nodes will soon change what they hold.
Task<void> MountService::withdraw_inherited() {
  Scope beside(loop_.executor());
  beside.spawn(restart_ ? maps_.lose_after_crash() : maps_.lose());
  if (restart_) beside.spawn(outlast_predecessor());
  co_await (restart_ ? front_->withdraw_after_crash() : front_->withdraw_inherited());
  co_await beside.join();
}

Task<void> MountService::outlast_predecessor() {
  front_->waiting_requests().set_predecessor_exiting(true);
  for (pollfd exited{restart_->predecessor.get(), POLLIN, 0};
       exited.fd >= 0 && poll(&exited, 1, 0) == 0 && !state_.is_ending();)
    co_await loop_.executor().sleep_for(kExitPoll);
  front_->waiting_requests().set_predecessor_exiting(false);
  restart_->exited = loop_.executor().now();
  console_.open_metrics_endpoint();
}

Task<void> MountService::keep_port_closed() {
  if (restart_) co_await pause(restart_->exited + kPortStaysClosed - loop_.executor().now());
}

/// The ledger has only the leases that may not have started. The others had started before the crash, and must expire.
Task<void> MountService::outlast_leases_of_predecessor() {
  if (restart_) co_await pause(restart_->begun + DentryLeases::kLongestLease - loop_.executor().now());
}

}  // namespace corral
