#include "test/differential/contents.h"

#include <algorithm>
#include <cstring>
#include <ranges>

#include <fmt/format.h>

#include "test/differential/choices.h"

namespace differential {
namespace {

uint64_t round_up(uint64_t value, uint64_t unit) {
  return (value + unit - 1) / unit * unit;
}

/// The bytes that the contents have of the range from `first` to `end`.
std::span<uint8_t> overlap(Contents& contents, uint64_t first, uint64_t end) {
  const uint64_t limit = contents.start + contents.bytes.size();
  first = std::clamp(first, contents.start, limit);
  end = std::clamp(end, first, limit);
  return std::span(contents.bytes).subspan(first - contents.start, end - first);
}

std::optional<std::string> wrong_size(uint64_t found, const Contents& before, std::span<const Change> changes) {
  Contents state = before.part(0, 0);
  if (found == state.size) return std::nullopt;
  for (const Change& change : changes) {
    const uint64_t old_size = state.size;
    state.apply(change);
    // A long write raises the size in steps.
    if (found == state.size || (change.size == Change::Size::grow && old_size < found && found < state.size)) {
      return std::nullopt;
    }
  }
  return fmt::format("the size is reported as {}; it was {} before the call and {} after {} concurrent changes", found,
                     before.size, state.size, changes.size());
}

/// Names the write that the bytes at `offset` come from.
std::string origin(Bytes found, uint64_t offset, std::span<const Change> history) {
  if (std::ranges::count(found, 0) == std::ssize(found)) return "zeros";
  found = found.first(std::min<size_t>(found.size(), 6));
  std::vector<uint8_t> data;
  for (const Change& change : history | std::views::reverse) {
    if (change.fill != Change::Fill::data) continue;
    data.resize(change.length);
    generate(change.stamp, 0, data);
    // Few bytes occur anywhere by chance, so they count only at their own offset.
    const bool covers = change.offset <= offset && offset + found.size() <= change.offset + change.length;
    const auto first = data.begin() + static_cast<ptrdiff_t>(covers ? offset - change.offset : 0);
    if (covers && std::equal(found.begin(), found.end(), first)) return "from " + change.describe();
    if (const auto match = std::ranges::search(data, found); found.size() > 3 && !match.empty()) {
      return fmt::format("from byte {} of {}", match.begin() - data.begin(), change.describe());
    }
  }
  return "from no known write";
}

/// The bytes of an observation that no state of the file has explained yet.
class Unexplained {
 public:
  explicit Unexplained(const Observation& observation)
      : start_(observation.offset), found_(observation.found), open_(found_.size(), 1) {}

  void accept(const Contents& state, uint64_t end) {
    for (size_t index = 0; index < found_.size() && start_ + index < end; ++index) {
      if (found_[index] == state.bytes[index]) open_[index] = 0;
    }
  }

  void accept_zeros(uint64_t first, uint64_t end) {
    for (uint64_t offset = std::max(first, start_); offset < std::min(end, start_ + found_.size()); ++offset) {
      if (found_[offset - start_] == 0) open_[offset - start_] = 0;
    }
  }

  std::optional<std::string> describe(const Contents& last, std::span<const Change> history) const {
    const size_t first = std::ranges::find(open_, 1) - open_.begin();
    if (first == open_.size()) return std::nullopt;
    const size_t end = open_.rend() - std::find(open_.rbegin(), open_.rend(), 1);
    const size_t shown = std::min<size_t>(end - first, 8);
    const Bytes found = found_.subspan(first, shown), expected = Bytes(last.bytes).subspan(first, shown);
    return fmt::format(
        "{} bytes differ in [{}, {}) of a file of {} bytes\n  found    {:02x}: {}\n  expected {:02x}: {}",
        std::ranges::count(open_, 1), start_ + first, start_ + end, last.size, fmt::join(found, " "),
        origin(found, start_ + first, history), fmt::join(expected, " "),
        start_ + first < last.size ? origin(expected, start_ + first, history) : "past EOF");
  }

