#include "dlm/cluster/area/area.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/disk/bad_sectors.h"

namespace corral::cluster {

namespace {

/// Of an AlignedBuffer, const or not.
auto record_of(auto& records, std::uint64_t index) {
  return records.span().subspan(index * kRecordBytes, kRecordBytes);
}

/// With more unreadable records than this, the disk has failed.
constexpr std::size_t kMostUnreadableRecords = 16;

/// Of two copies, the usable one with the higher generation; the first one's error where there
/// is none. A copy of a newer version is an error whatever the other one is: it may be the one in force.
template <class T>
Result<T> newest(Result<T> first, Result<T> second) {
  if (!second) return second.error().code() == EPROTONOSUPPORT ? second : first;
  if (!first) return first.error().code() == EPROTONOSUPPORT ? first : second;
  return first->generation >= second->generation ? first : second;
}

/// Generation n stands in copy n % 2, so the next one never overwrites the one in force.
std::uint64_t copy_of(std::uint64_t generation) {
  return generation % 2;
}

}  // namespace

std::uint64_t area_offset_in(std::uint64_t file_offset_bytes) {
  return (file_offset_bytes + kRecordBytes - 1) / kRecordBytes * kRecordBytes;
}

ClusterArea::ClusterArea(Device& device, std::uint64_t offset_bytes) : device_(&device), offset_bytes_(offset_bytes) {
  CHECK_INVARIANT(offset_bytes % kRecordBytes == 0);
}

Task<Result<ClusterArea>> ClusterArea::find(const VolumeReader& volume) {
  Result<OfflineInode> inode = co_await volume.system_file(std::string(kAreaFileName));
  if (!inode && inode.error().code() == ENOENT)
    co_return fail(ENOENT, "{}: the volume has no cluster area: corral adopt adds one", volume.device().name());
  if (!inode) co_return std::unexpected(std::move(inode).error());
  const ondisk::Geometry& geometry = volume.geometry();
  const std::uint64_t bytes = area_file_bytes(geometry.block_size());
  if (inode->size_bytes() < bytes || inode->dinode().height == 0)
    co_return fail_corrupt("inode {}: cluster area of {} bytes, expected {}", inode->number().value,
                           inode->size_bytes(), bytes);
  const std::uint64_t blocks = geometry.blocks_for(bytes);
  CO_TRY(std::vector<FileExtent> extents, co_await volume.map(*inode, FileBlock(blocks)));
  if (extents.size() != 1 || extents[0].first != FileBlock(0) || extents[0].length < blocks)
    co_return fail_corrupt("inode {}: cluster area is not contiguous", inode->number().value);
  co_return ClusterArea(volume.device(), area_offset_in(geometry.offset_bytes(extents[0].start)));
}

/// Consecutive records. The indexes count from the first of them.
struct ClusterArea::Records {
  AlignedBuffer bytes;
  std::bitset<kSlots> bad_sector{};
  std::bitset<kSlots> invalid{};  ///< among those that were decoded

