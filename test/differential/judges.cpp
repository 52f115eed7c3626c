#include "test/differential/judges.h"

#include "test/differential/trace.h"

namespace differential {
namespace {

using Type = Observation::Type;

/// Tries every order of a burst's changes that agrees with real time.
class OrderSearch {
 public:
  OrderSearch(const Burst& burst, LogJudge& log) : burst_(burst), log_(log), states_{log.contents()} {
    for (size_t number = 0; number < burst.observations; ++number) {
      observed_.push_back(&burst.observed[number]);
    }
    std::ranges::sort(observed_, {}, [](const Burst::Observed* one) { return one->span.began; });
  }

  bool find() {
    if (order_.size() == burst_.changes) return explains_all();
    for (size_t number = 0; number < burst_.changes; ++number) {
      if (!may_be_next(number)) continue;
      order_.push_back(number);
      changes_.push_back(burst_.changed[number].change);
      states_.push_back(states_.back());
      states_.back().apply(changes_.back());
      if (find()) return true;
      order_.pop_back();
      changes_.pop_back();
      states_.pop_back();
    }
    return false;
  }

  const std::vector<Change>& changes() const { return changes_; }

  /// In the order that was found.
  bool has_racing_truncate() const {
    for (size_t place = 0; place < order_.size(); ++place) {
      const Burst::Span& cut = burst_.changed[order_[place]].span;
      const auto overlaps = [&](const Burst::Changed& other) {
        return other.span.node != cut.node && other.span.began < cut.ended && cut.began < other.span.ended;
      };
      if (states_[place + 1].size < states_[place].size &&
          std::ranges::any_of(std::span(burst_.changed, burst_.changes), overlaps))
        return true;
    }
    return false;
  }

  std::string describe_failure() const {
    std::string text = fmt::format("no order explains these calls on a file of {} bytes\n", states_[0].size);
    for (size_t number = 0; number < burst_.changes; ++number) {
      const auto& [span, change] = burst_.changed[number];
      text += fmt::format("  {}: {}\n", describe(span), change.describe());
    }
    for (const Burst::Observed* one : observed_) {
      text += fmt::format("  {}: {}\n", describe(one->span), describe(*one));
    }
    return text + best_;
  }

 private:
  static std::string describe(const Burst::Span& span) {
    return fmt::format("node {}, ticks {} to {}", span.node + 1, span.began, span.ended);
  }

  static std::string describe(const Burst::Observed& one) {
    if (one.type == Type::size) return fmt::format("size {}", one.offset);
    return fmt::format("{} of {} bytes at {} = {}", one.type == Type::atomic_read ? "atomic read" : "read", one.asked,
                       one.offset, one.count);
  }

  bool placed(size_t number) const { return std::ranges::find(order_, number) != order_.end(); }

  bool may_be_next(size_t number) const {
    for (size_t other = 0; other < burst_.changes; ++other) {
      if (!placed(other) && burst_.changed[other].span.ended < burst_.changed[number].span.began) return false;
    }
    return !placed(number);
  }

  /// The first and the last state that a call of this span can have seen.
  std::pair<size_t, size_t> visible_states(const Burst::Span& span) const {
    size_t first = 0, last = order_.size();
    for (size_t place = 0; place < order_.size(); ++place) {
      const Burst::Span& change = burst_.changed[order_[place]].span;
      if (change.ended < span.began) first = place + 1;
      if (span.ended < change.began) last = std::min(last, place);
    }
    return {first, last};
  }

  /// An exception of docs/reference/races.md: the reply to an append adds its length to i_size, even if another node
  /// has truncated the file during that append. So do the appends that follow before i_size can be lowered.
  bool is_size_before_truncate(const Burst::Observed& one, size_t last) const {
    for (size_t cut = 0; cut < last; ++cut) {
      const Burst::Span& truncate = burst_.changed[order_[cut]].span;
      if (truncate.node == one.span.node || states_[cut + 1].size >= states_[cut].size) continue;
      uint64_t appended = 0;
      for (size_t place = cut + 1; place < last; ++place) {
        const auto& [span, change] = burst_.changed[order_[place]];
        if (span.node != one.span.node || !change.append || (appended == 0 && truncate.ended < span.began)) continue;
        appended += change.length;
        const auto fits = [&](const Contents& earlier) { return earlier.size + appended == one.offset; };
        if (std::ranges::any_of(std::span(states_).first(cut + 1), fits)) return true;
      }
    }
    return false;
  }

