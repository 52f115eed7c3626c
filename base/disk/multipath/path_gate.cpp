#include "base/disk/multipath/path_gate.h"

#include <algorithm>
#include <utility>

#include "base/disk/dm/underlying_disks.h"
#include "base/disk/multipath/kernel_paths.h"

namespace corral {

using namespace std::chrono_literals;

namespace {
constexpr Duration kPathInterval = 500ms;
/// A path may reject both writes and registration. After this many retries the write fails with EIO and the node ends
/// its incarnation, instead of retrying forever.
constexpr int kMostRefusals = 600;
constexpr Duration kRefusalPause = 50ms;
}  // namespace

PathGate::PathGate(Executor& executor, Device& device)
    : ForwardingDevice(device),
      executor_(executor),
      gate_(executor, device),
      refused_(executor),
      round_ended_(executor),
      watching_(executor) {}

std::vector<MultipathReservations*> PathGate::multipaths() {
  Reservations* all = reservations();
  return all != nullptr ? all->multipaths() : std::vector<MultipathReservations*>();
}

void PathGate::watch(Logger log) {
  for (const UnderlyingDisk& disk : disks_under(name()))
    if (!disk.is_multipath()) plain_disks_.push_back(disk.name);
  if (reservations() != nullptr) watching_.spawn(keep_paths(std::move(log)));
}

Task<void> PathGate::keep_paths(Logger log) {
  for (;;) {
    const bool refused = co_await refused_.wait_until(executor_.now() + kPathInterval);
    refused_.reset();
    ++rounds_begun_;
    bool lost = false;
    for (MultipathReservations* disk : multipaths()) {
      const Result<> kept = co_await disk->keep(*this, refused);
      lost |= !kept && kept.error().code() == EBADE;
    }
    key_lost_ = lost;
    if (!lost) log_changes(log);
    ++rounds_ended_;
    round_ended_.notify_all();
  }
}

std::vector<PathReport> PathGate::report() {
  std::vector<PathReport> all;
  for (const MultipathReservations* disk : multipaths())
    std::ranges::move(disk->report(), std::back_inserter(all));
  // With native NVMe multipath a registration belongs to the host, and holds on every path (NVMe 1.4 8.8).
  for (const std::string& disk : plain_disks_)
    for (const FoundPath& path : find_paths_of("/sys/block/" + disk))
      all.push_back({.device = "/dev/" + disk,
                     .name = path.name,
                     .state = path.state,
                     .failure = path.online && path.state != "inaccessible" ? "" : path.state,
                     .registered = true});
  return all;
}

void PathGate::log_changes(const Logger& log) {
  const std::vector<PathReport> paths = report();
  std::map<std::string, std::string> now;
  for (const PathReport& path : paths) {
    const std::string trouble = path.failure.empty() && !path.registered ? "not registered" : path.failure;
    now[path.name] = trouble;
    const auto before = logged_.find(path.name);
    if (before != logged_.end() && before->second.empty() == trouble.empty()) continue;
    const auto healthy = std::ranges::count_if(
        paths, [&path](const PathReport& other) { return other.device == path.device && other.healthy(); });
    if (trouble.empty())
      log.info("{}: path {} is up and registered; usable paths: {}", path.device, path.name, healthy);
    else
      log.warning("{}: path {} is down ({}); usable paths: {}", path.device, path.name, trouble, healthy);
  }
  logged_ = std::move(now);
}

Task<void> PathGate::hold() {
  hold_.emplace(gate_);
  if (hold_kernel_writes) co_await hold_kernel_writes();
  co_await hold_->drained();
}

void PathGate::release() {
  hold_.reset();
  if (release_kernel_writes) release_kernel_writes();
}

void PathGate::shut(Error why) {
  gate_.shut(std::move(why));
}

/// Retries a write that got a reservation conflict. The caller has not seen the write complete, so nothing depends on
/// it yet and the retry is harmless.
template <class Operation>
Task<Result<>> PathGate::repeat_if_refused(Operation operation) {
  for (int refusals = 0;; ++refusals) {
    Result<> done = co_await operation();
    if (done || done.error().code() != EBADE || watching_.running() == 0 || multipaths().empty()) co_return done;
    if (refusals == kMostRefusals)
      co_return fail_device(EIO, "{}: a path refuses writes, and cannot be registered", done.error().describe());
    const std::uint64_t next_round = rounds_begun_ + 1;
    refused_.set();
    while (rounds_ended_ < next_round)
      co_await round_ended_.wait();
    if (key_lost_) co_return done;
    if (refusals > 0) co_await executor_.sleep_for(kRefusalPause);
  }
}

Task<Result<>> PathGate::write(std::uint64_t offset_bytes, std::span<const WriteSpan> spans, WriteMode mode) {
  return repeat_if_refused([=, this] { return gate_.write(offset_bytes, spans, mode); });
}

Task<Result<>> PathGate::carry(Transfer transfer) {
  if (!transfer.writes) return device_.carry(transfer);
  return repeat_if_refused([=, this] { return gate_.carry(transfer); });
}

Task<Result<>> PathGate::flush() {
  return repeat_if_refused([this] { return gate_.flush(); });
}

Task<Result<>> PathGate::discard(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return repeat_if_refused([=, this] { return gate_.discard(offset_bytes, length_bytes); });
}

Task<Result<>> PathGate::write_zeros(std::uint64_t offset_bytes, std::uint64_t length_bytes) {
  return repeat_if_refused([=, this] { return gate_.write_zeros(offset_bytes, length_bytes); });
}

}  // namespace corral