  template <class T>
  Result<T> judge(std::uint64_t at, Result<T> decoded, std::string_view what, std::uint64_t number) {
    invalid[at] = !decoded && decoded.error().code() != EPROTONOSUPPORT;
    if (invalid[at] && bad_sector[at]) return fail_corrupt("cluster area: {} {} has a bad sector", what, number);
    return decoded;
  }
  template <class T>
  std::array<Result<T>, 2> copies_at(std::uint64_t at, Result<T> (*decode)(std::span<const std::byte>),
                                     std::string_view what) {
    return {judge(at, decode(record_of(bytes, at)), what, 0), judge(at + 1, decode(record_of(bytes, at + 1)), what, 1)};
  }
  /// After one write by an older release, the other copy still has the mount options.
  Result<Header> header(std::uint64_t at) {
    const auto copies = copies_at(at, decode_header, "header copy");
    Result<Header> found = newest(copies[0], copies[1]);
    for (const Result<Header>& copy : copies)
      if (found && found->by_older_release && copy && !copy->by_older_release && copy->cluster == found->cluster)
        found->settings.mount_options = copy->settings.mount_options;
    return found;
  }
  Result<ViewRecord> view(std::uint64_t at) {
    const auto copies = copies_at(at, decode_view, "view copy");
    return newest(copies[0], copies[1]);
  }
  FoundSlot slot(std::uint64_t at, NodeId id) {
    Result<Slot> found = judge(at, decode_slot(record_of(bytes, at), id), "slot", id.value);
    if (found) return {.slot = *std::move(found), .problem = {}, .bad_sector = bad_sector[at]};
    return {.slot = {}, .problem = found.error().describe(), .newer = !invalid[at], .bad_sector = bad_sector[at]};
  }
};

/// Returns false if the record has a bad sector. It then reads as zeros from that sector on, and its checksum tells
/// whether anything was lost.
Task<Result<bool>> ClusterArea::salvage_record(std::uint64_t index, ReadSpan record) const {
  const std::uint64_t offset = offset_bytes_ + index * kRecordBytes;
  if (const Result<> whole = co_await device_->read(offset, record); whole) co_return true;
  std::ranges::fill(record, std::byte{0});
  const std::size_t sector_bytes = device_->geometry().sector_bytes;
  for (std::size_t at = 0; at < record.size(); at += sector_bytes) {
    CO_TRY(const bool readable, co_await read_sector(*device_, offset + at, record.subspan(at, sector_bytes)));
    if (!readable) co_return false;
  }
  co_return true;
}

Task<Result<ClusterArea::Records>> ClusterArea::read_records(std::uint64_t first, std::uint64_t count) const {
  Records records{.bytes = AlignedBuffer(count * kRecordBytes, false)};
  const Result<> whole = co_await device_->read(offset_bytes_ + first * kRecordBytes, records.bytes.span());
  if (whole) co_return records;
  if (!may_be_bad_sector(whole.error())) co_return std::unexpected(whole.error());
  for (std::uint64_t i = 0; i < count; ++i) {
    CO_TRY(const bool readable, co_await salvage_record(first + i, record_of(records.bytes, i)));
    records.bad_sector[i] = !readable;
    if (records.bad_sector.count() > kMostUnreadableRecords) co_return std::unexpected(whole.error());
  }
  co_return records;
}

template <class T>
Task<Result<>> ClusterArea::write_record(std::uint64_t index, void (*encode)(const T&, std::span<std::byte>),
                                         T contents) const {
  AlignedBuffer record(kRecordBytes);
  encode(contents, record.span());
  co_return co_await device_->write(offset_bytes_ + index * kRecordBytes, record.span(), WriteMode::write_through);
}

Task<Result<Header>> ClusterArea::read_header() const {
  CO_TRY(Records copies, co_await read_records(kHeaderRecord, 2));
  co_return copies.header(0);
}

Task<Result<Header>> ClusterArea::write_header(Header header) const {
  ++header.generation;
  header.by_older_release = false;
  CO_TRY_VOID(co_await write_record(kHeaderRecord + copy_of(header.generation), encode_header, header));
  CO_TRY(Header found, co_await read_header());
  if (found != header)
    co_return fail(EBUSY, "{}: another node changed the cluster's settings at the same time: try again",
                   device_->name());
  co_return found;
}

Task<Result<ViewRecord>> ClusterArea::read_view() const {
  CO_TRY(Records copies, co_await read_records(kViewRecord, 2));
  co_return copies.view(0);
}

Task<Result<ClusterArea::HeaderAndView>> ClusterArea::read_header_and_view() const {
  static_assert(kViewRecord == kHeaderRecord + 2);
  CO_TRY(Records copies, co_await read_records(kHeaderRecord, 4));
  HeaderAndView read{copies.header(kHeaderRecord), copies.view(kViewRecord)};
  read.invalid = copies.invalid.to_ullong();
  read.bad_sector = copies.bad_sector.to_ullong();
  co_return read;
}

Task<Result<ViewRecord>> ClusterArea::write_view(ViewRecord view) const {
  ++view.generation;
  CO_TRY_VOID(co_await write_record(kViewRecord + copy_of(view.generation), encode_view, view));
  CO_TRY(ViewRecord found, co_await read_view());
  if (found != view)
    co_return fail(EBUSY, "{}: another node recorded view {} in place of {}", device_->name(), found.view.number.value,
                   view.view.number.value);
  co_return found;
}

Task<Result<std::vector<FoundSlot>>> ClusterArea::read_slots(std::uint32_t count) const {
  CHECK_INVARIANT(count <= kSlots);
  CO_TRY(Records records, co_await read_records(kFirstSlotRecord, count));
  std::vector<FoundSlot> slots;
  slots.reserve(count);
  for (std::uint32_t i = 0; i < count; ++i) {
    slots.push_back(records.slot(i, NodeId(i)));
  }
  co_return slots;
}

Task<Result<FoundSlot>> ClusterArea::read_slot(NodeId id) const {
  CHECK_INVARIANT(id.value < kSlots);
  CO_TRY(Records record, co_await read_records(kFirstSlotRecord + id.value, 1));
  co_return record.slot(0, id);
}

Task<Result<>> ClusterArea::write_slot(Slot slot) const {
  co_return co_await write_record(kFirstSlotRecord + slot.id.value, encode_slot, slot);
}

Task<Result<>> ClusterArea::restore_header(Header header, std::uint64_t copy) const {
  CHECK_INVARIANT(copy < 2);
  // A new area has the generations 0 and 1.
  if (copy_of(header.generation) != copy) header.generation = header.generation == 0 ? 1 : header.generation - 1;
  co_return co_await write_record(kHeaderRecord + copy, encode_header, header);
}

Task<Result<>> ClusterArea::clear_slot_padding(NodeId id) const {
  const std::uint64_t used = device_->geometry().sector_bytes;
  CHECK_INVARIANT(id.value < kSlots && used >= kSlotRecordBytes && used < kRecordBytes);
  const AlignedBuffer zeros(kRecordBytes - used);
  co_return co_await device_->write(offset_bytes_ + (kFirstSlotRecord + id.value) * kRecordBytes + used, zeros.span(),
                                    WriteMode::write_through);
}

AlignedBuffer ClusterArea::new_contents(const Header& header) {
  AlignedBuffer area(kAreaBytes);
  for (std::uint64_t copy : {0, 1}) {
    Header one = header;
    one.generation = copy;
    encode_header(one, record_of(area, kHeaderRecord + copy));
    encode_view({.generation = copy, .cluster = header.cluster}, record_of(area, kViewRecord + copy));
  }
  for (std::uint32_t slot = 0; slot < kSlots; ++slot)
    encode_slot({.id = NodeId(slot), .cluster = header.cluster}, record_of(area, kFirstSlotRecord + slot));
  return area;
}

}  // namespace corral::cluster
