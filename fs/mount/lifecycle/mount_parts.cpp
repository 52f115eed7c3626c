#include "fs/mount/lifecycle/mount_parts.h"

#include <thread>

#include <nlohmann/json.hpp>
#include <sys/mount.h>

#include "base/mount_table.h"
#include "base/ondisk/field_table.h"
#include "fs/mount/host/connection_files.h"
#include "fs/mount/host/remount_watch.h"
#include "fs/mount/lifecycle/own_event.h"
#include "fs/mount/options/front_settings.h"
#include "fs/mount/options/volume_options.h"
#include "fs/mount/users/loss_files.h"
#include "fs/mount/users/loss_report.h"

namespace corral {

namespace {
/// mount(2) and umount(2) block on requests that the event loop serves. One of each at a time is enough.
constexpr std::size_t kHelperThreads = 2;

/// With a single CPU, spinning would only delay the applications.
Duration spin_time(const MountArguments& arguments) {
  return std::thread::hardware_concurrency() > 1 ? arguments.spin : Duration::zero();
}

AbortGuard guard_for(Inheritance* inheritance, const SupervisorLink& supervisor) {
  if (inheritance == nullptr || inheritance->crash()) return AbortGuard(supervisor.process());
  return {inheritance->descriptor("guard"), inheritance->saved().upgrade->guard};
}

/// Empty if the mount is not in this namespace.
std::optional<bool> is_mounted_with_sync(dev_t number) {
  for (const MountEntry& mount : read_mount_table())
    if (mount.device == number) return (flags_in_effect(mount) & MS_SYNCHRONOUS) != 0;
  return std::nullopt;
}
}  // namespace

MountParts::MountParts(MountArguments the_arguments, LogSink& the_sink, std::vector<std::string> command_line,
                       SupervisorLink the_supervisor, Inheritance* inheritance)
    : arguments(std::move(the_arguments)),
      sink(the_sink),
      log(the_sink),
      supervisor(std::move(the_supervisor)),
      guard(guard_for(inheritance, supervisor)),
      loop(spin_time(arguments)),
      helpers(loop, kHelperThreads),
      lock_note(log),
      maps(loop, kernel_device_mapper(), log),
      services({.loop = loop,
                .arguments = arguments,
                .log = log,
                .on_event = [this](std::string event,
                                   std::string json) { console.tell_event(std::move(event), std::move(json)); }}),
      console({.loop = loop,
               .arguments = arguments,
               .maps = maps,
               .services = services,
               .log = log,
               .upgrade = [this](nlohmann::json request) { return upgrade.answer(std::move(request)); },
               .waits_for_thaw = [this] { return life && life->waits_for_thaw(); },
               .front = front,
               .is_supervised = static_cast<bool>(supervisor),
               .remounted = std::bind_front(&MountParts::remounted, this),
               .tell_own_event = std::bind_front(&MountParts::tell_own_event, this),
               .missing_sync = [this] { return sync_device.what_is_missing(!kernel_mount.block_device().empty()); }}),
      upgrade({.loop = loop,
               .arguments = arguments,
               .command_line = std::move(command_line),
               .log = log,
               .state = state,
               .life = life,
               .front = front,
               .maps = maps,
               .services = services,
               .console = console,
               .kernel_mount = kernel_mount,
               .guard = guard,
               .supervisor = supervisor,
               .is_unmounting = [this] { return state.is_ending() || is_leaving(); },
               .save_mount = [this] { return save_mount(true); },
               .lasting_descriptors = [this] { return lasting_descriptors(); }}),
      leaving(loop.executor()),
      changed(loop.executor()) {
  maps.on_change = [this] { update_supervisor(); };
  sync_device.sync = [this] { return sync_for_device(); };
}

std::string MountParts::volume_uuid() const {
  return ondisk::describe_uuid(std::as_bytes(std::span(volume.uuid)));
}

KernelMount::Request MountParts::mount_request() const {
  return {.source = arguments.device,
          .directory = arguments.directory,
          .flags = arguments.kernel_flags,
          .security_options = arguments.security_options,
          .block_size = facts.block_size,
          .volume = volume,
          .needs_network = arguments.needs_network,
          .users_unmount = arguments.users_unmount,
          .only_replaces = crashed_volume.has_value(),
          .may_write = !arguments.filesystem.read_only};
}

SuperblockName MountParts::superblock_name() const {
  return {.block_device = kernel_mount.block_device(),
          .security_options = arguments.security_contexts(),
          .device = kernel_mount.device_number()};
}

void MountParts::make_front(FileDescriptor channel, Filesystem* filesystem, std::optional<RequestsInFlight> in_flight,
                            std::optional<SharedTable> ledger, SharedTable losses) {
  const auto device = std::make_shared<const FuseDevice>(loop, std::move(channel), std::move(in_flight));
  fuse_device = device;
  FrontSettings settings = front_settings(arguments, is_clustered());
  if (is_clustered()) adapt_to_kernel(settings, kernel_trial, log);
  settings.zeroes_appends = kernel_trial && kernel_trial->zeroes_appends();
  settings.locks_eof_page = kernel_trial && kernel_trial->needs(Fallback::direct_writers);
  // The options lack the flags of a remount if that happened under release 0.3.0, two upgrades ago.
  if (filesystem == nullptr)
    settings.synchronous = is_mounted_with_sync(kernel_mount.device_number()).value_or(settings.synchronous);
  front = Front::on_device(loop, device, filesystem, facts, settings, log);
  front->connection().background_slots().set_limit = BackgroundLimit(helpers, kernel_mount);
  front->connection().stand_in_sync().count_queued = [this] { return sync_device.count_requests(kernel_mount); };
  front->watch_deadlocks([this](const std::string& what) { tell_own_event("deadlock", what); });
  front->watch_blocked_opens([this](const std::string& what) {
    log.warning("{}: {}", arguments.directory, what);
    tell_own_event("blocked", what);
  });
  front->dispatcher().on_lost_locks_gone = [this] { changed.notify_all(); };
  front->continuity().use_records(std::move(ledger), std::move(losses));
}

/// An upgrade leaves the sync to the next program, and an unmount leaves it to stop_sync_device().
Task<Result<>> MountParts::sync_for_device() {
  while (!sync_device.outcome()) {
    if (front->connection().reads_requests()) co_return co_await front->connection().stand_in_sync().sync();
    co_await loop.executor().sleep_for(std::chrono::milliseconds(5));
  }
  co_return *sync_device.outcome();
}

Task<void> MountParts::stop_sync_device() {
  Result<> synced;
  if (sync_device.descriptor() >= 0) synced = co_await front->connection().stand_in_sync().sync();
  co_await sync_device.stop(std::move(synced));
}

void MountParts::begin_lock_note() {
  const dev_t number = kernel_mount.device_number();
  LockNote::remove_earlier(number);
  if (is_clustered() && !arguments.local_locks)
    lock_note.begin({.number = number, .volume = volume_uuid(), .device = arguments.device});
}

Task<void> MountParts::open_event_spool(EventKeeper::Start start) {
  if (is_clustered()) co_await console.events().open_spool(volume_uuid(), console.own_name(), start);
}

void MountParts::new_life() {
  auto next = std::make_unique<MountLife>(loop, arguments, sink);
  next->on_settings = std::bind_front(&MountParts::follow_settings, this);
  next->on_uncertain = [this] {
    if (front) front->continuity().drop_kernel_caches();
  };
  next->on_doubt = [this](bool doubt) {
    maps.set_doubt(doubt);
    if (front) front->continuity().set_endangered(doubt);
  };
  // The last incarnation may have ended while it held them. They stay held until this one has claimed them.
  maps.release();
  next->hold_kernel_writes = [this] { return maps.hold(); };
  next->release_kernel_writes = [this] { maps.release(); };
  next->on_event = [this](std::string event, std::string json) {
    console.tell_event(std::move(event), std::move(json));
  };
  next->on_sight = [this](const std::string& json) { console.events().add(json); };
  next->on_poor_links = [this](std::vector<cluster::PoorLink> links) { console.note_poor_links(std::move(links)); };
  next->on_loss = [this] {
    lock_note.set_valid(false);
    services.lost();
    changed.notify_all();
  };
  life = std::move(next);
}

void MountParts::follow_settings(ClusterNode& node) {
  node.set_slot_settings(follow_volume_options(arguments, node.settings().mount_options));
  update_supervisor();
}

void MountParts::remounted(unsigned long flags) {
  arguments.remounted(flags);
  front->remounted(front_settings(arguments, is_clustered()));
  if (life->is_mounted()) life->filesystem().set_atime_policy(arguments.filesystem.atime);
  if (life->node() != nullptr) follow_settings(*life->node());
  update_supervisor();
}

/// The kernel's cached inodes belong to the volume that was mounted first.
Result<> MountParts::check_same_volume() const {
  const ondisk::SuperblockInfo& found = life->filesystem().superblock();
  if (found.uuid == volume.uuid && BlockNo(found.root_dir.addr) == facts.root &&
      found.geometry.block_size() == facts.block_size)
    return {};
  return fail(ESTALE, "{} now holds another volume; unmount {}, and mount it again to use that", arguments.device,
              arguments.directory);
}

/// Without a cluster, or with localflocks, the kernel handles file locks locally.
void MountParts::share_file_locks() {
  ClusterNode* node = life->node();
  if (node != nullptr && !arguments.local_locks) front->set_file_locks(node->file_locks(), &lock_note);
}

void MountParts::attach_life() {
  lock_note.set_valid(!life->loss());
  console.attach(*life, *front, kernel_mount.device_number());
  maps.attach(life->filesystem(), life->snapshots(), life->mapping(), *front, arguments.directory);
  services.attach(*life);
  serves_since = loop.executor().now();
}

SavedMount MountParts::save_mount(bool with_tables) const {
  return {.device = arguments.device,
          .directory = arguments.directory,
          .program = upgrade.installed_program(),
          .volume = volume,
          .kernel = kernel_mount.save(),
          .connection = front->connection().agreement(),
          .maps = maps.save(with_tables)};
}

NamedDescriptors MountParts::lasting_descriptors() const {
  const std::shared_ptr<const FuseDevice> fuse = fuse_device.lock();
  return {{"fuse", fuse->descriptor()},
          {"claim", kernel_mount.claim()},
          {"sync", sync_device.descriptor()},
          {"control", console.listener()},
          {"ledger", front->continuity().ledger().descriptor()},
          {"losses", front->continuity().loss_record()},
          {"requests", fuse->in_flight() ? fuse->in_flight()->descriptor() : -1},
          {"crash", crash_report ? crash_report->descriptor() : -1}};
}

void MountParts::update_supervisor() {
  if (!supervisor || !state.has_started() || state.is_ending()) return;
  const std::string saved = encode_saved_mount(save_mount(false));
  const std::string options = save_options(arguments);
  if (saved + options == supervised_state_) return;
  const Result<FileDescriptor> stored = store_saved_mount(saved);
  const Result<FileDescriptor> stored_options = store_saved_mount(options);
  const FileDescriptor program = open_own_program();
  if (!stored || !stored_options || !program) {
    log.error("{}: a crash will end the mount: {}", arguments.directory,
              program ? (stored ? stored_options : stored).error().describe() : "/proc/self/exe cannot be opened");
    return supervisor.ending();
  }
  NamedDescriptors descriptors = lasting_descriptors();
  FileDescriptor record;
  if (!restarts()) {
    // The next mount needs the device and the control socket's name.
    record = reserve_loss_record(descriptors["losses"], log);
    descriptors = {{"fuse", descriptors["fuse"]}, {"sync", descriptors["sync"]}, {"losses", record.get()}};
  }
  descriptors["state"] = stored->get();
  descriptors["options"] = stored_options->get();
  descriptors["program"] = program.get();
  supervisor.keep(descriptors);
  supervised_state_ = saved + options;
}

void MountParts::tell_own_event(const std::string& event, const std::string& detail, nlohmann::json about) {
  console.tell_event(event, log_own_event(arguments, log, event, detail, std::move(about)));
}

Task<void> MountParts::end_jobs(std::vector<Hit> hits, Certainty certainty) {
  if (hits.empty()) co_return;
  JobProcesses ended;
  const SeenProcesses killed_before = front->continuity().losses().writers().awaited();
  co_await helpers.run([&] { ended = corral::end_jobs(hits, killed_before, certainty); });
  for (const JobProcess& member : ended.members)
    front->continuity().losses().writers().await(static_cast<std::uint32_t>(member.process), ended.seen_at);
  log_ended(ended, arguments.directory, log);
  tell_killed(ended.members);
}

void MountParts::tell_killed(const std::vector<JobProcess>& killed) {
  for (const nlohmann::json& event : events_about(killed))
    tell_own_event("killed", event["detail"], event);
}

Task<void> MountParts::pause(Duration time) {
  const Time next = loop.executor().now() + time;
  while (!state.is_ending() && loop.executor().now() < next)
    static_cast<void>(co_await changed.wait_until(next));
}

}  // namespace corral