  /// An exception of docs/reference/races.md: a direct read may stop at the EOF from before another node's write that
  /// has not returned, if a change of the reader's node overlaps that write.
  bool stops_at_former_eof(const Burst::Observed& one, const Observation& observation, size_t state) const {
    for (size_t place = 0; place < state; ++place) {
      const Burst::Span& growth = burst_.changed[order_[place]].span;
      const auto overlaps = [&](const Burst::Changed& own) {
        return own.span.node == one.span.node && own.span.began < growth.ended && growth.began < own.span.ended;
      };
      if (growth.node == one.span.node || growth.ended < one.span.began ||
          std::ranges::none_of(std::span(burst_.changed, burst_.changes), overlaps))
        continue;
      Contents shorter = states_[state];
      shorter.size = std::min(shorter.size, states_[place].size);
      if (!contradiction(observation, shorter, {}, log_.folio(), changes_)) return true;
    }
    return false;
  }

  /// An exception of docs/reference/races.md: a cached read can see a write of its own node that is in the page
  /// cache, but takes effect later.
  std::vector<Change> visible_changes(const Burst::Observed& one, size_t first, size_t last) const {
    std::vector<Change> visible;
    for (size_t place = first; place < order_.size(); ++place) {
      const auto& [span, change] = burst_.changed[order_[place]];
      const bool is_copied = one.type == Type::read && change.fill == Change::Fill::data && !change.append &&
                             span.node == one.span.node && span.began < one.span.ended;
      if (place < last || is_copied) visible.push_back(change);
    }
    return visible;
  }

  /// An exception of docs/reference/races.md: after a direct read up to the EOF, the kernel reads the rest through
  /// the page cache if i_size has grown meanwhile (generic_file_read_iter()).
  bool continues_past_eof(const Burst::Observed& one, size_t state, size_t last) const {
    const Contents& before = states_[state];
    const uint64_t direct = std::max(before.size, one.offset) - one.offset;
    if (!one.may_continue_cached || direct >= one.count) return false;
    const Bytes found(one.found, one.count);
    const Observation head{Type::atomic_read, one.offset, one.asked, found.first(direct)};
    const Observation rest{Type::read, one.offset + direct, one.asked - direct, found.subspan(direct)};
    return !contradiction(head, before, {}, log_.folio()) &&
           !contradiction(rest, before, visible_changes(one, state, last), log_.folio());
  }

  /// `seen` holds the states that earlier atomic reads have shown. Each takes the earliest state that fits.
  std::optional<std::string> check(size_t number, std::vector<size_t>& seen) const {
    const Burst::Observed& one = *observed_[number];
    const Observation observation{one.type, one.offset, one.asked, Bytes(one.found, one.count)};
    auto [first, last] = visible_states(one.span);
    if (one.type != Type::atomic_read) {
      // Sizes and cached reads need not be linearizable in a race. They must be exact once the burst is over.
      if (number + 1 < observed_.size()) first = 0;
      if (one.type == Type::size && is_size_before_truncate(one, last)) return std::nullopt;
      return contradiction(observation, states_[first], visible_changes(one, first, last), log_.folio(), changes_);
    }
    for (size_t earlier = 0; earlier < number; ++earlier) {
      if (observed_[earlier]->span.ended < one.span.began) first = std::max(first, seen[earlier]);
    }
    std::optional<std::string> wrong = "it shows an older state than an earlier read";
    for (size_t state = first; wrong && state <= last; ++state) {
      wrong = contradiction(observation, states_[state], {}, log_.folio(), changes_);
      if (wrong && (stops_at_former_eof(one, observation, state) || continues_past_eof(one, state, last)))
        wrong.reset();
      seen[number] = state;
    }
    return wrong;
  }

