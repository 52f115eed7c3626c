#include "fs/core/epoch_watch.h"

#include <algorithm>
#include <utility>

namespace corral {

namespace {
constexpr std::size_t kMostPastEpochs = 1024;
/// For speed only. A node that was upgraded marks its journal within milliseconds, and a dead one's may take long.
constexpr Duration kFirstEpochPause = std::chrono::milliseconds(200);
constexpr Duration kLongestEpochPause = std::chrono::minutes(1);
}  // namespace

Task<Result<>> EpochWatch::refresh() {
  if (!options_.is_shared && known_.value) co_return Result<>{};
  const std::uint64_t begun_before = reads_begun_;
  const Mutex::Guard guard = co_await reading_.lock();
  if (known_from_ > begun_before) co_return Result<>{};
  const std::uint64_t number = ++reads_begun_;
  CO_TRY(known_, co_await read_epoch(background_.executor(), device_, options_.own));
  known_from_ = number;
  co_return Result<>{};
}

Task<Result<bool>> EpochWatch::is_current(ondisk::Epoch in_seal) {
  if (past_.contains(in_seal)) co_return false;
  const Result<> refreshed = co_await refresh();
  const bool is_same = ondisk::is_same_epoch(in_seal, known_.value);
  // While a journal is damaged, the last known epoch is the only evidence.
  if (!refreshed && refreshed.error().kind() != ErrorKind::corrupt && (is_same || !known_.value))
    co_return std::unexpected(refreshed.error());
  if (refreshed && !is_same) {
    if (past_.size() == kMostPastEpochs) past_.clear();
    past_.insert(in_seal);
  }
  if (refreshed && known_.has_older_writer) settle();
  co_return is_same;
}

void EpochWatch::settle() {
  wants_refresh_ = true;
  if (options_.own && !ending_.is_set() && background_.running() == 0) background_.spawn(refresh_until_settled());
}

void EpochWatch::set_older_peer(bool is_present) {
  if (!std::exchange(has_older_peer_, is_present) || is_present) return;
  known_.has_older_writer = true;
  settle();
}

Task<void> EpochWatch::refresh_until_settled() {
  bool has_warned = false;
  for (Duration pause = kFirstEpochPause; !has_older_peer_; pause = std::min(2 * pause, kLongestEpochPause)) {
    wants_refresh_ = false;
    const Result<> refreshed = co_await refresh();
    if (refreshed && !known_.has_older_writer && !wants_refresh_) co_return;
    if (!refreshed && refreshed.error().kind() == ErrorKind::corrupt && !std::exchange(has_warned, true))
      log_.warning("new metadata may get no valid checksums until fsck.corral has repaired the journals: {}",
                   refreshed.error().describe());
    if (co_await ending_.wait_until(background_.executor().now() + pause)) co_return;
  }
}

Task<void> EpochWatch::end() {
  ending_.set();
  co_await background_.join();
}

}  // namespace corral