 private:
  uint64_t start_;
  Bytes found_;
  std::vector<uint8_t> open_;
};

}  // namespace

void generate(uint64_t stamp, uint64_t first, std::span<uint8_t> out) {
  const uint64_t key = mix(stamp + 1);
  for (size_t done = 0; done < out.size();) {
    const uint64_t skipped = (first + done) % 8;
    const uint64_t word = (mix(key + (first + done) / 8) | 0x0101010101010101) >> (8 * skipped);
    const size_t count = std::min<size_t>(8 - skipped, out.size() - done);
    if (count == 8) {
      std::memcpy(&out[done], &word, 8);
    } else {
      std::memcpy(&out[done], &word, count);
    }
    done += count;
  }
}

std::string Change::describe() const {
  if (size == Size::set) return fmt::format("truncate to {}", offset);
  if (append) return fmt::format("append #{} of {} bytes", stamp, length);
  if (fill == Fill::data) return fmt::format("write #{} to [{}, {})", stamp, offset, offset + length);
  return fmt::format("fallocate of [{}, {})", offset, offset + length);
}

void Contents::apply(const Change& change) {
  const uint64_t first = change.append ? size : change.offset, end = first + change.length;
  if (change.fill == Change::Fill::data) {
    generate(change.stamp, std::max(first, start) - first, overlap(*this, first, end));
  } else if (change.fill == Change::Fill::zeros) {
    std::ranges::fill(overlap(*this, first, end), 0);
  }
  if (change.size == Change::Size::set) {
    std::ranges::fill(overlap(*this, end, size), 0);
    size = end;
  } else if (change.size == Change::Size::grow) {
    size = std::max(size, end);
  }
}

Contents Contents::part(uint64_t offset, uint64_t length) const {
  Contents result{offset, std::vector<uint8_t>(length), size};
  if (offset - start < bytes.size()) {
    std::copy_n(&bytes[offset - start], std::min(length, bytes.size() - (offset - start)), result.bytes.begin());
  }
  return result;
}

std::optional<std::string> contradiction(const Observation& observation, const Contents& before,
                                         std::span<const Change> changes, uint64_t folio,
                                         std::span<const Change> history) {
  using Type = Observation::Type;
  if (observation.type == Type::size || observation.type == Type::cached_size) {
    return wrong_size(observation.offset, before, changes);
  }
  const uint64_t end = observation.offset + observation.found.size();
  const auto readable = [&](uint64_t size) { return observation.type == Type::load ? round_up(size, kPage) : size; };
  const bool is_short = observation.found.size() < observation.asked;
  Contents state = before.part(observation.offset, observation.found.size());
  const bool inside = observation.found.empty() || end <= readable(state.size);
  if (inside && (!is_short || readable(state.size) <= end) && std::ranges::equal(observation.found, state.bytes)) {
    return std::nullopt;
  }

  Unexplained unexplained(observation);
  unexplained.accept(state, readable(state.size));
  uint64_t least_size = state.size;
  for (const Change& change : changes) {
    const uint64_t old_size = state.size;
    state.apply(change);
    unexplained.accept(state, readable(state.size));
    if (change.unordered) unexplained.accept_zeros(old_size, state.size);
    if (state.size < old_size) unexplained.accept_zeros(state.size, std::min(old_size, round_up(state.size, folio)));
    // A mapping shows zeros past each EOF that a long write passes through.
    if (observation.type == Type::load) unexplained.accept_zeros(old_size, state.size);
    least_size = std::min(least_size, state.size);
  }
  if (auto text = unexplained.describe(state, history)) {
    return fmt::format("{}\n  {} changes were concurrent", *text, changes.size());
  }
  if (is_short && end < readable(least_size)) {
    return fmt::format("{} at offset {}, but the file had at least {} bytes during the call",
                       observation.type == Type::load ? "SIGBUS" : "EOF", end, least_size);
  }
  return std::nullopt;
}

}  // namespace differential