  bool explains_all() {
    std::vector<size_t> seen(observed_.size());
    // The last observation, of the whole file, rules out most orders.
    size_t number = observed_.size() - 1, explained = 0;
    std::optional<std::string> wrong = check(number, seen);
    while (!wrong && explained + 1 < observed_.size()) {
      number = explained++;
      wrong = check(number, seen);
    }
    if (wrong && (best_.empty() || explained > most_explained_)) {
      most_explained_ = explained;
      best_ = fmt::format("With the changes in the order {}, the call on {} is wrong: {}", fmt::join(order_, " "),
                          describe(observed_[number]->span), *wrong);
    }
    return !wrong;
  }

  const Burst& burst_;
  LogJudge& log_;
  std::vector<const Burst::Observed*> observed_;
  std::vector<size_t> order_;
  std::vector<Change> changes_;
  std::vector<Contents> states_;
  size_t most_explained_ = 0;
  std::string best_;
};

}  // namespace

LogJudge::LogJudge(Logs& logs, uint64_t capacity, uint64_t folio)
    : logs_(logs), folio_(folio), contents_{0, std::vector<uint8_t>(capacity), 0} {}

LogJudge::Counts LogJudge::ended() const {
  Counts counts;
  std::ranges::transform(logs_, counts.begin(), [](const Log& log) { return log.ended.load(); });
  return counts;
}

void LogJudge::advance(const Counts& counts) {
  for (size_t number = 0; number < logs_.size(); ++number) {
    while (applied_[number] < counts[number]) {
      contents_.apply(logs_[number].changes[applied_[number]++]);
    }
  }
}

const Contents& LogJudge::contents() {
  advance(ended());
  return contents_;
}

void LogJudge::begin_change(const Change& change) {
  Log& log = logs_[own_log_];
  if (log.begun != log.ended) fail("two writers have the turn at once");
  if (log.begun == Log::kCapacity) fail("the tester's log is full: lower --steps");
  log.changes[log.begun] = change;
  ++log.begun;
}

void LogJudge::end_change() {
  ++logs_[own_log_].ended;
}

void LogJudge::begin_observation() {
  ended_before_ = ended();
}

void LogJudge::end_observation(const Observation& observation) {
  const bool may_be_old = observation.type == Type::cached_size;
  std::vector<Change> concurrent;
  for (size_t number = 0; number < logs_.size(); ++number) {
    const Log& log = logs_[number];
    concurrent.insert(concurrent.end(), log.changes + (may_be_old ? 0 : ended_before_[number]),
                      log.changes + log.begun);
  }
  advance(ended_before_);
  const Contents empty;
  if (auto wrong = contradiction(observation, may_be_old ? empty : contents_, concurrent, folio_, history())) {
    fail_with(*wrong);
  }
}

void RaceJudge::begin_change(const Change& change) {
  change_ = &burst_.changed[burst_.changes++];
  *change_ = {{++burst_.clock, 0, node_}, change};
}

void RaceJudge::end_change() {
  change_->span.ended = ++burst_.clock;
}

void RaceJudge::begin_observation() {
  observation_began_ = ++burst_.clock;
}

void RaceJudge::end_observation(const Observation& observation) {
  Burst::Observed& record = burst_.observed[burst_.observations++];
  record.span = {observation_began_, ++burst_.clock, node_};
  record.type = observation.type;
  record.may_continue_cached = observation.may_continue_cached;
  record.offset = observation.offset;
  record.asked = observation.asked;
  record.count = observation.found.size();
  std::ranges::copy(observation.found, record.found);
}

bool RaceJudge::settle(LogJudge& log) {
  OrderSearch search(burst_, log);
  if (!search.find()) fail_with(search.describe_failure());
  for (const Change& change : search.changes()) {
    log.begin_change(change);
    log.end_change();
  }
  const bool size_may_lag = search.has_racing_truncate();
  burst_.clock = burst_.changes = burst_.observations = 0;
  return size_may_lag;
}

void BoundsJudge::end_observation(const Observation& observation) {
  const bool is_size = observation.type == Type::size || observation.type == Type::cached_size;
  if (is_size && observation.offset > capacity_) fail("the size is reported as {}", observation.offset);
}

}  // namespace differential
