#include "dlm/cluster/access/vacancy_watch.h"

#include <algorithm>
#include <utility>

#include "dlm/cluster/timing.h"

namespace corral::cluster {

namespace {

/// The minimum time from a claim to the first write, with any cluster settings.
Duration least_warning() {
  return Timing::of({.failure_timeout_ms = kLeastFailureTimeoutMs}).heartbeat_interval;
}

/// Operator commands change other slot fields, but not the filesystem.
bool is_unchanged(const FoundSlot& before, const FoundSlot& now) {
  // A claim would have rewritten the sector, and fails if it cannot be read back.
  if (!now.slot && now.bad_sector) return true;
  if (!before.slot || !now.slot) return !before.slot && !now.slot;
  return before.slot->cluster == now.slot->cluster && before.slot->incarnation == now.slot->incarnation &&
         (now.slot->state == SlotState::free || before.slot->heartbeat == now.slot->heartbeat);
}

}  // namespace

VacancyWatch::VacancyWatch(Executor& executor, std::unique_ptr<StorageDevice> device, Vacancy vacancy)
    : executor_(executor),
      device_(std::move(device)),
      vacancy_(std::move(vacancy)),
      area_(*device_, vacancy_.area_offset_bytes),
      looked_(executor),
      closing_(executor),
      watching_(executor) {}

Task<Result<>> VacancyWatch::begin() {
  looked_at_ = executor_.now();
  CO_TRY(first_, co_await area_.read_slots(vacancy_.slots));
  // A node may have joined since the access check.
  for (const FoundSlot& found : first_) {
    const bool in_use = found.slot && found.slot->state != SlotState::free;
    if (in_use && std::ranges::find(vacancy_.silent, *found.slot) == vacancy_.silent.end())
      co_return std::unexpected(arrival_of(found).within(name()));
  }
  watching_.spawn(watch());
  co_return Result<>{};
}

Error VacancyWatch::arrival_of(const FoundSlot& found) {
  std::string comer = "another tool";
  if (found.slot && !found.slot->name.empty())
    comer = fmt::format("{} {}", found.slot->alone ? "a tool on" : "node", found.slot->name);
  return Error(
      EBUSY,
      fmt::format("{} has started to use the volume during this offline read: try again when no node has it mounted",
                  comer));
}

Task<Result<>> VacancyWatch::look() {
  CO_TRY(const std::vector<FoundSlot> slots, co_await area_.read_slots(vacancy_.slots));
  const auto changed = std::ranges::mismatch(first_, slots, is_unchanged).in2;
  if (changed != slots.end()) arrival_ = arrival_of(*changed);
  co_return Result<>{};
}

Task<void> VacancyWatch::watch() {
  while (!arrival_) {
    if (co_await closing_.wait_until(looked_at_ + least_warning() / 2)) co_return;
    const Time began = executor_.now();
    outcome_ = co_await look();
    looked_at_ = began;
    looked_.notify_all();
  }
  if (on_arrival) on_arrival(*arrival_);
}

Task<Result<>> VacancyWatch::wait_for_look(Time not_before) {
  while (!arrival_ && looked_at_ < not_before) {
    if (closing_.is_set()) co_return fail_device(ESHUTDOWN, "{}: the device is closed", name());
    co_await looked_.wait();
  }
  if (arrival_) co_return std::unexpected(*arrival_);
  co_return outcome_;
}

Task<Result<>> VacancyWatch::check() {
  return wait_for_look(executor_.now());
}

Task<Result<>> VacancyWatch::read(std::uint64_t offset_bytes, std::span<const ReadSpan> spans) {
  CO_TRY_VOID(co_await device_->read(offset_bytes, spans));
  // A tenth is the margin for clock drift.
  Result<> vacant = co_await wait_for_look(executor_.now() - least_warning() / 10 * 9);
  if (arrival_) co_return fail_device(EIO, "{}", arrival_->message());
  co_return vacant;
}

Task<void> VacancyWatch::close() {
  closing_.set();
  looked_.notify_all();
  co_await watching_.join();
  co_await device_->close();
}

}  // namespace corral::cluster
