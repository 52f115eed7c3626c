/// Work in threads of its own, because anything that uses a mount or the network may block for any time.
#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <future>
#include <optional>
#include <string>
#include <thread>

#include "base/log.h"
#include "base/result.h"

namespace corral::csi {

enum class Repeat : std::uint8_t { always, until_done };

/// Runs the job again after each pause. An error is logged when it first appears. FAILED_PRECONDITION counts as done.
void start_job(const Logger& log, Repeat repeat, std::chrono::seconds pause, std::function<Result<>()> job);

/// Returns nothing if the work takes longer. It continues then, so it must own what it uses.
template <class Work>
std::optional<std::invoke_result_t<Work>> result_within(std::chrono::seconds limit, Work work) {
  std::packaged_task<std::invoke_result_t<Work>()> task(std::move(work));
  auto result = task.get_future();
  std::thread(std::move(task)).detach();
  if (result.wait_for(limit) != std::future_status::ready) return std::nullopt;
  return result.get();
}

}  // namespace corral::csi
