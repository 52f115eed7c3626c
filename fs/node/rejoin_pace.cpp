#include "fs/node/rejoin_pace.h"

#include <algorithm>
#include <chrono>

namespace corral {

using namespace std::chrono_literals;

namespace {
constexpr Duration kFirstPause = 500ms;
/// An attempt itself takes as long where no other node answers.
constexpr Duration kLongestAfterRefusal = 4s;
constexpr Duration kLongestAfterLoss = 30s;
/// After a life that served for so long, the loss does not count as one of a row.
constexpr Duration kSoundLife = 60s;

Duration longer(Duration pause, Duration longest) {
  return std::clamp(2 * pause, kFirstPause, longest);
}
}  // namespace

Duration RejoinPace::lost(Duration served) {
  after_refusal_ = {};
  // A first loss, however soon, is none of a row.
  const Duration pause = served < kSoundLife ? after_loss_ : Duration{};
  after_loss_ = longer(pause, kLongestAfterLoss);
  return pause;
}

Duration RejoinPace::lost_partition(Duration served) {
  constexpr Duration kLongestAfterPartition = 10min;
  constexpr Duration kHalfLife = 5min;
  const Duration pause = after_partition_ / (std::int64_t{1} << std::min<std::int64_t>(served / kHalfLife, 62));
  after_partition_ = longer(pause, kLongestAfterPartition);
  return std::max(pause, lost(served));
}

Duration RejoinPace::refused() {
  after_refusal_ = longer(after_refusal_, kLongestAfterRefusal);
  return after_refusal_;
}

}  // namespace corral
