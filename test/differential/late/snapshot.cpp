#include "test/differential/late/snapshot.h"

#include <filesystem>

#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "test/differential/late/caller.h"

namespace differential::late {
namespace {

std::vector<ByteRun> read_contents(const std::string& path, int open_flags) {
  constexpr size_t kChunk = 256 << 10;
  static const AlignedBytes bytes(kChunk);
  const int fd = open(path.c_str(), O_RDONLY | O_NOATIME | open_flags);
  require(fd >= 0, "open", path);
  std::vector<ByteRun> runs;
  ssize_t count = kChunk;
  for (off_t offset = 0; count == kChunk; offset += count) {
    count = pread(fd, bytes.data(), kChunk, offset);
    if (count > 0) append_runs(runs, offset, {bytes.data(), static_cast<size_t>(count)});
  }
  const bool closed = close(fd) == 0;
  require(count >= 0 && closed, "read", path);
  return runs;
}

std::string describe_xattrs(const std::string& path) {
  std::string text;
  for (const char* name : {kUserAttribute, kCapabilityAttribute}) {
    std::array<uint8_t, 32> value = {};
    const ssize_t size = lgetxattr(path.c_str(), name, value.data(), value.size());
    require(size >= 0 || errno == ENODATA, "getxattr", path);
    if (size >= 0) text += fmt::format(", {}={:x}", name, fmt::join(std::span(value).first(size), "."));
  }
  return text;
}

void inspect(const std::string& path, int open_flags, NameState& state) {
  struct stat status = {};
  if (lstat(path.c_str(), &status) != 0) {
    require(errno == ENOENT, "lstat", path);
    state.attributes += "ENOENT";
    return;
  }
  state.attributes += fmt::format("mode {:o}, owner {}:{}, {} links{}", status.st_mode, status.st_uid, status.st_gid,
                                  status.st_nlink, describe_xattrs(path));
  if (S_ISLNK(status.st_mode)) state.attributes += ", to " + std::filesystem::read_symlink(path).string();
  if (!S_ISREG(status.st_mode)) return;
  state.attributes += fmt::format(", size {}", status.st_size);
  state.atime = status.st_atime;
  state.mtime = status.st_mtime;
  state.contents = read_contents(path, open_flags);
}

uint64_t size_of(std::span<const ByteRun> contents) {
  return contents.empty() ? 0 : contents.back().end;
}

/// The time of a change differs between two filesystems. A time that utimens has set last does not.
bool keeps_time(int64_t found, int64_t ext4) {
  return ext4 > kLatestSetTime || found == ext4;
}

}  // namespace

void require(bool succeeded, std::string_view call, std::string_view path) {
  const int code = errno;
  if (!succeeded) throw std::system_error(code, std::generic_category(), fmt::format("{} {}", call, path));
}

TreeState take_snapshot(const std::string& directory, int open_flags) {
  TreeState tree;
  // READDIRPLUS would repair a wrong dentry, so the lookups come first.
  for (const char* name : std::span(kPaths).first(kChangingPaths)) {
    inspect(fmt::format("{}/{}", directory, name), open_flags, tree[name]);
  }
  for (const char* prefix : {"", "sub/"}) {
    for (const auto& entry : std::filesystem::directory_iterator(fmt::format("{}/{}", directory, prefix))) {
      tree[prefix + entry.path().filename().string()].attributes += ", listed";
    }
  }
  return tree;
}

std::optional<Discrepancy> compare(const TreeState& found, const TreeState& ext4) {
  for (const auto& [name, state] : found) {
    if (!ext4.contains(name)) return Discrepancy{fmt::format("{} is listed, but not on ext4", name)};
    const std::vector<ByteRun>& expected = ext4.at(name).contents;
    if (const auto offset = first_difference(state.contents, expected, 0)) {
      return Discrepancy{fmt::format("{} differs at {}\n      found: {}\n      ext4:  {}", name, *offset,
                                     describe_runs(state.contents, *offset), describe_runs(expected, *offset)),
                         offset, excess_of(size_of(expected), size_of(state.contents))};
    }
  }
  for (const auto& [name, expected] : ext4) {
    if (!found.contains(name)) return Discrepancy{fmt::format("{} is listed only on ext4", name)};
    const NameState& state = found.at(name);
    if (state.attributes != expected.attributes) {
      return Discrepancy{fmt::format("{} has other attributes\n      found: {}\n      ext4:  {}", name,
                                     state.attributes, expected.attributes)};
    }
    if (!keeps_time(state.atime, expected.atime) || !keeps_time(state.mtime, expected.mtime)) {
      return Discrepancy{fmt::format("{} has atime {} and mtime {}, but {} and {} on ext4", name, state.atime,
                                     state.mtime, expected.atime, expected.mtime)};
    }
  }
  return std::nullopt;
}

}  // namespace differential::late
