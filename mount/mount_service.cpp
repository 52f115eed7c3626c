#include "mount/mount_service.h"

#include <csignal>
#include <cstring>
#include <thread>

#include <fcntl.h>
#include <fmt/format.h>
#include <nlohmann/json.hpp>
#include <sys/mount.h>

#include "base/first_line.h"
#include "mount/lock_holders.h"
#include "mount/loss_report.h"
#include "mount/mounted_paths.h"
#include "mount/subleases.h"
#include "node/recovery_hook.h"
#include "ondisk/field_table.h"

namespace corral {

using namespace std::chrono_literals;

namespace {
/// mount(2) and umount(2) block on requests that the event loop serves. One of each at a time is enough.
constexpr std::size_t kHelperThreads = 2;
/// The readahead of a sequential reader, in requests of Front::kMaxTransferBytes.
constexpr std::uint64_t kReadAheadBytes = 4 << 20;

/// The polling interval for stale lock holders. A close is noticed at once.
constexpr Duration kLookAtLockHolders = 5s;
constexpr Duration kLookAtWriters = 50ms;
constexpr Duration kLookAtHold = 100ms;

/// With a single CPU, spinning would only delay the applications.
Duration spin_time(const MountArguments& arguments) {
  return std::thread::hardware_concurrency() > 1 ? arguments.spin : Duration::zero();
}

FrontSettings front_settings(const MountArguments& arguments, bool clustered) {
  FrontSettings settings;
  // The writeback cache keeps sizes and times in the kernel, where other nodes cannot see them.
  settings.writeback_cache = arguments.writeback_cache && !clustered;
  settings.drop_pages_at_open = arguments.filesystem.atime == AtimePolicy::strictatime;
  settings.directory_atime = (arguments.kernel_flags & MS_NODIRATIME) == 0;
  settings.acl = arguments.filesystem.acl;
  settings.selinux = access("/sys/fs/selinux", F_OK) == 0;
  settings.outlasts_request_timeout = is_set("/proc/sys/fs/fuse/default_request_timeout");
  settings.synchronous_names = (arguments.kernel_flags & (MS_SYNCHRONOUS | MS_DIRSYNC)) != 0;
  settings.strict = arguments.strict_coherence;
  settings.follows_client = arguments.follows_client;
  settings.files_survive = arguments.files_survive && clustered;
  settings.tracks_writers = arguments.lost_writers != MountArguments::LostWriters::keep && clustered;
  // Their buffers take at most a quarter of cache=.
  settings.background_requests = static_cast<std::uint16_t>(std::clamp<std::uint64_t>(
      arguments.filesystem.cache_bytes / 4 / Front::kMaxTransferBytes, settings.background_requests, 1024));
  return settings;
}

void adapt_to_kernel(FrontSettings& settings, const Result<KernelTrial>& trial, Logger& log) {
  if (!trial) return log.info("this kernel's FUSE could not be tested: {}", trial.error().describe());
  for (const FailedAssumption& failed : trial->failures())
    log.warning("this kernel {}: {}", failed.behaviour, describe(failed.fallback));
  settings.notification_locks = !trial->needs(Fallback::own_barrier);
  // Without that lock an invalidation could miss a reply that is not applied yet.
  settings.grants_leases = !trial->needs(Fallback::no_leases) && settings.notification_locks;
  settings.trusts_version = !trial->needs(Fallback::older_kernel);
  settings.copies_ranges = !trial->needs(Fallback::no_copy_range);
}

Result<> check_kernel(const Result<KernelTrial>& trial) {
  for (const FailedAssumption& failed : trial.value_or(KernelTrial()).failures())
    if (failed.fallback == Fallback::refuse)
      return fail(ENOTSUP, "this kernel {}: {}", failed.behaviour, describe(failed.fallback));
  return {};
}

std::vector<std::uint32_t> processes_of(const std::vector<FileUser>& users) {
  std::vector<std::uint32_t> processes(users.size());
  std::ranges::transform(users, processes.begin(), &FileUser::process);
  return processes;
}

AbortGuard guard_for(Inheritance* inheritance, const SupervisorLink& supervisor) {
  if (inheritance == nullptr || inheritance->crash()) return AbortGuard(supervisor.process());
  return {inheritance->descriptor("guard"), inheritance->saved().upgrade->guard};
}
}  // namespace

MountService::MountService(MountArguments arguments, LogSink& log, Origin origin)
    : arguments_(std::move(arguments)),
      sink_(log),
      log_(log),
      supervisor_(std::move(origin.supervisor)),
      inheritance_(std::move(origin.inheritance)),
      guard_(guard_for(inheritance_.get(), supervisor_)),
      loop_(spin_time(arguments_)),
      helpers_(loop_, kHelperThreads),
      lock_note_(log_),
      maps_(loop_, kernel_device_mapper(), log_),
      services_({.loop = loop_,
                 .arguments = arguments_,
                 .log = log_,
                 .on_event = [this](std::string event,
                                    std::string json) { console_.tell_event(std::move(event), std::move(json)); }}),
      console_({.loop = loop_,
                .arguments = arguments_,
                .maps = maps_,
                .services = services_,
                .log = log_,
                .upgrade = [this](nlohmann::json request) { return upgrade_.answer(std::move(request)); },
                .waits_for_thaw = [this] { return life_ && life_->waits_for_thaw(); },
                .front = front_,
                .tell_own_event = std::bind_front(&MountService::tell_own_event, this)}),
      upgrade_({.loop = loop_,
                .arguments = arguments_,
                .command_line = std::move(origin.command_line),
                .log = log_,
                .state = state_,
                .life = life_,
                .front = front_,
                .maps = maps_,
                .services = services_,
                .console = console_,
                .kernel_mount = kernel_mount_,
                .guard = guard_,
                .supervisor = supervisor_,
                .is_unmounting = [this] { return state_.is_ending() || is_leaving(); },
                .save_mount = [this] { return save_mount(true); },
                .lasting_descriptors = [this] { return lasting_descriptors(); }}),
      leave_(loop_.executor()),
      changed_(loop_.executor()),
      lives_(loop_.executor()) {
  maps_.on_change = [this] { update_supervisor(); };
}

MountService::~MountService() = default;

Result<> MountService::run(std::function<void()> ready) {
  std::signal(SIGPIPE, SIG_IGN);
  std::signal(SIGHUP, SIG_IGN);
  return loop_.run_until_done(serve(std::move(ready)));
}

Task<Result<>> MountService::serve(std::function<void()> ready) {
  Result<> mounted;
  if (inheritance_) {
    CO_TRY_VOID(co_await take_over());
  } else {
    CO_TRY_VOID(co_await mount_volume());
    mounted = co_await mount_in_kernel();
    if (mounted) {
      attach_life();
      console_.open(kernel_mount_.device_number());
      console_.open_metrics_endpoint();
      services_.attach(*life_);
      update_supervisor();
      supervisor_.serving();
    }
  }
  if (mounted) {
    ready();
    lives_.spawn(replace_lost_lives());
    co_await front_->ended();
  }
  // An unmount triggered by a signal blocks in the kernel until the following steps are done.
  Result<> unmounted = co_await unmount_volume();
  co_await maps_.release_claim();
  if (front_) front_->finish();
  co_await leave_.join();
  co_await console_.hooks_finished();
  signals_.reset();
  front_.reset();
  if (!mounted) co_return mounted;
  co_return unmounted;
}

std::unique_ptr<MountLife> MountService::new_life() {
  auto life = std::make_unique<MountLife>(loop_, arguments_, sink_);
  life->on_uncertain = [this] {
    if (front_) front_->drop_kernel_caches();
  };
  life->on_doubt = [this](bool doubt) {
    maps_.set_doubt(doubt);
    if (front_) front_->set_endangered(doubt);
  };
  // The last incarnation may have ended while it held them. They stay held until this one has claimed them.
  maps_.release();
  life->hold_kernel_writes = [this] { return maps_.hold(); };
  life->release_kernel_writes = [this] { maps_.release(); };
  life->on_event = [this](std::string event, std::string json) {
    console_.tell_event(std::move(event), std::move(json));
  };
  life->on_sight = [this](const std::string& json) { console_.note_sight(json); };
  life->on_poor_links = [this](std::vector<cluster::PoorLink> links) { console_.note_poor_links(std::move(links)); };
  life->on_loss = [this] {
    lock_note_.set_valid(false);
    services_.lost();
    changed_.notify_all();
  };
  return life;
}

Task<Result<>> MountService::mount_volume() {
  if (arguments_.node.maps_files) CO_TRY_VOID(MappedFiles::check(arguments_.device));
  if (const std::string& hook = arguments_.node.recovery_hook.path; !hook.empty())
    CO_TRY_VOID(check_recovery_hook(hook));
  CO_TRY(facts_.shared, co_await MountLife::is_clustered(loop_, arguments_));
  if (is_clustered() && geteuid() != 0)
    co_return fail(EPERM,
                   "{}: only root can mount a cluster's volume as a node; an ordinary user can mount it on one host, "
                   "with -o lockproto=lock_nolock",
                   arguments_.device);
  if (arguments_.restarts && (!is_clustered() || !arguments_.rejoin))
    co_return fail(
        EINVAL, "{}: option oncrash=restart needs a cluster volume, and contradicts norejoin and lockproto=lock_nolock",
        arguments_.device);
  CO_TRY_VOID(co_await stop_left_over_maps());
  // Up to here a signal may simply kill the process, because the cluster does not know it yet.
  CO_TRY_VOID(watch_signals());
  life_ = new_life();
  Result<> begun = co_await life_->begin(is_clustered(), false);
  if (begun) {
    serves_since_ = loop_.executor().now();
    volume_ = {life_->filesystem().superblock().uuid, life_->filesystem().superblock().lock_table};
    facts_ = VolumeFacts::of(life_->filesystem());
    begun = co_await outlast_earlier_mounts();
  }
  if (state_.is(MountPhase::cancelled)) begun = check_still_wanted();
  if (!begun) {
    static_cast<void>(co_await life_->end());
    life_.reset();
  }
  co_return begun;
}

/// mount.corral has already checked by device name. But the volume may have been mounted under another name, and an
/// earlier mount may have died since.
Task<Result<>> MountService::outlast_earlier_mounts() {
  Result<> outlasted;
  co_await helpers_.run([&, volume = volume_uuid()] { outlasted = outlast_earlier_holders(arguments_, volume, log_); });
  co_return outlasted;
}

std::string MountService::volume_uuid() const {
  return ondisk::describe_uuid(std::as_bytes(std::span(volume_.uuid)));
}

/// An ordinary user cannot have created any.
Task<Result<>> MountService::stop_left_over_maps() {
  if (geteuid() != 0) co_return Result<>{};
  Result<> stopped;
  co_await helpers_.run([&stopped] { stopped = fail_left_over_maps(*kernel_device_mapper()); });
  co_return stopped;
}

/// Runs for as long as the mount exists. A single-node mount never replaces its incarnation, even after a withdraw.
Task<void> MountService::replace_lost_lives() {
  while ((is_clustered() || state_.is(MountPhase::restarted)) && !state_.is_ending()) {
    while (!life_->loss() && !state_.is_ending())
      co_await changed_.wait();
    if (state_.is_ending()) co_return;
    const Duration served = loop_.executor().now() - serves_since_;
    const bool inherited = state_.is(MountPhase::restarted);
    state_.enter(MountPhase::lost);
    if (inherited) {
      co_await withdraw_inherited();
    } else {
      co_await maps_.lose();
      co_await front_->withdraw();
    }
    co_await upgrade_.finished();
    co_await maps_.detach();
    if (state_.is_ending()) co_return;
    const MountLife::Loss loss = *life_->loss();
    if (!loss.may_rejoin || !arguments_.rejoin || !is_clustered()) {
      log_.error("{}: every request fails with EIO until it is unmounted", arguments_.directory);
      front_->give_up();
      co_await maps_.give_up();
      co_await services_.end();
      co_await life_->close_device();
      co_return;
    }
    log_.warning("{}: {}; {} fail with EIO until they are closed; rejoining the cluster{}", arguments_.directory,
                 loss.reason.describe(), restart_ ? "files that are open for writing" : "open files",
                 arguments_.files_survive ? "; I/O on surviving files (onloss=wait) blocks until then" : "");
    const std::string why = fmt::format("{}; rejoining the cluster", loss.reason.describe());
    console_.explain(services_.begun() ? why + " when its services have stopped" : why);
    co_await console_.detach();
    co_await revoke_subleases(loop_.executor(), helpers_, kernel_mount_.device_number(), log_);
    co_await services_.end();
    static_cast<void>(co_await life_->end());
    // A process may be both a writer and a lock holder, so killing comes before waiting.
    if (arguments_.lost_writers == MountArguments::LostWriters::kill) co_await outlast_writers(why);
    co_await outlast_lock_holders(why);
    co_await outlast_hold(why);
    co_await outlast_writers(why);
    co_await (restart_ ? keep_port_closed() : delay_rejoin(loss, served, why));
    co_await rejoin(why);
    // The pool may still be full, and the next buffered write would end this incarnation too.
    if (loss.reason.code() == ENOSPC && state_.is(MountPhase::serving)) ++life_->filesystem().volume().pool_refusals;
  }
}

/// `lost` is the reason why the last incarnation ended, for status output.
Task<void> MountService::outlast_lock_holders(std::string lost) {
  std::string said;
  while (!state_.is_ending() && !front_->files_locked_in_lost_life().empty()) {
    std::vector<std::uint64_t> inodes;
    for (const BlockNo file : front_->files_locked_in_lost_life())
      inodes.push_back(file.value);
    auto users = std::make_shared<std::vector<FileUser>>();
    co_await helpers_.run([users, inodes, mount = kernel_mount_.device_number(), kills = arguments_.end_lock_holders] {
      *users = users_of_files(mount, inodes);
      if (kills) kill_holders(*users);
    });
    front_->waiting_requests().set_awaited(processes_of(*users));
    const std::string names = describe_holders(*users);
    const char* what = arguments_.end_lock_holders ? "killed" : "waiting until they have closed these files or exited";
    // The owner of a hold may keep its locked file where no scan finds it.
    bool is_held = false;
    if (users->empty()) is_held = co_await explain_hold(lost);
    if (!is_held) {
      if (std::exchange(said, names) != names)
        log_.warning("{}: other nodes may now hold the file locks that local processes held; {}: {}",
                     arguments_.directory, what, names);
      console_.explain(fmt::format("{}, when the processes that held file locks have closed those files or exited: {}",
                                   lost, names));
    }
    if (!front_->files_locked_in_lost_life().empty())
      static_cast<void>(co_await changed_.wait_until(loop_.executor().now() + kLookAtLockHolders));
  }
  front_->waiting_requests().set_awaited({});
  console_.explain(std::move(lost));
}

/// Returns whether the rejoin is held.
Task<bool> MountService::explain_hold(std::string lost) {
  std::optional<std::string> reason;
  co_await helpers_.run([&] { reason = kernel_mount_.hold(MountHold::rejoin); });
  if (reason && reason != logged_hold_) log_.warning("{}: the rejoin is held: {}", arguments_.directory, *reason);
  logged_hold_ = reason;
  if (reason) console_.explain(fmt::format("{}, when this hold is released: {}", lost, *reason));
  co_return reason.has_value();
}

/// This must follow outlast_lock_holders(); see MountHold::rejoin.
Task<void> MountService::outlast_hold(std::string lost) {
  while (!state_.is_ending()) {
    if (!co_await explain_hold(lost)) break;
    co_await pause(kLookAtHold);
  }
  console_.explain(std::move(lost));
}

Task<void> MountService::outlast_writers(std::string lost) {
  LostWriters& writers = front_->losses().writers();
  const bool kills = arguments_.lost_writers == MountArguments::LostWriters::kill;
  for (std::string said; !state_.is_ending() && !writers.awaited().empty();) {
    std::vector<FileUser> running;
    co_await helpers_.run([&running, kills, awaited = writers.awaited()] {
      running = running_writers(awaited);
      if (kills) kill_holders(running);
    });
    front_->waiting_requests().set_awaited(processes_of(running));
    if (running.empty()) break;
    if (const std::string names = describe_holders(running); std::exchange(said, names) != names)
      log_.warning("{}: local processes have made changes that may be lost; {}: {}", arguments_.directory,
                   kills ? "killed" : "waiting until they have exited", names);
    console_.explain(fmt::format("{}, when the processes whose changes may be lost have exited: {}", lost, said));
    co_await pause(kLookAtWriters);
  }
  writers.stop_awaiting();
  console_.explain(std::move(lost));
}

Task<void> MountService::delay_rejoin(MountLife::Loss loss, Duration served, std::string lost) {
  const Duration delay = loss.by_partition ? pace_.lost_partition(served) : pace_.lost(served);
  if (delay >= 2s) {
    const std::string reason = fmt::format(
        "this node keeps failing, so it waits {} s; after a repair, unmount and mount to rejoin at once", delay / 1s);
    log_.warning("{}: {}", arguments_.directory, reason);
    console_.explain(fmt::format("{}; {}", lost, reason));
  }
  co_await pause(delay);
  console_.explain(std::move(lost));
}

Task<void> MountService::pause(Duration time) {
  const Time next = loop_.executor().now() + time;
  while (!state_.is_ending() && loop_.executor().now() < next)
    static_cast<void>(co_await changed_.wait_until(next));
}

/// If this is false, the kernel handles file locks locally.
void MountService::share_file_locks() {
  ClusterNode* node = life_->node();
  if (node != nullptr && !arguments_.local_locks) front_->set_file_locks(node->file_locks(), &lock_note_);
}

/// Returns when the next incarnation serves, or the mount ends.
Task<void> MountService::rejoin(std::string lost) {
  if (state_.is_ending()) co_return;
  state_.enter(MountPhase::rejoining);
  std::vector<std::string> mounted;
  co_await helpers_.run([&mounted, mount = kernel_mount_.device_number()] { mounted = mounted_paths(mount); });
  std::string said;
  while (!state_.is_ending()) {
    life_ = new_life();
    Result<> begun = co_await life_->begin(is_clustered(), true);
    if (begun) begun = check_same_volume();
    if (begun) co_await outlast_leases_of_predecessor();
    if (begun && !state_.is_ending()) {
      share_file_locks();
      begun = co_await life_->go_on_beginning(front_->attach(life_->filesystem(), mounted));
    }
    if (begun && !state_.is_ending()) {
      state_.enter(MountPhase::serving);
      attach_life();
      services_.attach(*life_);
      serves_since_ = loop_.executor().now();
      restart_.reset();
      supervisor_.serving();
      report_rejoin();
      co_return;
    }
    if (state_.is_ending()) co_return;
    static_cast<void>(co_await life_->end());
    if (begun.error().describe() != said)
      log_.warning("{}: cannot rejoin yet: {}; trying again", arguments_.directory, begun.error().describe());
    said = begun.error().describe();
    console_.explain(fmt::format("cannot rejoin yet: {}; trying again", said));
    if (!front_->files_locked_in_lost_life().empty()) co_await outlast_lock_holders(lost);
    co_await pause(pace_.refused());
  }
}

void MountService::report_rejoin() {
  const LostChanges::Summary summary = front_->losses().summary();
  if (summary.latest != 0) log_.warning("{}: {}", arguments_.directory, describe_latest_losses(summary));
  tell_own_event("rejoined", describe_latest_losses(summary));
  front_->losses().rejoined();
  log_.info("{}: rejoined the cluster", arguments_.directory);
}

/// The kernel's cached inodes belong to the volume that was mounted first.
Result<> MountService::check_same_volume() const {
  const ondisk::SuperblockInfo& found = life_->filesystem().superblock();
  if (found.uuid == volume_.uuid && BlockNo(found.root_dir.addr) == facts_.root &&
      found.geometry.block_size() == facts_.block_size)
    return {};
  return fail(ESTALE, "{} now holds another volume; unmount {}, and mount it again to use that", arguments_.device,
              arguments_.directory);
}

KernelMount::Request MountService::mount_request() const {
  return {.source = arguments_.device,
          .directory = arguments_.directory,
          .flags = arguments_.kernel_flags,
          .security_options = arguments_.security_options,
          .block_size = facts_.block_size,
          .volume = volume_,
          .needs_network = arguments_.needs_network};
}

void MountService::make_front(FileDescriptor channel, Filesystem* filesystem, std::optional<RequestsInFlight> in_flight,
                              std::optional<SharedTable> ledger, SharedTable losses) {
  const auto device = std::make_shared<const FuseDevice>(loop_, std::move(channel), std::move(in_flight));
  fuse_device_ = device;
  FrontSettings settings = front_settings(arguments_, is_clustered());
  if (is_clustered()) adapt_to_kernel(settings, kernel_trial_, log_);
  front_ = std::make_unique<Front>(loop_, device, filesystem, facts_, settings, log_);
  front_->watch_deadlocks([this](const std::string& what) { tell_own_event("deadlock", what); });
  front_->on_lost_locks_gone = [this] { changed_.notify_all(); };
  if (ledger) front_->ledger().use(*std::move(ledger));
  front_->use_loss_record(std::move(losses));
}

Task<Result<>> MountService::mount_in_kernel() {
  if (is_clustered()) CO_TRY_VOID(check_kernel(kernel_trial_));
  KernelMount::Request request = mount_request();
  std::optional<RequestsInFlight> in_flight;
  std::optional<SharedTable> ledger;
  if (supervisor_) {
    CO_TRY(in_flight, RequestsInFlight::create());
    CO_TRY(ledger, SharedTable::create("corral-ledger"));
    CO_TRY(CrashReport report, CrashReport::create());
    crash_report_.emplace(std::move(report)).start_recording();
  }
  CO_TRY(SharedTable losses, SharedTable::create("corral-losses"));
  Result<FileDescriptor> opened = fail(ENODEV);
  co_await helpers_.run([&] { opened = kernel_mount_.open_channel(request); });
  CO_TRY(FileDescriptor channel, std::move(opened));
  const int descriptor = channel.get();
  if (is_set("/proc/sys/fs/fuse/max_request_timeout"))
    log_.warning(
        "sysctl fs.fuse.max_request_timeout is set: the kernel aborts this mount when any request, even one for a file "
        "lock, waits longer; set it to 0 and mount again");
  make_front(std::move(channel), &life_->filesystem(), std::move(in_flight), std::move(ledger), std::move(losses));
  share_file_locks();

  life_->device().release_claim();
  if (arguments_.node.maps_files) {
    request.claimed = true;
    const std::string name = "corral-" + volume_uuid().substr(0, 8);
    if (Result<> claimed = co_await maps_.claim(arguments_.device, name); !claimed) {
      front_->disconnect();
      co_return claimed;
    }
  }
  Result<> mounted;
  co_await helpers_.run([&] { mounted = kernel_mount_.mount(descriptor, request, log_); });
  if (!mounted) {
    front_->disconnect();
    co_return mounted;
  }
  guard_.watch(kernel_mount_.device_number());
  supervisor_.mounted(kernel_mount_.device_number());
  begin_lock_note();
  Result<> started = front_->start();
  if (started) started = co_await front_->ready();
  if (started && is_clustered()) {
    if (const Result<> reached = co_await front_->reach_mount(kernel_mount_.block_device()); !reached)
      log_.warning(
          "{}: this process cannot open its own mount by file handle: {}; files are opened as with coherence=strict",
          arguments_.directory, reached.error().describe());
  }
  if (started) started = check_still_wanted();
  if (!started) {
    front_->disconnect();
    co_await front_->ended();
    front_->finish();
    co_await helpers_.run([this] { [[maybe_unused]] auto undone = kernel_mount_.unmount(log_); });
    co_return started;
  }
  state_.enter(MountPhase::serving);
  co_await helpers_.run([this] { kernel_mount_.set_read_ahead(kReadAheadBytes); });
  co_return Result<>{};
}

void MountService::begin_lock_note() {
  const KernelMount::DeviceNumber number = kernel_mount_.device_number();
  LockNote::remove_earlier(number);
  if (is_clustered() && !arguments_.local_locks)
    lock_note_.begin({.number = number, .volume = volume_uuid(), .device = arguments_.device});
}

Result<> MountService::watch_signals() {
  TRY(signals_, loop_.watch_signals({SIGTERM, SIGINT, SIGUSR1}, [this](int signal) {
    if (signal == SIGUSR1) {
      if (state_.has_started()) log_.info("statistics of {}: {}", arguments_.directory, front_->statistics());
      return;
    }
    const char* name = signal == SIGTERM ? "SIGTERM" : "SIGINT";
    if (!state_.has_started()) return cancel(name);
    if (is_leaving()) return;
    log_.info("{}: unmounting {}", name, arguments_.directory);
    leave_.spawn(leave());
  }));
  return {};
}

void MountService::cancel(const char* signal) {
  if (state_.is_ending()) return;
  state_.stop();
  log_.info("{}: not mounting {}", signal, arguments_.directory);
  if (life_) life_->give_up();
}

Result<> MountService::check_still_wanted() const {
  if (state_.is(MountPhase::cancelled))
    return fail(ECANCELED, "{}: mounting was cancelled by a signal", arguments_.directory);
  return {};
}

Task<void> MountService::leave() {
  // Services may be using the volume.
  co_await services_.end();
  std::optional<Result<KernelMount::Unmounted>> unmounted;
  co_await helpers_.run([&] { unmounted = kernel_mount_.unmount(log_); });
  if (!*unmounted) {
    log_.error("{}; still mounted", unmounted->error().describe());
    services_.begin();
    co_return;
  }
  if (**unmounted == KernelMount::Unmounted::detached)
    log_.warning("{}: files are still open; their users get errors from now on", arguments_.directory);
  // After a complete unmount, the kernel has already disconnected.
  if (**unmounted != KernelMount::Unmounted::completely) front_->disconnect();
}

void MountService::attach_life() {
  lock_note_.set_valid(!life_->loss());
  console_.attach(*life_, *front_);
  maps_.attach(life_->filesystem(), life_->mapping(), *front_, arguments_.directory);
}

/// This also works during a rejoin.
Task<Result<>> MountService::unmount_volume() {
  supervisor_.ending();
  console_.begin_to_close();
  services_.begin_no_more();
  state_.stop();
  changed_.notify_all();
  life_->give_up();
  co_await lives_.join();
  co_await upgrade_.finished();
  // Running commands get their replies before the socket closes.
  co_await console_.detach();
  co_await services_.end();
  co_await revoke_subleases(loop_.executor(), helpers_, kernel_mount_.device_number(), log_);
  co_await maps_.close();
  console_.close();
  Result<> unmounted = co_await life_->end();
  if (!unmounted) log_.error("unmounting {}: {}", arguments_.device, unmounted.error().describe());
  co_return unmounted;
}

}  // namespace corral
