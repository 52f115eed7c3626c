/// The signs of damage that operations meet, on their way to the volume's record (fs/scrub/damage_monitor.h).
///
/// An operation holds glocks and may be in a transaction, so it only leaves a report here. Reports wait for their
/// reader, because a mount frees inodes before it has one.
#pragma once

#include <cstdint>
#include <functional>
#include <vector>

#include "base/result.h"
#include "base/strong.h"

namespace corral {

struct DamageReport {
  enum class Kind : std::uint8_t {
    inode,  ///< a call on the inode has failed
    group,  ///< the resource group with this header cannot be used
    cut,    ///< the inode has given up a damaged part, whose blocks stay allocated
    leak,   ///< the block could not be freed
  };
  Kind kind;
  BlockNo object;
  Error error;                     ///< of kind device if the cause may be a failed path
  BlockNo directory{};             ///< in which the inode has had a name, if that is known
  std::uint64_t offset_bytes = 0;  ///< the file data that the call has read
  std::uint64_t length_bytes = 0;
};

class DamageReports {
 public:
  using Reader = std::function<void(const DamageReport&)>;

  /// Ignores everyday errors.
  void add(DamageReport report) {
    if (report.error.kind() == ErrorKind::expected) return;
    if (reader_)
      reader_(report);
    else if (early_.size() < kMostEarly)
      early_.push_back(std::move(report));
  }
  /// The reader must not wait or take glocks.
  void set_reader(Reader reader) {
    reader_ = std::move(reader);
    for (DamageReport& report : std::exchange(early_, {}))
      add(std::move(report));
  }
  /// Called when an inode has been truncated or freed, which may have ended its damage.
  std::function<void(BlockNo inode)> on_shrunk;

 private:
  static constexpr std::size_t kMostEarly = 256;
  Reader reader_;
  std::vector<DamageReport> early_;
};

template <class T>
bool is_damage(const Result<T>& result) {
  return !result && result.error().kind() == ErrorKind::corrupt;
}

}  // namespace corral
