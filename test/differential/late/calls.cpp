#include "test/differential/late/calls.h"

#include <cstring>

#include <fcntl.h>
#include <fmt/format.h>

namespace differential::late {
namespace {

std::string describe_open_flags(int flags) {
  constexpr std::pair<int, std::string_view> kNames[] = {{O_CREAT, "CREAT"},   {O_EXCL, "EXCL"},
                                                         {O_TRUNC, "TRUNC"},   {O_APPEND, "APPEND"},
                                                         {O_DIRECT, "DIRECT"}, {O_DSYNC, "DSYNC"}};
  std::string text = std::array{"RDONLY", "WRONLY", "RDWR"}.at(flags & O_ACCMODE);
  for (const auto& [flag, name] : kNames) {
    if ((flags & flag) != 0) text += fmt::format("|{}", name);
  }
  return text;
}

std::string describe_arguments(const Request& request) {
  const char* path = kPaths.at(request.path);
  std::string range = fmt::format("{}+{}", request.offset, request.length);
  switch (request.action) {
    case Action::open:
      return fmt::format("{}, {}, {:o}", path, describe_open_flags(request.flags), request.mode);
    case Action::write:
    case Action::read:
      return fmt::format("{}, {}", range, describe_open_flags(request.flags));
    case Action::aio:
    case Action::uring:
      return fmt::format("{} x {}, {}{}", range, request.parts, describe_open_flags(request.flags),
                         request.abandons ? ", then exit" : "");
    case Action::copy:
      return fmt::format("{} from {}", range, request.source_offset);
    case Action::store:
    case Action::readahead:
      return range;
    case Action::allocate:
    case Action::punch:
    case Action::zero_range:
      return fmt::format("{}, mode {:#x}", range, request.flags);
    case Action::ftruncate:
      return fmt::format("{}", request.offset);
    case Action::truncate:
      return fmt::format("{}, {}", path, request.offset);
    case Action::rename:
    case Action::link:
    case Action::symlink:
      return fmt::format("{}, {}, flags {}", path, kPaths.at(request.new_path), request.flags);
    case Action::chmod:
      return fmt::format("{}, {:o}", path, request.mode);
    case Action::lock:
      return fmt::format("{}, {}, {}", std::array{"flock", "fcntl", "OFD"}.at(static_cast<size_t>(request.lock_type)),
                         request.exclusive ? "exclusive" : "shared", request.waits ? "wait" : "try");
    case Action::open_source:
    case Action::unlink:
    case Action::mkdir:
    case Action::rmdir:
    case Action::utimens:
    case Action::xattr:
    case Action::capability:
    case Action::stat:
      return path;
    default:
      return "";
  }
}

bool changes_metadata(const Request& request) {
  if (request.action == Action::open) return (request.flags & O_CREAT) != 0;
  return request.action >= Action::unlink && request.action <= Action::capability;
}

}  // namespace

bool is_asynchronous(Action action) {
  return action == Action::aio || action == Action::uring;
}

bool has_range(Action action) {
  return action >= Action::write && action <= Action::zero_range;
}

bool changes_contents(const Request& request) {
  if (request.action == Action::open) return (request.flags & O_TRUNC) != 0;
  return request.action >= Action::write && request.action <= Action::truncate;
}

bool is_in_doubt(const Record& record) {
  if (!record.returned) return changes_contents(record.request) || changes_metadata(record.request);
  return record.signal != 0 && record.response.result == -EINTR && changes_contents(record.request);
}

void append_runs(std::vector<ByteRun>& runs, uint64_t offset, std::span<const uint8_t> bytes) {
  for (size_t done = 0; done < bytes.size();) {
    const uint8_t byte = bytes[done];
    // Comparing a sector with itself, shifted by one byte, is much faster than a loop over its bytes.
    while (done + kSector < bytes.size() && std::memcmp(&bytes[done], &bytes[done + 1], kSector) == 0) {
      done += kSector;
    }
    while (done < bytes.size() && bytes[done] == byte) {
      ++done;
    }
    if (runs.empty() || runs.back().byte != byte) runs.push_back({0, byte});
    runs.back().end = offset + done;
  }
}

std::optional<uint64_t> first_difference(std::span<const ByteRun> one, std::span<const ByteRun> other,
                                         uint64_t offset) {
  const auto [left, right] = std::ranges::mismatch(one, other);
  if (left == one.end() && right == other.end()) return std::nullopt;
  if (left != one.end() && right != other.end() && left->byte == right->byte) return std::min(left->end, right->end);
  return left == one.begin() ? offset : std::prev(left)->end;
}

std::string describe_runs(std::span<const ByteRun> runs, uint64_t near) {
  if (runs.empty()) return "no bytes";
  const size_t at = std::ranges::lower_bound(runs, near, {}, &ByteRun::end) - runs.begin();
  const size_t first = at - std::min<size_t>(at, 1), end = std::min(runs.size(), first + 5);
  std::string text = first == 0 ? "" : fmt::format("... from {}: ", runs[first - 1].end);
  for (const ByteRun& run : runs.subspan(first, end - first)) {
    const std::string origin = run.byte == 0                      ? "zeros"
                               : run.byte == source_byte(kDense)  ? "dense"
                               : run.byte == source_byte(kSparse) ? "sparse"
                                                                  : fmt::format("#{}", run.byte);
    text += fmt::format("{} to {}, ", origin, run.end);
  }
  return text + (end < runs.size() ? fmt::format("... end at {}", runs.back().end) : "end");
}

std::string describe_outcome(int64_t result) {
  return result < 0 ? strerrorname_np(static_cast<int>(-result)) : std::to_string(result);
}

std::string describe(const Record& record) {
  const Request& request = record.request;
  std::string text = fmt::format("{:8.3f} #{:<3} job {} node {} user {}  {}({})", record.began, request.number,
                                 request.job, request.node, request.user,
                                 kActionNames.at(static_cast<size_t>(request.action)), describe_arguments(request));
  if (record.signal != 0) text += fmt::format(" SIG{}", sigabbrev_np(record.signal));
  if (record.returned) text += fmt::format(" = {}", describe_outcome(record.response.result));
  if (record.response.eof != 0) text += fmt::format(", EOF {}", record.response.eof);
  if (record.response.inode != 0) text += fmt::format(", inode {}", record.response.inode);
  if (record.ended == 0) return text + " ...";
  if (!record.returned) text += " exited";
  if (record.ended - record.began >= 0.01) text += fmt::format(" after {:.3f} s", record.ended - record.began);
  return text;
}

}  // namespace differential::late
