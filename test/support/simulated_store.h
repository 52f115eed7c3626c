/// A snapshot's store in memory, which can be slow, hang or fail.
#pragma once

#include <algorithm>
#include <map>
#include <memory>
#include <vector>

#include "fs/snapshot/store.h"

namespace corral::test {

class SimulatedStore final : public snapshot::Store {
 public:
  /// The test keeps a reference, and may change it at any time.
  struct State {
    Duration latency{};
    int write_error = 0;
    std::map<std::uint32_t, std::vector<std::byte>> chunks{};
  };
  SimulatedStore(Executor& executor, std::shared_ptr<State> state) : executor_(executor), state_(std::move(state)) {}

  Task<Result<>> write(std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) override {
    co_await executor_.sleep_for(state_->latency);
    if (state_->write_error != 0) co_return fail(state_->write_error);
    state_->chunks[place].assign_range(chunk->span());
    co_return Result<>{};
  }
  Task<Result<>> read(std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) override {
    co_await executor_.sleep_for(state_->latency);
    const auto found = state_->chunks.find(place);
    if (found == state_->chunks.end()) co_return fail(EIO);
    std::ranges::copy(found->second, chunk->data());
    co_return Result<>{};
  }

 private:
  Executor& executor_;
  std::shared_ptr<State> state_;
};

}  // namespace corral::test
