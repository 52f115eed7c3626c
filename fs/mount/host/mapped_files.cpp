#include "fs/mount/host/mapped_files.h"

#include <algorithm>
#include <chrono>
#include <cstring>
#include <limits>
#include <ranges>
#include <set>
#include <thread>

#include <fcntl.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "base/disk/dm/direct_table.h"
#include "base/disk/open_device.h"
#include "fs/control/control_socket.h"
#include "fs/control/reports/host.h"

namespace corral {

using nlohmann::json;

namespace {
constexpr std::uint32_t kSectorBytes = 512;  ///< the device-mapper sector size

/// udev briefly opens a device after a writer has closed it.
Result<> remove_unused(DeviceMapper& mapper, const std::string& name) {
  constexpr int kAttempts = 10;
  constexpr std::chrono::milliseconds kPause{200};
  Result<> removed = mapper.remove(name);
  for (int i = 1; i < kAttempts && !removed && removed.error().code() == EBUSY; ++i) {
    std::this_thread::sleep_for(kPause);
    removed = mapper.remove(name);
  }
  return removed;
}

/// The kernel caches a file's attributes until its glock is demoted.
void forget_attributes(Filesystem& filesystem, BlockNo inode) {
  if (filesystem.glocks().clustered())
    filesystem.glocks().blocked({GlockType::inode, inode.value}, GlockMode::exclusive);
}
}  // namespace

Result<std::vector<MapSegment>> table_of_file(const std::vector<Extent>& extents, std::uint32_t block_bytes,
                                              std::uint64_t size_bytes, const MapTable& volume) {
  const std::uint64_t sectors_per_block = block_bytes / kSectorBytes;
  const std::uint64_t end = size_bytes / kSectorBytes;
  std::vector<MapSegment> table;
  std::uint64_t at = 0;
  for (const Extent& extent : extents) {
    const std::uint64_t sectors = std::min(extent.length * sectors_per_block, end - at);
    if (sectors == 0) break;
    TRY_VOID(append_direct_segments(table, volume, extent.start.value * sectors_per_block, sectors));
    at += sectors;
  }
  CHECK_INVARIANT(at == end);
  return table;
}

MappedFiles::MappedFiles(EventLoop& loop, std::unique_ptr<DeviceMapper> mapper, Logger log)
    : loop_(loop),
      mapper_(std::move(mapper)),
      log_(std::move(log)),
      commands_(loop.executor()),
      settling_(loop.executor()),
      thread_(loop, 1),
      work_(loop.executor()) {}

Task<Result<>> MappedFiles::use_mapper(std::function<Result<>(DeviceMapper&)> call) {
  auto done = std::make_shared<Result<>>();
  co_await thread_.run([done, call = std::move(call), mapper = mapper_] { *done = call(*mapper); });
  co_return *done;
}

namespace {
Result<dev_t> find_block_device(const std::string& disk) {
  if (const std::optional<dev_t> number = block_device_number(disk)) return *number;
  return fail(EOPNOTSUPP, "option map: {} is not a block device of this host, so its files cannot be mapped", disk);
}
}  // namespace

Result<> MappedFiles::check(const std::string& disk) {
  TRY_VOID(find_block_device(disk));
  return {};
}

/// A minimal read-only piece of the disk is enough, and no tool can mistake it for a volume.
Task<Result<>> MappedFiles::claim(std::string disk, std::string volume) {
  CO_TRY(const dev_t found, find_block_device(disk));
  const std::string number = fmt::format("{}:{}", major(found), minor(found));
  const MapDevice device{.name = volume, .identity = own_map_identity() + volume};
  CO_TRY_VOID(co_await use_mapper([device, number](DeviceMapper& mapper) {
    constexpr std::uint64_t kLeastSectors = 8;
    const MapSegment piece{.sectors = kLeastSectors, .type = "linear", .parameters = number + " 0"};
    return mapper.create(device, std::span(&piece, 1), true);
  }));
  disk_ = number;
  volume_ = std::move(volume);
  co_return Result<>{};
}

Task<void> MappedFiles::release_claim() {
  if (disk_.empty()) co_return;
  const Result<> removed = co_await use_mapper([name = volume_](DeviceMapper& mapper) { return mapper.remove(name); });
  if (!removed) log_.warning("{}", removed.error().describe());
  disk_.clear();
}

bool MappedFiles::knows(const json& request) {
  const std::string command = command_of(request);
  return command == "map" || command == "unmap" || command == "maps" || command == "grow-map";
}

void MappedFiles::attach(Filesystem& filesystem, snapshot::Snapshots& snapshots, const MappingGuard* mapping,
                         Front& front, std::string directory) {
  filesystem_ = &filesystem;
  snapshots_ = &snapshots;
  mapping_ = mapping;
  front_ = &front;
  directory_ = std::move(directory);
  for (const auto& [inode, mapped] : mapped_)
    filesystem_->maps().expect(mapped.claim);
  if (!mapped_.empty()) work_.spawn(resume_all());
}

std::vector<std::string> MappedFiles::files() const {
  std::vector<std::string> paths;
  paths.reserve(mapped_.size());
  for (const auto& [inode, mapped] : mapped_)
    paths.push_back(mapped.file);
  return paths;
}

json MappedFiles::list() const {
  reports::Maps reply;
  for (const auto& [inode, mapped] : mapped_)
    reply.maps.push_back({.inode = inode.value,
                          .file = mapped.file,
                          .device = "/dev/mapper/" + mapped.device.name,
                          .size_bytes = mapped.size_bytes,
                          .on_loss = mapped.outlasts_loss ? "wait" : "error",
                          .waits = mapped.use == Use::held});
  return reply;
}

Task<Result<json>> MappedFiles::run(json request) {
  if (command_of(request) == "maps") co_return list();
  CO_TRY(const auto asked, decode<reports::MapRequest>(request));
  if (!asked.inode) co_return fail(EINVAL, "\"inode\" must be a number");
  const BlockNo inode(*asked.inode);
  const Mutex::Guard turn = co_await commands_.lock();
  if (asked.command == "unmap") co_return co_await unmap(inode);
  if (!serves()) co_return fail(EIO, "the cluster has lost this node: try again when it has rejoined");
  if (asked.command == "grow-map") {
    if (!asked.size_bytes) co_return fail(EINVAL, "\"size_bytes\" must be a number");
    co_return co_await grow(inode, *asked.size_bytes);
  }
  if (!claimed())
    co_return fail(EOPNOTSUPP,
                   "mount the volume with -o map, so that its files can be mapped; that needs a kernel block "
                   "device, not an iscsi:// URL");
  if (asked.on_loss != "wait" && asked.on_loss != "error")
    co_return fail(EINVAL, "\"on_loss\" must be \"error\" or \"wait\"");
  co_return co_await map(inode, {.device = {}, .file = asked.file, .outlasts_loss = asked.on_loss == "wait"},
                         asked.shared);
}

/// Sends no FUSE request, because the kernel always has the root inode.
void MappedFiles::keep_in_use() {
  if (mapped_.empty())
    in_use_ = FileDescriptor();
  else if (!in_use_)
    in_use_ = FileDescriptor(open(directory_.c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC));
  if (on_change) on_change();
}

bool MappedFiles::is_idle() const {
  return !commands_.locked() && !settling_.locked() && std::ranges::all_of(mapped_, [](const auto& one) {
    return one.second.claimed && one.second.use == Use::open;
  });
}

MappedFiles::Saved MappedFiles::save(bool with_tables) const {
  Saved saved{.disk = disk_, .volume = volume_, .maps = {}};
  for (const auto& [inode, mapped] : mapped_)
    saved.maps.push_back({mapped.claim, mapped.device, mapped.file, mapped.outlasts_loss, mapped.size_bytes,
                          with_tables ? mapped.table : std::vector<MapSegment>()});
  return saved;
}

void MappedFiles::restore(const Saved& saved, bool claimed, std::string directory, FileDescriptor use_of_mount) {
  disk_ = saved.disk;
  volume_ = saved.volume;
  directory_ = std::move(directory);
  in_use_ = std::move(use_of_mount);
  for (const Saved::Map& map : saved.maps)
    mapped_[map.claim.inode] = {.device = map.device,
                                .file = map.file,
                                .outlasts_loss = map.outlasts_loss,
                                .size_bytes = map.size_bytes,
                                .table = map.table,
                                .claim = map.claim,
                                .claimed = claimed,
                                .use = claimed ? std::optional(Use::open) : std::nullopt};
}

Task<Result<>> MappedFiles::inherit(Filesystem& filesystem) {
  const Saved saved = save(false);
  for (const Saved::Map& map : saved.maps)
    CO_TRY_VOID(co_await filesystem.maps().inherit(map.claim));
  co_return Result<>{};
}

/// Retries indefinitely, like settle().
Task<void> MappedFiles::lose_after_crash() {
  std::set<std::string> known{volume_};
  for (const auto& [inode, mapped] : mapped_)
    known.insert(mapped.device.name);
  co_await lose();
  const auto fail_others = [known](DeviceMapper& mapper) -> Result<> {
    TRY(const std::vector<MapDevice> devices, mapper.list(own_map_identity()));
    for (const MapDevice& device : devices)
      if (!known.contains(device.name)) TRY_VOID(fail_map(mapper, device));
    return {};
  };
  while (claimed()) {
    const Result<> failed = co_await use_mapper(fail_others);
    if (failed) break;
    log_.error("{}; trying again", failed.error().describe());
    co_await loop_.executor().sleep_for(std::chrono::seconds(1));
  }
}

Task<Result<json>> MappedFiles::map(BlockNo inode, Mapped mapped, bool shared) {
  if (const auto found = mapped_.find(inode); found != mapped_.end())
    co_return fail(EALREADY, "it is mapped already, as /dev/mapper/{}", found->second.device.name);
  const Result<InodeHold> held = filesystem_->operations().inodes.hold(inode);
  if (!held) co_return fail(ESTALE, "inode {} is not known here", inode.value);
  // Other nodes write their dirty pages back before the mark refuses that.
  CO_TRY(GlockHolder data, co_await front_->own_data(inode));
  CO_TRY(mapped.claim, co_await filesystem_->maps().begin(inode, shared));
  data.release();
  if (Result<> made = co_await make_device(inode, mapped); !made) {
    static_cast<void>(co_await filesystem_->maps().end(inode));
    co_return std::unexpected(made.error());
  }
  const reports::MappedDevice reply{"/dev/mapper/" + mapped.device.name, mapped.size_bytes};
  // The node may have lost its membership meanwhile.
  mapped.claimed = serves();
  mapped_[inode] = std::move(mapped);
  keep_in_use();
  co_await settle();
  co_return json(reply);
}

Task<Result<>> MappedFiles::find_table(BlockNo inode, Mapped& mapped) {
  CO_TRY(const std::vector<Extent> extents, co_await filesystem_->maps().extents(inode));
  // The device's writes bypass a snapshot's gate. A later snapshot has the file's marker, and refuses to read it.
  const ondisk::Geometry& geometry = filesystem_->volume().geometry;
  const auto bytes_of = [&geometry](const Extent& extent) {
    return snapshot::ByteRange{geometry.offset_bytes(extent.start), geometry.offset_bytes(BlockNo(extent.length))};
  };
  CO_TRY_VOID(co_await snapshots_->exclude({std::from_range, std::views::transform(extents, bytes_of)}));
  CO_TRY(const Attributes attributes, co_await filesystem_->operations().attributes.get(inode));
  mapped.size_bytes = attributes.size_bytes;
  mapped.device.sectors = attributes.size_bytes / kSectorBytes;
  // Without a cluster, the device may follow a logical volume that is moved.
  const MapTable whole{
      {.sectors = std::numeric_limits<std::uint64_t>::max(), .type = "linear", .parameters = disk_ + " 0"}};
  const MapTable& volume = mapping_ != nullptr && !mapping_->table().empty() ? mapping_->table() : whole;
  CO_TRY(mapped.table, table_of_file(extents, geometry.block_size(), attributes.size_bytes, volume));
  co_return Result<>{};
}

Task<Result<>> MappedFiles::make_device(BlockNo inode, Mapped& mapped) {
  co_await front_->drop_pages(inode);
  CO_TRY_VOID(co_await find_table(inode, mapped));
  mapped.device.name = fmt::format("{}-{}", volume_, inode.value);
  mapped.device.identity = own_map_identity() + mapped.device.name;
  co_return co_await use_mapper([device = mapped.device, table = mapped.table](DeviceMapper& mapper) {
    return mapper.create(device, table, false);
  });
}

Task<Result<json>> MappedFiles::grow(BlockNo inode, std::uint64_t size_bytes) {
  if (const auto found = mapped_.find(inode); found == mapped_.end() || !found->second.claimed)
    co_return fail(ENOENT, "it is not mapped on this host");
  CO_TRY_VOID(co_await filesystem_->maps().grow(inode, size_bytes));
  forget_attributes(*filesystem_, inode);
  Mapped grown = mapped_.at(inode);
  CO_TRY_VOID(co_await find_table(inode, grown));
  if (!serves()) co_return fail(EIO, "the cluster has lost this node");
  {
    const Mutex::Guard alone = co_await settling_.lock();  // the old table may be being restored
    Mapped& mapped = mapped_.at(inode);
    mapped.size_bytes = grown.size_bytes;
    mapped.device = grown.device;
    mapped.table = std::move(grown.table);
    mapped.use.reset();
  }
  co_await settle();
  co_return json(reports::MappedDevice{"/dev/mapper/" + grown.device.name, grown.size_bytes});
}

Task<Result<json>> MappedFiles::unmap(BlockNo inode) {
  const auto found = mapped_.find(inode);
  if (found != mapped_.end() && !found->second.claimed) {
    const std::string name = found->second.device.name;
    found->second.outlasts_loss = false;
    co_await settle();
    if (filesystem_ != nullptr) filesystem_->maps().expect_no_more(inode);
    co_return json(reports::MappedDevice{"/dev/mapper/" + name});
  }
  if (!serves()) co_return fail(EIO, "the cluster has lost this node: try again when it has rejoined");
  if (found == mapped_.end()) {
    // Stale markers of dead nodes are cleared anyway.
    CO_TRY_VOID(co_await filesystem_->maps().clear(inode));
    co_return fail(ENOENT, "it is not mapped on this host");
  }
  const std::string name = found->second.device.name;
  CO_TRY_VOID(co_await use_mapper([name](DeviceMapper& mapper) { return remove_unused(mapper, name); }));
  mapped_.erase(inode);
  keep_in_use();
  CO_TRY_VOID(co_await filesystem_->maps().end(inode));
  forget_attributes(*filesystem_, inode);
  co_return json(reports::MappedDevice{"/dev/mapper/" + name});
}

bool MappedFiles::serves() const {
  return filesystem_ != nullptr && !filesystem_->volume().withdrawn;
}

MappedFiles::Use MappedFiles::wanted_use(const Mapped& mapped) const {
  if (!mapped.claimed) return mapped.outlasts_loss ? Use::held : Use::failing;
  return doubt_ || held_ ? Use::held : Use::open;
}

/// Retries indefinitely, because this host must not access the disk again before it succeeds.
Task<void> MappedFiles::settle() {
  constexpr Duration kTryAgain = std::chrono::seconds(1);
  const Mutex::Guard alone = co_await settling_.lock();
  const auto unsettled = [this] {
    return std::ranges::find_if(mapped_, [this](const auto& one) { return one.second.use != wanted_use(one.second); });
  };
  for (auto found = unsettled(); found != mapped_.end(); found = unsettled()) {
    const Result<> settled = co_await settle_one(found->first);
    if (settled) continue;
    log_.error("{}; trying again", settled.error().describe());
    co_await loop_.executor().sleep_for(kTryAgain);
  }
  keep_in_use();
}

Task<Result<>> MappedFiles::settle_one(BlockNo inode) {
  const Mapped& mapped = mapped_.at(inode);
  const std::uint64_t number = mapped.claim.number;
  const Use use = wanted_use(mapped);
  Result<> done = co_await use_mapper([use, device = mapped.device, table = mapped.table](DeviceMapper& mapper) {
    if (use == Use::failing) return fail_map(mapper, device);
    return use == Use::held ? mapper.hold(device) : mapper.replace(device.name, table);
  });
  // ENXIO: another process has removed the device.
  if (!done && done.error().code() != ENXIO) co_return done;
  const auto found = mapped_.find(inode);
  // It was unmapped meanwhile, and perhaps mapped again.
  if (found == mapped_.end() || found->second.claim.number != number) co_return Result<>{};
  found->second.use = use;
  if (use != Use::failing) co_return Result<>{};
  log_.warning("/dev/mapper/{} ({}) fails all I/O from now on", found->second.device.name, found->second.file);
  mapped_.erase(found);
  co_return Result<>{};
}

void MappedFiles::set_doubt(bool doubt) {
  doubt_ = doubt;
  if (!mapped_.empty()) work_.spawn(settle());
}

Task<void> MappedFiles::hold() {
  held_ = true;
  // The caller's frame may be destroyed, and settle() must not be cut off.
  const auto settled = std::make_shared<Event>(loop_.executor());
  work_.spawn([](MappedFiles& maps, std::shared_ptr<Event> done) -> Task<void> {
    co_await maps.settle();
    done->set();
  }(*this, settled));
  co_await settled->wait();
}

void MappedFiles::release() {
  held_ = false;
  if (!mapped_.empty()) work_.spawn(settle());
}

Task<void> MappedFiles::lose() {
  for (auto& [inode, mapped] : mapped_) {
    mapped.claimed = false;
    if (mapped.outlasts_loss)
      log_.warning("/dev/mapper/{} ({}): I/O is queued until this node rejoins", mapped.device.name, mapped.file);
  }
  co_await settle();
}

Task<void> MappedFiles::resume_all() {
  const Mutex::Guard turn = co_await commands_.lock();
  std::vector<BlockNo> inodes;
  for (const auto& [inode, mapped] : mapped_)
    if (!mapped.claimed) inodes.push_back(inode);
  for (const BlockNo inode : inodes)
    if (serves()) co_await resume(inode);
  co_await settle();
}

/// If this incarnation is lost too, the next one retries.
Task<void> MappedFiles::resume(BlockNo inode) {
  Mapped again = mapped_.at(inode);
  Result<> owned = co_await filesystem_->maps().resume(again.claim);
  if (owned) {
    owned = co_await find_table(inode, again);
    if (!owned) static_cast<void>(co_await filesystem_->maps().end(inode));
  }
  const auto found = mapped_.find(inode);
  if (found == mapped_.end() || !serves()) co_return;
  found->second.claimed = owned.has_value();
  found->second.outlasts_loss = owned.has_value();
  if (owned) {
    found->second.table = std::move(again.table);
    log_.info("/dev/mapper/{} ({}) has resumed", again.device.name, again.file);
  } else {
    log_.warning("/dev/mapper/{} ({}) cannot resume: {}", again.device.name, again.file, owned.error().describe());
  }
}

Task<void> MappedFiles::give_up() {
  for (auto& [inode, mapped] : mapped_)
    mapped.claimed = mapped.outlasts_loss = false;
  co_await settle();
}

Task<void> MappedFiles::detach() {
  const Mutex::Guard turn = co_await commands_.lock();
  filesystem_ = nullptr;
  mapping_ = nullptr;
}

Task<void> MappedFiles::close() {
  {
    const Mutex::Guard turn = co_await commands_.lock();
    std::vector<BlockNo> inodes;
    inodes.reserve(mapped_.size());
    for (const auto& [inode, mapped] : mapped_)
      inodes.push_back(inode);
    for (const BlockNo inode : inodes)
      if (serves()) static_cast<void>(co_await unmap(inode));
  }
  co_await give_up();
  co_await detach();
  co_await work_.join();
}

}  // namespace corral
