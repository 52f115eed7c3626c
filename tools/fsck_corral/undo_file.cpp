#include "tools/fsck_corral/undo_file.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <filesystem>

#include <fcntl.h>
#include <sys/stat.h>

#include "base/check.h"
#include "base/fnv.h"
#include "base/ondisk/crc.h"
#include "base/ondisk/layout.h"
#include "base/quoted.h"

namespace corral::undo {

using ondisk::be32;
using ondisk::be64;
using ondisk::view;

namespace {

constexpr std::uint64_t kFileMagic = 0x434F'5252'554E'444F;  // "CORRUNDO"
constexpr std::uint32_t kFileVersion = 1;
/// The header has a page to itself, so that a torn rewrite of it cannot reach a record.
constexpr std::uint64_t kHeaderAreaBytes = 4096;

struct FileHeader {
  be64 magic;
  be32 version;
  be32 crc;  ///< of `end`
  be64 end;
};

struct RecordHeader {
  be32 crc;  ///< of the rest of the record
  be32 type;
  be64 offset_bytes;
  be32 size_bytes;
  be32 follows_flush;
};

std::uint32_t crc_of(const FileHeader& header) {
  return ondisk::crc32c(std::as_bytes(std::span(&header.end, 1)));
}

std::uint32_t crc_of_record(std::span<const std::byte> bytes) {
  return ondisk::crc32c(bytes.subspan(sizeof(be32)));
}

/// Not a CRC, because log headers and slots contain their own CRC, which could cancel a difference.
Hash hash_bytes(std::span<const std::byte> bytes) {
  return fnv1a({reinterpret_cast<const char*>(bytes.data()), bytes.size()});
}

}  // namespace

std::vector<Hash> hash_units(std::span<const std::byte> bytes) {
  CHECK_INVARIANT(bytes.size() % kUnitBytes == 0);
  std::vector<Hash> hashes;
  for (std::size_t at = 0; at < bytes.size(); at += kUnitBytes)
    hashes.push_back(hash_bytes(bytes.subspan(at, kUnitBytes)));
  return hashes;
}

Hash combine(std::span<const Hash> hashes) {
  std::vector<be64> portable(hashes.size());
  std::ranges::copy(hashes, portable.begin());
  return hash_bytes(std::as_bytes(std::span(portable)));
}

std::uint64_t UndoFile::begin() {
  return kHeaderAreaBytes;
}

std::unexpected<Error> UndoFile::system_failure() const {
  const int code = errno;
  return fail(code, "the undo file {}: {}", escaped(path_), std::strerror(code));
}

Result<UndoFile> UndoFile::create(const std::string& path) {
  UndoFile undo(path, FileDescriptor(::open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600)));
  if (!undo.file_ && errno == EEXIST)
    return fail(EEXIST, "the undo file {} exists already: each repair needs a new file", escaped(path));
  if (!undo.file_) return undo.system_failure();
  Result<> done = undo.write_at(0, std::vector<std::byte>(kHeaderAreaBytes));
  if (done) done = undo.commit();
  if (done) {
    const std::string parent = std::filesystem::path(path).parent_path() / ".";
    const FileDescriptor directory(::open(parent.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
    // EINVAL: the filesystem has no fsync for directories.
    if (!directory || (fsync(directory.get()) != 0 && errno != EINVAL)) done = undo.system_failure();
  }
  if (done) return undo;
  unlink(path.c_str());
  return std::unexpected(done.error());
}

Result<UndoFile> UndoFile::open(const std::string& path) {
  UndoFile undo(path, FileDescriptor(::open(path.c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC)));
  struct stat status{};
  if (!undo.file_ || fstat(undo.file_.get(), &status) != 0) return undo.system_failure();
  const auto size = static_cast<std::uint64_t>(status.st_size);
  FileHeader header{};
  if (S_ISREG(status.st_mode) && size >= sizeof(header))
    TRY_VOID(undo.read_at(0, std::as_writable_bytes(std::span(&header, 1))));
  if (header.magic != kFileMagic) return fail(EINVAL, "{} is not an undo file of fsck.corral", escaped(path));
  if (header.version != kFileVersion)
    return fail(EPROTONOSUPPORT, "the undo file {} has format {}: use the release that wrote it", escaped(path),
                header.version.value());
  undo.end_ = header.end;
  if (header.crc != crc_of(header) || undo.end_ < begin())
    return fail_corrupt("the undo file {} is damaged at byte 0", escaped(path));
  if (size < undo.end_)
    return fail_corrupt("the undo file {} is truncated: it has {} of {} bytes", escaped(path), size, undo.end_);
  return undo;
}

Result<> UndoFile::write_at(std::uint64_t position, std::span<const std::byte> bytes) {
  for (std::size_t done = 0; done < bytes.size();) {
    const ssize_t count =
        pwrite(file_.get(), bytes.data() + done, bytes.size() - done, static_cast<off_t>(position + done));
    if (count < 0 && errno != EINTR) return system_failure();
    if (count > 0) done += static_cast<std::size_t>(count);
  }
  return {};
}

Result<> UndoFile::read_at(std::uint64_t position, std::span<std::byte> bytes) const {
  for (std::size_t done = 0; done < bytes.size();) {
    const ssize_t count =
        pread(file_.get(), bytes.data() + done, bytes.size() - done, static_cast<off_t>(position + done));
    if (count < 0 && errno != EINTR) return system_failure();
    if (count == 0) return fail_corrupt("the undo file {} is damaged at byte {}", escaped(path_), position);
    if (count > 0) done += static_cast<std::size_t>(count);
  }
  return {};
}

Result<> UndoFile::append(const Record& record) {
  CHECK_INVARIANT(record.size_bytes > 0 && record.size_bytes <= kMostExtentBytes);
  CHECK_INVARIANT(record.before.size() == (record.is_write() ? record.size_bytes : 0));
  std::vector<std::byte> bytes(sizeof(RecordHeader) + record.hashes.size() * sizeof(be64));
  for (std::size_t i = 0; i < record.hashes.size(); ++i)
    view<be64>(std::span(bytes), sizeof(RecordHeader) + i * sizeof(be64)) = record.hashes[i];
  bytes.insert(bytes.end(), record.before.begin(), record.before.end());
  auto& header = view<RecordHeader>(std::span(bytes));
  header.type = std::to_underlying(record.type);
  header.offset_bytes = record.offset_bytes;
  header.size_bytes = record.size_bytes;
  header.follows_flush = record.follows_flush ? 1 : 0;
  header.crc = crc_of_record(bytes);
  TRY_VOID(write_at(end_, bytes));
  end_ += bytes.size();
  return {};
}

/// The header says where the records end, so a reader can tell a crash during append() from a truncated copy.
Result<> UndoFile::commit() {
  FileHeader header{};
  header.magic = kFileMagic;
  header.version = kFileVersion;
  header.end = end_;
  header.crc = crc_of(header);
  if (fdatasync(file_.get()) != 0) return system_failure();
  TRY_VOID(write_at(0, std::as_bytes(std::span(&header, 1))));
  if (fdatasync(file_.get()) != 0) return system_failure();
  return {};
}

Result<Record> UndoFile::read(std::uint64_t& position) const {
  const auto damaged = [&] { return fail_corrupt("the undo file {} is damaged at byte {}", escaped(path_), position); };
  RecordHeader header{};
  TRY_VOID(read_at(position, std::as_writable_bytes(std::span(&header, 1))));
  if (header.type < std::to_underlying(RecordType::superblock) ||
      header.type > std::to_underlying(RecordType::write_over_bad_sectors) || header.size_bytes == 0 ||
      header.size_bytes > kMostExtentBytes || (header.offset_bytes | header.size_bytes) % kUnitBytes != 0)
    return damaged();
  Record record{.type = static_cast<RecordType>(header.type.value()),
                .offset_bytes = header.offset_bytes,
                .size_bytes = header.size_bytes,
                .follows_flush = header.follows_flush != 0};
  record.hashes.resize(record.is_write() ? record.size_bytes / kUnitBytes : 1);
  const std::size_t contents_at = sizeof(header) + record.hashes.size() * sizeof(be64);
  std::vector<std::byte> bytes(contents_at + (record.is_write() ? record.size_bytes : 0));
  if (position + bytes.size() > end_) return damaged();
  TRY_VOID(read_at(position, bytes));
  if (header.crc != crc_of_record(bytes)) return damaged();
  for (std::size_t i = 0; i < record.hashes.size(); ++i)
    record.hashes[i] = view<be64>(std::span(bytes), sizeof(header) + i * sizeof(be64));
  record.before.assign(bytes.begin() + static_cast<std::ptrdiff_t>(contents_at), bytes.end());
  position += bytes.size();
  return record;
}

}  // namespace corral::undo
