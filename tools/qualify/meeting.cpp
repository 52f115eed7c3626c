#include "tools/qualify/meeting.h"

#include <algorithm>
#include <array>
#include <cstring>
#include <utility>

#include "base/fnv.h"
#include "base/memory/aligned_buffer.h"
#include "base/system_random.h"

namespace corral::qualify {

using nlohmann::json;
using namespace std::chrono_literals;

namespace {
constexpr std::uint64_t kPageBytes = 4096;
constexpr std::uint64_t kSeatBytes = kSeats.length_bytes / 2;
/// The search for a lost cluster area reads one page in every 256 KiB when the disk is opened. Neither the message nor
/// its copies are there, so that they are in no cache yet.
constexpr Extent kMessage{kPageBytes, 63 * kPageBytes};
constexpr Extent kCopies{65 * kPageBytes, 63 * kPageBytes};
constexpr Extent kData{1 << 20, 8 << 20};
/// Where filesystems, LVM and partition tables begin.
constexpr Extent kLabels{0, 128 << 10};
constexpr std::array<char, 16> kMessageMagic{"corral qualify1"};
constexpr Duration kPollPause = 20ms;
/// The other host may wait 30 s for a fenced host's commands, or for a path to fail.
constexpr Duration kLongestStep = 5min;

/// It precedes the message's text, and is all of a copy. Integers are in the host's order.
struct MessageHead {
  std::array<char, 16> magic;
  std::uint64_t id;
  std::uint64_t number;
  std::uint64_t length;
  std::uint64_t digest;
};

Extent in_seat(int seat, Extent extent) {
  return {kSeats.offset_bytes + static_cast<std::uint64_t>(seat) * kSeatBytes + extent.offset_bytes,
          extent.length_bytes};
}

std::uint64_t pages_for(std::uint64_t text_bytes) {
  return (sizeof(MessageHead) + text_bytes + kPageBytes - 1) / kPageBytes * kPageBytes;
}

/// All zero if the page has none.
Task<Result<MessageHead>> read_head(Device& device, std::uint64_t offset_bytes) {
  AlignedBuffer page(kPageBytes);
  CO_TRY_VOID(co_await device.read(offset_bytes, page.span()));
  MessageHead head{};
  std::memcpy(&head, page.data(), sizeof(head));
  co_return head.magic == kMessageMagic&& head.length < kMessage.length_bytes - sizeof(head) ? head : MessageHead{};
}

/// Returns null if the seat is empty, and a value that is_discarded() while the message is being written.
Task<Result<json>> read_message(Device& device, int seat) {
  const std::uint64_t offset = in_seat(seat, kMessage).offset_bytes;
  CO_TRY(const MessageHead head, co_await read_head(device, offset));
  if (head.id == 0) co_return json();
  AlignedBuffer pages(pages_for(head.length));
  CO_TRY_VOID(co_await device.read(offset, pages.span()));
  const std::string_view text(reinterpret_cast<const char*>(pages.data()) + sizeof(head), head.length);
  json message = json::parse(fnv1a(text) == head.digest ? text : "", nullptr, false);
  co_return message.is_object() ? message : json(json::value_t::discarded);
}

std::uint64_t number_in(const json& message, const char* name) {
  return message.is_object() ? message.value(name, std::uint64_t{0}) : 0;
}

/// The message goes last, because it marks the rest as left from a run. A run writes no data before its second message.
Task<Result<>> zero_seat(Device& device, int seat, bool with_data) {
  if (with_data) CO_TRY_VOID(co_await write_pattern(device, in_seat(seat, kData), 0, WriteMode::cached));
  CO_TRY_VOID(co_await write_pattern(device, in_seat(seat, kCopies), 0, WriteMode::cached));
  CO_TRY_VOID(co_await write_pattern(device, in_seat(seat, kMessage), 0, WriteMode::cached));
  co_return co_await device.flush();
}

/// The copies are few, so a long wait uses them ever more rarely.
class CopySchedule {
 public:
  explicit CopySchedule(Time now) : began_(now), next_(now + kFirst) {}
  bool is_due(Time now) {
    if (now < next_) return false;
    next_ = now + std::clamp<Duration>((now - began_) / 4, kFirst, 30s);
    return true;
  }

