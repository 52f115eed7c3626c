#include "fence/storage_check.h"

#include <algorithm>
#include <cstring>
#include <utility>
#include <vector>

#include "base/disk/bad_sectors.h"
#include "base/disk/shared_disks.h"
#include "base/first_error.h"
#include "base/memory/aligned_buffer.h"
#include "dlm/cluster/timing.h"

namespace corral {

namespace {
constexpr const char* kOtherMethods =
    "or choose another fencing method (corral config set DEVICE fence agent:NAME, watchdog or manual)";
/// A dead node may have one heartbeat in flight, and a slot may be read while it is written.
constexpr int kBeatsOfLife = 3;

/// What the disks under a volume say at one time.
struct RegistrationTables {
  std::vector<RegisteredKeys> keys;
  std::vector<ReservationState> states;

  bool all_reserved() const {
    return std::ranges::all_of(states, [](const ReservationState& state) {
      return state.type == ReservationType::write_exclusive_registrants_only;
    });
  }
  bool is_same_as(const RegistrationTables& other) const {
    return std::ranges::equal(keys, other.keys, {}, &RegisteredKeys::generation, &RegisteredKeys::generation) &&
           std::ranges::equal(keys, other.keys, {}, &RegisteredKeys::keys, &RegisteredKeys::keys) &&
           std::ranges::equal(states, other.states, {}, &ReservationState::holder, &ReservationState::holder);
  }
};

class StorageChecker {
 public:
  StorageChecker(FencingParts parts, StorageCheck check)
      : parts_(std::move(parts)),
        check_(std::move(check)),
        device_(parts_.area.device()),
        timing_(cluster::Timing::of(check_.header.settings)) {}

  Task<Result<>> run();

 private:
  enum class Probe : std::uint8_t { skipped, refused, landed };
  struct Disk {
    Reservations* reservations;
    HostShare* share;  ///< null if the volume has the whole disk
  };

  Result<> find_disks();
  Task<Result<RegistrationTables>> read_tables();
  Task<Result<Probe>> probe_write();
  Task<Result<ReservationKey>> key_of_nexus(Disk disk, RegisteredKeys listed);
  Task<Result<>> check_nexus(Disk disk, ReservationKey own);
  Task<Result<bool>> beats_again(cluster::Slot& slot, Duration patience);
  bool lacks_key(const cluster::Slot& slot, const RegistrationTables& tables) const;
  Task<Result<bool>> hangs_unfenced(cluster::Slot slot);
  Task<Result<>> check_key_of(cluster::Slot slot);
  Task<Result<>> check_keys(const RegistrationTables& tables);
  Duration two_heartbeats(const cluster::Slot& slot) const;

