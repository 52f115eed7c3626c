#include "test/sim/kernel/threads.h"

#include <bit>
#include <utility>

#include "fs/fuse/kernel/protocol.h"

namespace corral::sim {

Duration any_delay(Random& random, Duration longest) {
  constexpr Duration kShortest = std::chrono::microseconds(50);
  const auto doublings = static_cast<std::uint64_t>(std::bit_width(static_cast<std::uint64_t>(longest / kShortest)));
  const auto most = static_cast<std::uint64_t>(longest.count()) >> random.below(doublings + 1);
  return Duration(random.between(most / 2, most));
}

std::uint64_t Slab::allocate() {
  if (freed_.empty()) return next_++;
  const std::uint64_t address = freed_.back();
  freed_.pop_back();
  return address;
}

std::string Threads::describe() const {
  std::string text;
  for (const auto& [id, thread] : living)
    if (!thread->call.empty()) text += fmt::format("\n    {} t{}: {}: {}", host, id, thread->call, thread->where);
  return text;
}

Thread::Thread(Threads& all, Pace pace, Origin the_origin)
    : id(++all.last_id),
      origin(the_origin),
      random(all.random.split()),
      all_(all),
      pace_(pace),
      name_(fmt::format("t{}", id)) {
  all_.living.emplace(id, this);
}

Thread::~Thread() {
  all_.living.erase(id);
  if (fate != Fate::alive) all_.exited.insert(id);
}

Duration Thread::delay_before(std::string_view next) {
  const bool has_read = std::exchange(where, next) == protocol::opcode_name(FUSE_READ);
  if (has_read && pace_.slow_reader) return any_delay(random, std::chrono::milliseconds(200));
  if (!random.chance(pace_.stalls_per_mille, 1000)) return std::chrono::microseconds(random.below(10));
  const Duration stall = any_delay(random, pace_.longest_stall);
  note("stalls for {} us before: {}", stall / std::chrono::microseconds(1), next);
  return stall;
}

}  // namespace corral::sim
