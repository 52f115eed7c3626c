/// Lets two hosts find each other and take turns, through the disk alone.
///
/// The disk has two seats. Each host takes one, and writes only there. A seat holds its host's last two messages, and
/// an extent for test data. Both hosts post their n-th message and wait for the other's, so neither gets more than one
/// message ahead.
///
/// A controller with a stale read cache would hide new messages for ever. So a seat also has many copies of its last
/// message's number, and a waiting host now and then reads a copy that it has never read. If that is ahead of the
/// message, the cache is stale.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include <nlohmann/json.hpp>

#include "base/memory/aligned_buffer.h"
#include "tools/qualify/tested_disk.h"

namespace corral::qualify {

/// Both seats. Programs look for signatures before them.
inline constexpr Extent kSeats{4 << 20, 18 << 20};
inline constexpr std::uint64_t kLeastDiskBytes = 32 << 20;

/// The refusal of a disk that has data without a signature.
std::unexpected<Error> holds_data_near(std::uint64_t offset_bytes);

class Meeting {
 public:
  /// `interrupted` outlives it, and ends every wait. With `overwrites`, old data in the seats is no obstacle. They are
  /// not zeroed beforehand, because the other host may be seated already.
  Meeting(TestedDisk& disk, const bool& interrupted, bool overwrites);

  /// Takes a seat and waits for another host. Returns its greeting, or null if none has come in time. Fails with EBUSY
  /// if the seats are taken or hold data.
  Task<Result<nlohmann::json>> meet(nlohmann::json greeting, Duration patience);
  bool is_first() const { return seat_ == 0; }
  /// The other host can be waited for.
  bool has_company() const { return other_id_ != 0; }
  Extent own_data() const;
  Extent other_data() const;

  Task<Result<>> post(nlohmann::json message);
  /// Waits for the other host's next message. Fails with ECANCELED if that host has stopped, EINTR if this one is
  /// interrupted, ETIMEDOUT, or ESTALE if this host reads from a stale cache.
  Task<Result<nlohmann::json>> receive();
  /// Does both. Without company it returns an empty object.
  Task<Result<nlohmann::json>> exchange(nlohmann::json message = nlohmann::json::object());
  /// Tells the other host that this one has stopped, and waits for this host's turn to clean up, which lasts until
  /// leave(). Returns false if the turn has not come in time, so that the other host may still be at work.
  Task<bool> say_farewell(nlohmann::json message, Duration patience);
  /// The other host's farewell, or null.
  const nlohmann::json& farewell() const { return farewell_; }
  /// Fails with EBUSY, now and from then on, if another program has written to the disk.
  Task<Result<>> check_still_ours();
  /// Zeroes the seat.
  Task<Result<>> leave();

  /// Zeroes the seats that killed runs have left. Returns their number.
  static Task<Result<int>> clear_seats(Device& device);

 private:
  Task<Result<>> check_data_is_empty();
  Task<Result<>> note_labels();
  Task<Result<>> take_seat(int from);
  Extent next_copy();
  Task<Result<nlohmann::json>> read_other(bool with_copy);
  Task<Result<bool>> await_greeting(nlohmann::json greeting, Duration patience);

  TestedDisk& disk_;
  const bool& interrupted_;
  const bool overwrites_;
  const std::uint64_t id_;
  AlignedBuffer labels_;  ///< the start of the disk, as it was before the test
  std::uint64_t other_id_ = 0;
  std::optional<int> seat_;
  std::uint64_t posted_ = 0;
  std::uint64_t received_ = 0;
  std::uint64_t copies_read_ = 0;
  bool is_stale_ = false;
  std::optional<Error> intrusion_;
  nlohmann::json last_posted_;
  nlohmann::json farewell_;
};

}  // namespace corral::qualify
