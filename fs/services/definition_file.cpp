#include "fs/services/definition_file.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <optional>

#include <sys/stat.h>

#include "base/memory/aligned_buffer.h"
#include "base/ondisk/crc.h"
#include "base/ondisk/endian.h"

namespace corral {

namespace {
constexpr std::uint32_t kCopyMagic = 0x43535256;  // "CSRV"
constexpr std::uint32_t kCopyVersion = 1;
/// The distance of the copies. The space between them is a hole.
constexpr std::uint64_t kCopyBytesMax = std::uint64_t{32} << 20;
/// Copies are padded to a multiple of this, so that most changes also succeed on a full volume.
constexpr std::size_t kCopyStepBytes = 65536;

struct CopyHeader {
  ondisk::be32 magic;
  ondisk::be32 checksum;  ///< of the rest of the header, and the contents
  ondisk::be32 version;
  ondisk::be32 length;
  ondisk::be64 generation;
};
static_assert(sizeof(CopyHeader) == 24);

struct Copy {
  std::uint64_t number = 0;  ///< 0 or 1
  std::uint32_t version = 0;
  std::uint64_t generation = 0;
  std::string contents;
};

std::uint32_t checksum_of_copy(std::span<const std::byte> copy, std::size_t length) {
  constexpr std::size_t kFirst = offsetof(CopyHeader, version);
  return ondisk::crc32c(copy.subspan(kFirst, sizeof(CopyHeader) - kFirst + length));
}

AlignedBuffer encode_copy(const std::string& contents, std::uint64_t generation) {
  AlignedBuffer copy((sizeof(CopyHeader) + contents.size() + kCopyStepBytes - 1) / kCopyStepBytes * kCopyStepBytes);
  CopyHeader header{.magic = kCopyMagic,
                    .checksum = 0U,
                    .version = kCopyVersion,
                    .length = static_cast<std::uint32_t>(contents.size()),
                    .generation = generation};
  std::memcpy(copy.data(), &header, sizeof(header));
  std::ranges::copy(std::as_bytes(std::span(contents)), copy.data() + sizeof(header));
  header.checksum = checksum_of_copy(copy.span(), contents.size());
  std::memcpy(copy.data(), &header, sizeof(header));
  return copy;
}

/// Empty if the copy is damaged.
Task<Result<std::optional<Copy>>> read_copy(Filesystem& filesystem, const LockedInode& file, std::uint64_t number) {
  AlignedBuffer start(sizeof(CopyHeader));
  CO_TRY_VOID(co_await filesystem.data().read(file, number * kCopyBytesMax, start.span()));
  CopyHeader header;
  std::memcpy(&header, start.data(), sizeof(header));
  const std::size_t length = header.length;
  if (header.magic != kCopyMagic || length > kCopyBytesMax - sizeof(header)) co_return std::nullopt;
  AlignedBuffer copy(sizeof(header) + length);
  CO_TRY_VOID(co_await filesystem.data().read(file, number * kCopyBytesMax, copy.span()));
  if (header.checksum != checksum_of_copy(copy.span(), length)) co_return std::nullopt;
  co_return Copy{number, header.version, header.generation,
                 std::string(reinterpret_cast<const char*>(copy.data()) + sizeof(header), length)};
}

/// Empty if both copies are damaged. The glock keeps a writer from changing one copy after the other meanwhile.
Task<Result<std::optional<Copy>>> read_newest_copy(Filesystem& filesystem, InodeRef inode) {
  CO_TRY(const LockedInode file, co_await filesystem.inodes().lock(std::move(inode), GlockMode::shared));
  if (!file.is_regular()) co_return fail_corrupt("the system file {} is not a regular file", kDefinitionFileName);
  CO_TRY(std::optional<Copy> newest, co_await read_copy(filesystem, file, 0));
  CO_TRY(std::optional<Copy> second, co_await read_copy(filesystem, file, 1));
  if (!newest || (second && second->generation > newest->generation)) newest = std::move(second);
  if (newest && newest->version != kCopyVersion)
    co_return fail(EPROTO, "the system file {} has format {}, which needs a newer release of Corral",
                   kDefinitionFileName, newest->version);
  co_return newest;
}

Task<Result<>> write_copy(Filesystem& filesystem, BlockNo file, std::uint64_t number, std::span<const std::byte> copy) {
  FileOperations& files = filesystem.operations().files;
  for (std::size_t done = 0; done < copy.size(); done += kCopyStepBytes) {
    CO_TRY(const std::size_t written,
           co_await files.write(file, number * kCopyBytesMax + done, copy.subspan(done, kCopyStepBytes), {}));
    if (written != kCopyStepBytes) co_return fail(ENOSPC);
  }
  co_return co_await files.fsync(file, false);
}

Result<InodeRef> master_directory(Filesystem& filesystem) {
  const auto& master = filesystem.superblock().master_dir;
  return filesystem.inodes().get(BlockNo(master.addr), master.formal_ino);
}

Task<Result<InodeRef>> find_definition_file(Filesystem& filesystem) {
  CO_TRY(InodeRef master, master_directory(filesystem));
  CO_TRY(const LockedInode locked, co_await filesystem.inodes().lock(std::move(master), GlockMode::shared));
  CO_TRY(const DirectoryEntry entry, co_await filesystem.directories().lookup(locked, kDefinitionFileName));
  co_return filesystem.inodes().get(entry.address, entry.formal_number);
}

Task<Result<InodeRef>> create_unnamed_file(Filesystem& filesystem, InodeRef master) {
  CO_TRY(const GlockHolder changing, co_await filesystem.volume().change());
  CO_TRY(const LockedInode locked, co_await filesystem.inodes().lock(std::move(master), GlockMode::shared));
  co_return co_await filesystem.operations().names.create_system_inode(locked, S_IFREG | 0600, ondisk::kDinodeSystem,
                                                                       0);
}

Task<Result<>> fill_and_link(Filesystem& filesystem, BlockNo file, BlockNo master, std::span<const std::byte> copy) {
  CO_TRY_VOID(co_await write_copy(filesystem, file, 0, copy));
  CO_TRY_VOID(co_await write_copy(filesystem, file, 1, copy));
  CO_TRY_VOID(co_await filesystem.operations().names.link(file, master, kDefinitionFileName));
  filesystem.operations().inodes.forget(file, 1);
  co_return co_await filesystem.operations().files.fsync_directory(master);
}

/// The file gets its name last, so it never exists without contents.
Task<Result<>> create_definition_file(Filesystem& filesystem, std::string contents) {
  CO_TRY(const InodeRef master, master_directory(filesystem));
  CO_TRY(const InodeRef file, co_await create_unnamed_file(filesystem, master));
  AlignedBuffer copy = encode_copy(contents, 1);
  const Result<> created = co_await fill_and_link(filesystem, file->address(), master->address(), copy.span());
  --file->opens;
  filesystem.reclaimer().reclaim_if_unused(file);
  co_return created;
}
}  // namespace

Task<Result<std::string>> read_definition_file(Filesystem& filesystem) {
  CO_TRY(InodeRef file, co_await find_definition_file(filesystem));
  CO_TRY(std::optional<Copy> copy, co_await read_newest_copy(filesystem, std::move(file)));
  if (!copy) co_return fail(EBADMSG, "both copies in the system file {} are damaged", kDefinitionFileName);
  co_return std::move(copy->contents);
}

Task<Result<>> write_definition_file(Filesystem& filesystem, std::string contents) {
  if (contents.size() > kCopyBytesMax - sizeof(CopyHeader)) co_return fail(EFBIG);
  const Result<InodeRef> file = co_await find_definition_file(filesystem);
  if (!file && file.error().code() == ENOENT)
    co_return co_await create_definition_file(filesystem, std::move(contents));
  CO_TRY_VOID(file);
  const InodeHold held(*file);
  CO_TRY(const std::optional<Copy> before, co_await read_newest_copy(filesystem, *file));
  AlignedBuffer copy = encode_copy(contents, before ? before->generation + 1 : 1);
  const std::uint64_t valid = before ? before->number : 0;
  CO_TRY_VOID(co_await write_copy(filesystem, held.address(), 1 - valid, copy.span()));
  // The change has taken effect, even if there is no space for its second copy.
  [[maybe_unused]] const Result<> doubled = co_await write_copy(filesystem, held.address(), valid, copy.span());
  co_return Result<>{};
}

}  // namespace corral
