#include "test/differential/trace.h"

#include <algorithm>
#include <cstring>
#include <vector>

#include <unistd.h>

namespace differential {
namespace {

constexpr size_t kQuietCallsShown = 2;

Trace* own_trace = nullptr;
size_t own_slot = 0;
size_t own_node = 0;

Clock::rep ticks() {
  return Clock::now().time_since_epoch().count();
}

double milliseconds(Clock::rep span) {
  return std::chrono::duration<double, std::milli>(Clock::duration(span)).count();
}

}  // namespace

void expect_success(int64_t result) {
  if (result < 0) fail("the last call failed with {}", describe_result(result));
}

void Trace::enter(size_t slot, std::string_view name, bool quiet) {
  own_trace = this;
  own_slot = slot;
  name.copy(processes_[slot].name, sizeof processes_[slot].name - 1);
  processes_[slot].quiet = quiet;
}

void Trace::on_node(size_t node) {
  own_node = node;
}

void Trace::set_awaits_lock(bool awaits) {
  own_trace->processes_[own_slot].awaits_lock = awaits;
}

Trace::Call& Trace::begin() {
  Process& process = own_trace->processes_[own_slot];
  // The calls that led to a failure must stay in the record.
  if (own_trace->failure_claimed_) _exit(1);
  Call& call = process.calls[process.count % kKept];
  call = {.began = ticks(), .ended = 0, .result = 0, .node = own_node, .text = {}};
  process.in_call_since = call.began;
  ++process.count;
  return call;
}

void Trace::end(Call& call, int64_t result) {
  call.result = result;
  call.ended = ticks();
  Process& process = own_trace->processes_[own_slot];
  process.in_call_since = 0;
  if (!process.quiet && !process.awaits_lock && call.took() > process.slowest.took()) process.slowest = call;
}

void Trace::record_failure(size_t slot, std::string_view text) {
  if (failure_claimed_.exchange(true)) return;
  failed_slot_ = slot;
  failed_at_ = ticks();
  text.copy(failure_, sizeof failure_ - 1);
  failure_complete_ = true;
}

Clock::duration Trace::waiting(size_t slot) const {
  const Clock::rep now = ticks();
  const Clock::rep since = processes_[slot].in_call_since;
  return Clock::duration(since == 0 ? 0 : now - since);
}

uint64_t Trace::calls() const {
  uint64_t sum = 0;
  for (const Process& process : processes_) {
    sum += process.count;
  }
  return sum;
}

Trace::Call Trace::slowest() const {
  return std::ranges::max_element(processes_, {}, [](const Process& one) { return one.slowest.took(); })->slowest;
}

std::string Trace::report(size_t calls_shown) const {
  struct Line {
    const Process* process;
    const Call* call;
    bool last;
  };
  std::vector<Line> lines;
  for (const Process& process : processes_) {
    const uint64_t count = process.count;
    const bool brief = process.quiet && &process != &processes_[failed_slot_];
    const uint64_t shown = std::min<uint64_t>({count, kKept, brief ? kQuietCallsShown : calls_shown});
    for (uint64_t number = count - shown; number < count; ++number) {
      lines.push_back({&process, &process.calls[number % kKept], number + 1 == count});
    }
  }
  std::ranges::sort(lines, {}, [](const Line& line) { return line.call->began; });
  std::string text = "  began/ms   took/ms node process\n";
  for (size_t number = 0; number < lines.size(); ++number) {
    const auto& [process, call, last] = lines[number];
    if (!last && number + calls_shown < lines.size()) continue;
    const bool returned = call->ended != 0;
    text += fmt::format("{:10.3f} {:9.3f} {:4} {:12}{} {} = {}\n", milliseconds(call->began - failed_at_),
                        milliseconds((returned ? call->ended : ticks()) - call->began), call->node + 1, process->name,
                        last && process == &processes_[failed_slot_] ? '>' : ' ', call->text,
                        returned ? describe_result(call->result) : "(in flight)");
  }
  return text + fmt::format("{}: {}\n", processes_[failed_slot_].name, failure_);
}

void fail_with(std::string_view text) {
  own_trace->record_failure(own_slot, text);
  _exit(1);
}

std::string describe_result(int64_t result) {
  const char* name = result < 0 ? strerrorname_np(static_cast<int>(-result)) : nullptr;
  return name != nullptr ? name : std::to_string(result);
}

}  // namespace differential
