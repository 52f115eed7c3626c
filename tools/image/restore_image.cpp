#include "tools/image/restore_image.h"

#include <algorithm>

#include "base/memory/aligned_buffer.h"
#include "base/ondisk/geometry.h"
#include "base/ondisk/validate.h"
#include "tools/image/metadata_filter.h"

namespace corral::image {

namespace {

class Restoring {
 public:
  Restoring(Device& device, Header header, const RestoreOptions& options)
      : device_(device),
        header_(header),
        options_(options),
        geometry_(header.block_size),
        buffer_(std::max<std::size_t>(kFrameContentBytes, header.block_size), false),
        superblock_(header.block_size) {}

  Task<Result<>> begin();
  Task<Result<>> write_all(ImageReader& reader, std::optional<Frame> first);

 private:
  Task<Result<>> write(Frame frame);
  Task<Result<>> write_run(BlockNo first, std::span<const std::byte> contents);

  Device& device_;
  const Header header_;
  const RestoreOptions& options_;
  ondisk::Geometry geometry_;
  AlignedBuffer buffer_;
  AlignedBuffer superblock_;
  std::uint64_t written_ = 0;
};

bool is_empty(std::span<const std::byte> bytes) {
  return std::ranges::all_of(bytes, [](std::byte byte) { return byte == std::byte{0}; });
}

Task<Result<>> Restoring::begin() {
  if (options_.empty_device) co_return Result<>{};
  const Result<> erased = co_await device_.write(geometry_.offset_bytes(geometry_.superblock()), superblock_.span(),
                                                 WriteMode::write_through);
  if (erased) co_return erased;
  // A reservation or a write protection refuses a write before it starts. After any other error it may have landed.
  const int code = erased.error().code();
  const bool refused = code == EBADE || code == EROFS || code == EACCES || code == EPERM;
  co_return std::unexpected(erased.error().within(
      refused ? "nothing was written" : "the superblock may be erased, but nothing else was written"));
}

Task<Result<>> Restoring::write_run(BlockNo first, std::span<const std::byte> contents) {
  written_ += contents.size();
  if (options_.progress) options_.progress("restoring", written_ >> geometry_.block_shift(), 0);
  if (options_.empty_device && is_empty(contents)) co_return Result<>{};
  const std::span<std::byte> aligned = buffer_.span().first(contents.size());
  std::ranges::copy(contents, aligned.begin());
  for (std::size_t at = 0; at < aligned.size(); at += geometry_.block_size()) {
    const std::span<std::byte> block = aligned.subspan(at, geometry_.block_size());
    const BlockNo number = first + (at >> geometry_.block_shift());
    if (!header_.seals_kept && renew_filtered_seal(block, number, {header_.contents_kept, header_.blanked}) &&
        options_.on_resealed)
      options_.on_resealed();
    replace_secret(block, options_.secret);
  }
  co_return co_await device_.write(geometry_.offset_bytes(first), aligned, WriteMode::cached);
}

Task<Result<>> Restoring::write(Frame frame) {
  const std::size_t bytes = geometry_.block_size();
  const std::span<const std::byte> contents(frame.contents);
  for (std::size_t i = 0; i < frame.numbers.size();) {
    if (frame.numbers[i] == geometry_.superblock()) {
      std::ranges::copy(contents.subspan(i * bytes, bytes), superblock_.span().begin());
      ++i;
      continue;
    }
    std::size_t end = i + 1;
    while (end < frame.numbers.size() && frame.numbers[end] == frame.numbers[end - 1] + 1 &&
           frame.numbers[end] != geometry_.superblock() &&
           is_empty(contents.subspan(end * bytes, bytes)) == is_empty(contents.subspan(i * bytes, bytes)))
      ++end;
    CO_TRY_VOID(co_await write_run(frame.numbers[i], contents.subspan(i * bytes, (end - i) * bytes)));
    i = end;
  }
  co_return Result<>{};
}

Task<Result<>> Restoring::write_all(ImageReader& reader, std::optional<Frame> first) {
  if (first) CO_TRY_VOID(co_await write(*std::move(first)));
  for (;;) {
    CO_TRY(std::optional<Frame> frame, reader.next());
    if (!frame) break;
    CO_TRY_VOID(co_await write(*std::move(frame)));
  }
  CO_TRY_VOID(co_await device_.flush());
  CO_TRY_VOID(co_await device_.write(geometry_.offset_bytes(geometry_.superblock()), superblock_.span(),
                                     WriteMode::write_through));
  co_return Result<>{};
}

std::optional<VolumeUuid> uuid_in(std::span<const std::byte> superblock) {
  if (!ondisk::has_meta_type(superblock, ondisk::MetaType::superblock)) return std::nullopt;
  return ondisk::view<ondisk::Superblock>(superblock).uuid;
}

/// save_metadata() writes the superblock into the first frame.
std::optional<VolumeUuid> volume_in(const Frame& first, std::uint32_t block_size) {
  const auto found = std::ranges::find(first.numbers, ondisk::Geometry(block_size).superblock());
  if (found == first.numbers.end()) return std::nullopt;
  const auto index = static_cast<std::size_t>(found - first.numbers.begin());
  return uuid_in(std::span(first.contents).subspan(index * block_size, block_size));
}

/// What a restore over the image's own volume would destroy, with the way to restore anyway. Empty if nothing.
std::string_view loss_on_own_volume(const Header& header, const RestoreOptions& options) {
  if (options.empty_device) return "the data of all its files; restore to another name, or remove that file first";
  if (!header.contents_kept)
    return "its small files, because the image was saved without --contents; restore to a new file, or erase the "
           "superblock first";
  if (header.blanked)
    return "its symlinks and xattrs, because the image was saved with --blank; restore to a new file, or erase the "
           "superblock first";
  return {};
}

}  // namespace

Task<std::optional<VolumeUuid>> volume_on(Device& device) {
  AlignedBuffer superblock(std::max<std::size_t>(device.geometry().sector_bytes, 4096));
  const Result<> read = co_await device.read(ondisk::kSuperblockOffsetBytes, superblock.span());
  co_return read ? uuid_in(superblock.span()) : std::nullopt;
}

Result<Header> verify_image(ImageReader& reader) {
  TRY(const Header header, reader.begin());
  for (;;) {
    TRY(const std::optional<Frame> frame, reader.next());
    if (!frame) return header;
  }
}

Task<Result<>> restore_metadata(Device& device, ImageReader& reader, Header header, RestoreOptions options) {
  const DeviceGeometry& figures = device.geometry();
  if (figures.size_bytes < header.device_bytes)
    co_return fail(EINVAL, "{}: {} bytes are too small for the image of a volume on {} bytes", device.name(),
                   figures.size_bytes, header.device_bytes);
  if (header.block_size % figures.sector_bytes != 0)
    co_return fail(EINVAL, "{}: blocks of {} bytes cannot be written on a device with sectors of {} bytes",
                   device.name(), header.block_size, figures.sector_bytes);
  std::optional<Frame> first;
  if (const std::string_view loss = loss_on_own_volume(header, options); options.overwritten && !loss.empty()) {
    Result<std::optional<Frame>> next = reader.next();
    if (!next) co_return std::unexpected(next.error().within("nothing was written"));
    first = *std::move(next);
    if (!first) co_return fail(EINVAL, "nothing was written: the image has no blocks");
    if (volume_in(*first, header.block_size) == options.overwritten)
      co_return fail(EEXIST,
                     "nothing was written: the target holds the volume that the image was saved from, and the restore "
                     "would destroy {}",
                     loss);
  }
  Restoring restoring(device, header, options);
  CO_TRY_VOID(co_await restoring.begin());
  const Result<> done = co_await restoring.write_all(reader, std::move(first));
  if (done || options.empty_device) co_return done;
  co_return std::unexpected(
      done.error().within(device.name() + " now holds no valid volume, only a part of the image"));
}

}  // namespace corral::image