  FencingParts parts_;
  StorageCheck check_;
  Device& device_;
  cluster::Timing timing_;
  std::vector<Disk> disks_;
  std::vector<cluster::Slot> slots_;  ///< of the nodes that fence by reservations
};

Result<> StorageChecker::find_disks() {
  SharedDisks* shared = device_.reservations()->shared_disks();
  if (shared == nullptr) {
    disks_.push_back({device_.reservations(), nullptr});
    return {};
  }
  TRY(const std::vector<SharedDisk*> found, shared->find());
  for (const SharedDisk* disk : found)
    disks_.push_back({disk->reservations.get(), disk->share.get()});
  return {};
}

Task<Result<RegistrationTables>> StorageChecker::read_tables() {
  RegistrationTables tables;
  for (const Disk& disk : disks_) {
    CO_TRY(tables.states.emplace_back(), co_await disk.reservations->read_reservation());
    CO_TRY(tables.keys.emplace_back(), co_await disk.reservations->read_keys());
  }
  co_return tables;
}

/// Writes to the last sector of the cluster area, whose end no release reads. A sector of 4096 bytes includes the last
/// slot, which is safe to rewrite only if no node can claim it.
Task<Result<StorageChecker::Probe>> StorageChecker::probe_write() {
  const std::uint32_t bytes = device_.geometry().sector_bytes;
  if (bytes > cluster::kRecordBytes || (bytes == cluster::kRecordBytes && check_.journals >= cluster::kSlots))
    co_return Probe::skipped;
  const std::uint64_t offset = parts_.area.offset_bytes() + cluster::kAreaBytes - bytes;
  AlignedBuffer sector(bytes);
  AlignedBuffer found(bytes);
  CO_TRY_VOID(co_await read_sector(device_, offset, sector.span()));
  const std::span<std::byte> mark = sector.span().last(sizeof(check_.nonce));
  std::memcpy(mark.data(), &check_.nonce, mark.size());
  const Result<> written = co_await check_.write_probe(offset, sector.span());
  CO_TRY_VOID(co_await read_sector(device_, offset, found.span()));
  if (std::ranges::equal(found.span(), sector.span())) {
    std::ranges::fill(mark, std::byte{0});
    static_cast<void>(co_await device_.write(offset, sector.span(), WriteMode::cached));
    co_return Probe::landed;
  }
  if (!written && written.error().code() == EBADE) co_return Probe::refused;
  parts_.log.warning("{}: cannot test whether the disk refuses an unregistered host: {}", device_.name(),
                     written ? "it accepted a write and did not store it" : written.error().describe());
  co_return Probe::skipped;
}

/// Returns 0 if this nexus is not registered. A REGISTER that replaces a key with itself changes nothing, and gets a
/// reservation conflict unless the nexus has that key (SPC-4 5.13.7).
Task<Result<ReservationKey>> StorageChecker::key_of_nexus(Disk disk, RegisteredKeys listed) {
  if (listed.keys.empty()) co_return ReservationKey();
  CO_TRY(const ReservationCapabilities can, co_await disk.reservations->report_capabilities());
  std::ranges::sort(listed.keys);
  listed.keys.erase(std::ranges::unique(listed.keys).begin(), listed.keys.end());
  Result<ReservationKey> none = ReservationKey();
  for (const ReservationKey key : listed.keys) {
    const Result<> own = co_await disk.reservations->register_key(key, key, can.persist_through_power_loss);
    if (own) co_return key;
    // A disk without room fails a REGISTER that it takes for a new one. Joining reports that.
    if (own.error().code() != EBADE && own.error().code() != EUSERS) none = std::unexpected(own.error());
  }
  co_return none;
}

Duration StorageChecker::two_heartbeats(const cluster::Slot& slot) const {
  const Duration announced = std::chrono::milliseconds(std::uint64_t{slot.interval_ms} + slot.cycle_ms);
  return std::min(2 * std::max(announced, timing_.heartbeat_interval), timing_.failure_timeout);
}

/// Waits for the next heartbeat of the slot's incarnation, and updates `slot`. Returns false if none comes in time.
Task<Result<bool>> StorageChecker::beats_again(cluster::Slot& slot, Duration patience) {
  for (const Time limit = parts_.executor.now() + patience; parts_.executor.now() < limit;) {
    co_await parts_.executor.sleep_for(timing_.heartbeat_interval);
    CO_TRY(const cluster::FoundSlot now, co_await parts_.area.read_slot(slot.id));
    if (!now.slot) continue;
    if (now.slot->state == cluster::SlotState::free || now.slot->member() != slot.member()) break;
    if (std::exchange(slot, *now.slot).heartbeat != slot.heartbeat) co_return true;
  }
  co_return false;
}

/// This nexus has a key already. It may be left from this host's earlier mount. If it is another node's, registering
/// would evict that node, and would then let its writes through under the new key.
Task<Result<>> StorageChecker::check_nexus(Disk disk, ReservationKey own) {
  if (disk.share != nullptr && disk.share->key_of_others().value_or(ReservationKey()) == own) co_return Result<>{};
  for (cluster::Slot slot : slots_) {
    if (slot.key != own.value) continue;
    int beats = 0;
    for (bool alive = true; alive && beats < kBeatsOfLife; beats += alive ? 1 : 0) {
      const Duration patience = beats == 0 ? two_heartbeats(slot) : timing_.late_after;
      CO_TRY(alive, co_await beats_again(slot, patience));
    }
    if (beats == kBeatsOfLife)
      co_return fail(ENOTSUP,
                     "{}: the disk sees this host and node {} as one initiator, so it cannot fence one without the "
                     "other: give each host its own initiator name, NVMe host ID or virtual port, {}",
                     device_.name(), slot.name, kOtherMethods);
    if (slot.name != parts_.node_name)
      co_return fail(
          ENOTSUP,
          "{0}: this host's path to the disk has the key of node {1}, which is silent: if that was this host, "
          "mount with -o node={1}; otherwise the disk sees both hosts as one initiator, and cannot fence one "
          "without the other",
          device_.name(), slot.name);
  }
  co_return Result<>{};
}

/// A host that sees less of the volume than this one may not know all of its disks.
bool StorageChecker::lacks_key(const cluster::Slot& slot, const RegistrationTables& tables) const {
  const auto lacks = [&slot](const RegisteredKeys& keys) { return !keys.contains(ReservationKey(slot.key)); };
  return slot.disk_bytes >= device_.geometry().size_bytes ? std::ranges::any_of(tables.keys, lacks)
                                                          : std::ranges::all_of(tables.keys, lacks);
}

/// Whether the silent member is up and waits for its disk, while nothing here shows that it could be fenced. On the
/// disk that looks like a restart of the target. But its writes may be waiting for another controller.
Task<Result<bool>> StorageChecker::hangs_unfenced(cluster::Slot slot) {
  CO_TRY(const cluster::FoundSlot now, co_await parts_.area.read_slot(slot.id));
  if (!now.slot || now.slot->member() != slot.member() || now.slot->state != cluster::SlotState::member ||
      slot.name == parts_.node_name)
    co_return false;
  CO_TRY(const RegistrationTables tables, co_await read_tables());
  if (tables.all_reserved() || !lacks_key(slot, tables)) co_return false;
  co_return co_await parts_.clone_detector.ask(parts_.area, slot, slot.id) == cluster::SameDisk::undisclosed;
}

/// The member has no key here. It may be dead and fenced. After a restart of the target it registers again within a
/// fraction of the failure timeout.
Task<Result<>> StorageChecker::check_key_of(cluster::Slot slot) {
  const Time began = parts_.executor.now();
  Time first_beat{};
  for (int beats = 0;;) {
    const bool is_last = beats >= kBeatsOfLife && parts_.executor.now() >= first_beat + timing_.failure_timeout;
    const Duration patience = beats == 0 ? two_heartbeats(slot) : timing_.late_after;
    CO_TRY(const bool alive, co_await beats_again(slot, patience));
    if (!alive) {
      CO_TRY(const bool hangs, co_await hangs_unfenced(slot));
      if (!hangs) co_return Result<>{};
      if (parts_.executor.now() < began + 2 * timing_.failure_timeout) continue;
      co_return fail(
          ENOTSUP,
          "{}: node {} is up and waits for the disk, and this host sees no key of it, so it cannot be proved "
          "fenced: restore that node's path or power its host off, and mount again",
          device_.name(), slot.name);
    }
    if (beats++ == 0) first_beat = parts_.executor.now();
    CO_TRY(const RegistrationTables tables, co_await read_tables());
    if (!lacks_key(slot, tables)) co_return Result<>{};
    if (is_last) co_return std::unexpected(writes_without_key(slot.name).within(device_.name()));
  }
}

Task<void> keep_first_error(Task<Result<>> check, FirstError& errors) {
  const Result<> checked = co_await check;
  errors.check(checked);
}

/// After a power failure all members are silent, so they are watched together.
Task<Result<>> StorageChecker::check_keys(const RegistrationTables& tables) {
  FirstError errors;
  Scope watches(parts_.executor);
  for (const cluster::Slot& slot : slots_)
    if (slot.state == cluster::SlotState::member && lacks_key(slot, tables))
      watches.spawn(keep_first_error(check_key_of(slot), errors));
  co_await watches.join();
  co_return errors.result();
}

Task<Result<>> StorageChecker::run() {
  CO_TRY_VOID(find_disks());
  // A node registers before it writes its slot, so the keys are read second.
  CO_TRY(const std::vector<cluster::FoundSlot> found, co_await parts_.area.read_slots(cluster::kSlots));
  for (const cluster::FoundSlot& one : found)
    if (one.slot && one.slot->state != cluster::SlotState::free && is_life_key(one.slot->key))
      slots_.push_back(*one.slot);
  CO_TRY(const RegistrationTables tables, co_await read_tables());
  CO_TRY_VOID(co_await check_keys(tables));
  Probe probe = Probe::skipped;
  if (check_.write_probe && tables.all_reserved()) {
    CO_TRY(probe, co_await probe_write());
  }
  if (probe == Probe::refused) co_return Result<>{};
  bool registered = false;
  for (std::size_t i = 0; i < disks_.size(); ++i) {
    CO_TRY(const ReservationKey own, co_await key_of_nexus(disks_[i], tables.keys[i]));
    if (own) CO_TRY_VOID(co_await check_nexus(disks_[i], own));
    registered |= static_cast<bool>(own);
  }
  if (probe != Probe::landed || registered) co_return Result<>{};
  // The write may have met a moment without a reservation.
  CO_TRY(const RegistrationTables after, co_await read_tables());
  if (!after.is_same_as(tables)) co_return Result<>{};
  co_return fail(ENOTSUP,
                 "{}: the disk is reserved, and yet it has executed a write of this host, which is not registered; it "
                 "would not stop a fenced node: enable persistent reservations on the storage, {}",
                 device_.name(), kOtherMethods);
}

}  // namespace

WriteSector direct_writer(Device& device) {
  return [&device](std::uint64_t offset, WriteSpan sector) { return device.write(offset, sector, WriteMode::cached); };
}

Error writes_without_key(const std::string& node) {
  return Error(ENOTSUP, fmt::format("node {} writes to the disk, but this host sees no key of it, so it could not be "
                                    "fenced; the storage's controllers may not share their registrations: connect all "
                                    "hosts to one controller, {}",
                                    node, kOtherMethods));
}

Task<Result<>> check_storage(FencingParts parts, StorageCheck check) {
  Device& device = parts.area.device();
  if (device.life_locks() != nullptr || device.reservations() == nullptr ||
      check.header.settings.fence != cluster::FencePolicy::scsi_pr)
    co_return Result<>{};
  StorageChecker checker(std::move(parts), std::move(check));
  co_return co_await checker.run();
}

}  // namespace corral