 private:
  static constexpr Duration kFirst = 300ms;
  Time began_;
  Time next_;
};

std::unexpected<Error> holds_data(int seat) {
  return holds_data_near(in_seat(seat, {}).offset_bytes);
}

std::unexpected<Error> seats_taken() {
  return fail(EBUSY,
              "another corral qualify is using the disk, or was killed; start it on both hosts at the same time, or "
              "remove what it has left with corral qualify --clean");
}
}  // namespace

std::unexpected<Error> holds_data_near(std::uint64_t offset_bytes) {
  return fail(EBUSY, "the disk holds data near offset {}: test an empty LUN, or give --yes to overwrite that data",
              offset_bytes);
}

Meeting::Meeting(TestedDisk& disk, const bool& interrupted, bool overwrites)
    : disk_(disk),
      interrupted_(interrupted),
      overwrites_(overwrites),
      id_(random_seed() | 1),
      labels_(kLabels.length_bytes) {}

Extent Meeting::own_data() const {
  return in_seat(seat_.value_or(0), kData);
}

Extent Meeting::other_data() const {
  return in_seat(is_first() ? 1 : 0, kData);
}

/// Hosts write data only after they have met or given that up.
Task<Result<>> Meeting::check_data_is_empty() {
  if (overwrites_) co_return Result<>{};
  for (int seat = 0; seat < 2; ++seat) {
    CO_TRY(const bool empty, co_await has_pattern(disk_.device(), in_seat(seat, kData), 0));
    if (empty) continue;
    CO_TRY(const json message, co_await read_message(disk_.device(), seat));
    co_return message.is_null() ? holds_data(seat) : seats_taken();
  }
  co_return Result<>{};
}

/// A disk that may not be overwritten was found to begin with zeros, and must stay so.
Task<Result<>> Meeting::note_labels() {
  if (overwrites_) co_return co_await disk_.device().read(kLabels.offset_bytes, labels_.span());
  std::ranges::fill(labels_.span(), std::byte{0});
  co_return Result<>{};
}

/// Another host may take the same seat meanwhile, which await_greeting() notices.
Task<Result<>> Meeting::take_seat(int from) {
  seat_.reset();
  for (int seat = from; seat < 2; ++seat) {
    CO_TRY(const json before, co_await read_message(disk_.device(), seat));
    if (number_in(before, "number") > 1) break;
    if (!before.is_null()) continue;
    CO_TRY(const bool empty,
           co_await has_pattern(disk_.device(), in_seat(seat, {0, kCopies.offset_bytes + kCopies.length_bytes}), 0));
    if (!empty) {
      CO_TRY(const json after, co_await read_message(disk_.device(), seat));
      if (!after.is_null()) continue;
      if (!overwrites_) co_return holds_data(seat);
    }
    seat_ = seat;
    posted_ = 0;
    co_return Result<>{};
  }
  co_return seats_taken();
}

/// Nothing keeps another host from formatting the disk, or from cleaning it, during the test.
Task<Result<>> Meeting::check_still_ours() {
  if (!intrusion_ && seat_) {
    AlignedBuffer labels(kLabels.length_bytes);
    CO_TRY_VOID(co_await disk_.device().read(kLabels.offset_bytes, labels.span()));
    CO_TRY(const json own, co_await read_message(disk_.device(), *seat_));
    if (!std::ranges::equal(labels.span(), labels_.span()) || (posted_ != 0 && own.is_null()))
      intrusion_ = Error(EBUSY,
                         "another program has written to the disk during the test, so there is no verdict; the test "
                         "has stopped writing: if the disk now holds a volume, check it with fsck");
  }
  co_return intrusion_ ? Result<>(std::unexpected(*intrusion_)) : Result<>{};
}

Task<Result<>> Meeting::post(json message) {
  CO_TRY_VOID(co_await check_still_ours());
  const json both = {{"id", id_}, {"number", ++posted_}, {"last", message}, {"before", std::move(last_posted_)}};
  last_posted_ = std::move(message);
  const std::string text = both.dump(-1, ' ', true, json::error_handler_t::replace);
  if (pages_for(text.size()) > kMessage.length_bytes) co_return fail(E2BIG, "a message to the other host is too long");
  const MessageHead head{kMessageMagic, id_, posted_, text.size(), fnv1a(text)};
  AlignedBuffer pages(pages_for(text.size()));
  std::memcpy(pages.data(), &head, sizeof(head));
  std::ranges::copy(std::as_bytes(std::span(text)), pages.data() + sizeof(head));
  const int seat = seat_.value_or(0);
  CO_TRY_VOID(co_await disk_.device().write(in_seat(seat, kMessage).offset_bytes, pages.span(), WriteMode::cached));
  AlignedBuffer copies(kCopies.length_bytes);
  for (std::size_t at = 0; at < copies.size(); at += kPageBytes)
    std::memcpy(copies.data() + at, &head, sizeof(head));
  co_return co_await disk_.device().write(in_seat(seat, kCopies).offset_bytes, copies.span(), WriteMode::cached);
}

Extent Meeting::next_copy() {
  return in_seat(is_first() ? 1 : 0, kCopies).part(copies_read_++ % (kCopies.length_bytes / kPageBytes), kPageBytes);
}

/// A copy is written after its message and zeroed before it, so it is never ahead of a message that is read later. The
/// other host may have left between the two reads, and then the copy is gone too.
Task<Result<json>> Meeting::read_other(bool with_copy) {
  const int seat = is_first() ? 1 : 0;
  if (!with_copy) co_return co_await read_message(disk_.device(), seat);
  const Extent page = next_copy();
  CO_TRY(const MessageHead copy, co_await read_head(disk_.device(), page.offset_bytes));
  CO_TRY(json message, co_await read_message(disk_.device(), seat));
  if (message.is_discarded() || copy.number <= number_in(message, "number")) co_return message;
  CO_TRY(const MessageHead again, co_await read_head(disk_.device(), page.offset_bytes));
  if (again.id == 0) co_return message;
  other_id_ = copy.id;
  is_stale_ = true;
  co_return fail(ESTALE, "this host reads old data from a block that the other host has overwritten");
}

/// Returns false if no other host has come.
Task<Result<bool>> Meeting::await_greeting(json greeting, Duration patience) {
  Executor& executor = disk_.executor();
  CopySchedule copies(executor.now());
  for (const Time limit = executor.now() + patience;; co_await executor.sleep_for(5 * kPollPause)) {
    const bool is_last = executor.now() >= limit;
    CO_TRY(const json other, co_await read_other(copies.is_due(executor.now()) || is_last));
    CO_TRY(const json own, co_await read_message(disk_.device(), seat_.value_or(0)));
    if (own.is_object() && number_in(own, "id") != id_) {
      CO_TRY_VOID(co_await take_seat(seat_.value_or(0) + 1));
      CO_TRY_VOID(co_await post(greeting));
      continue;
    }
    other_id_ = number_in(other, "id");
    if (other_id_ != 0 || is_last) co_return other_id_ != 0;
    if (interrupted_) co_return fail(EINTR, "interrupted");
  }
}

Task<Result<json>> Meeting::meet(json greeting, Duration patience) {
  CO_TRY_VOID(co_await note_labels());
  CO_TRY_VOID(co_await check_data_is_empty());
  // Hosts that a script has started together should not reach for a seat at the same moment. Behind a stale cache they
  // would not notice that they have the same one, and each would test alone.
  if (patience > 0s) co_await disk_.executor().sleep_for(std::chrono::milliseconds(id_ / 2 % 500));
  CO_TRY_VOID(co_await take_seat(0));
  CO_TRY_VOID(co_await post(greeting));
  CO_TRY(const bool met, co_await await_greeting(greeting, patience));
  CO_TRY_VOID(co_await check_still_ours());
  if (!met) {
    CO_TRY_VOID(co_await check_data_is_empty());
    CO_TRY_VOID(co_await post({{"farewell", {{"reason", "it has stopped waiting, and tests alone"}}}}));
    co_return json();
  }
  CO_TRY(const json first, co_await read_other(false));
  if (number_in(first, "number") > 2) {
    other_id_ = 0;
    co_return seats_taken();
  }
  CO_TRY(json other, co_await receive());
  CO_TRY_VOID(co_await check_data_is_empty());
  // The greeting may be that of a killed run.
  CO_TRY_VOID(co_await exchange());
  co_return other;
}

Task<Result<json>> Meeting::receive() {
  Executor& executor = disk_.executor();
  const std::uint64_t wanted = ++received_;
  CopySchedule copies(executor.now());
  const Time limit = executor.now() + (wanted <= 2 ? Duration(1min) : kLongestStep);
  for (; !interrupted_; co_await executor.sleep_for(kPollPause)) {
    CO_TRY(json both, co_await read_other(copies.is_due(executor.now())));
    if (both.is_discarded() && executor.now() < limit) continue;
    if (number_in(both, "id") != other_id_) {
      other_id_ = 0;
      co_return fail(ECANCELED, "the other host has stopped");
    }
    const std::uint64_t number = number_in(both, "number");
    if (number == wanted + 1) co_return both["before"];
    if (both["last"].contains("farewell")) {
      farewell_ = both["last"]["farewell"];
      co_return fail(ECANCELED, "the other host has stopped: {}", farewell_.value("reason", ""));
    }
    if (number == wanted) co_return both["last"];
    if (number > wanted) co_return seats_taken();
    if (executor.now() >= limit)
      co_return fail(ETIMEDOUT,
                     "the other host does not reply; if its corral qualify was killed, run corral qualify --clean");
  }
  co_return fail(EINTR, "interrupted");
}

Task<Result<json>> Meeting::exchange(json message) {
  if (!has_company() && interrupted_) co_return fail(EINTR, "interrupted");
  if (!has_company()) {
    CO_TRY_VOID(co_await check_still_ours());
    co_return json::object();
  }
  CO_TRY_VOID(co_await post(std::move(message)));
  co_return co_await receive();
}

/// The first host has the first turn, unless its stale cache hides the other host's farewell.
Task<bool> Meeting::say_farewell(json message, Duration patience) {
  if (!has_company()) co_return true;
  if (!co_await post({{"farewell", std::move(message)}, {"stale", is_stale_}})) co_return false;
  Executor& executor = disk_.executor();
  CopySchedule copies(executor.now());
  for (const Time limit = executor.now() + patience; executor.now() < limit; co_await executor.sleep_for(kPollPause)) {
    // Behind a stale cache, only a new copy shows that the other host has left.
    if (is_stale_) {
      if (!copies.is_due(executor.now())) continue;
      const Result<MessageHead> copy = co_await read_head(disk_.device(), next_copy().offset_bytes);
      if (!copy || copy->id == 0) co_return copy.has_value();
      continue;
    }
    Result<json> both = co_await read_other(false);
    if (!both || both->is_null()) co_return both.has_value();
    if (!both->is_object() || !(*both)["last"].contains("farewell")) continue;
    farewell_ = (*both)["last"]["farewell"];
    if (is_first() || (*both)["last"].value("stale", false)) co_return true;
  }
  co_return false;
}

Task<Result<>> Meeting::leave() {
  CO_TRY_VOID(co_await check_still_ours());
  if (seat_) CO_TRY_VOID(co_await zero_seat(disk_.device(), *seat_, posted_ > 1));
  seat_.reset();
  co_return Result<>{};
}

Task<Result<int>> Meeting::clear_seats(Device& device) {
  int cleared = 0;
  for (int seat = 0; seat < 2; ++seat) {
    CO_TRY(const json message, co_await read_message(device, seat));
    if (message.is_null()) continue;
    CO_TRY_VOID(co_await zero_seat(device, seat, message.is_discarded() || number_in(message, "number") > 1));
    ++cleared;
  }
  co_return cleared;
}

}  // namespace corral::qualify
