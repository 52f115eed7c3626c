#include "test/sim/kernel/file_oracle.h"

#include <algorithm>
#include <cstring>
#include <ranges>
#include <vector>

#include <fmt/ranges.h>

namespace corral::sim {

std::string cells_of(std::string_view bytes) {
  std::string cells;
  for (; !bytes.empty(); bytes.remove_prefix(std::min(bytes.size(), kCellBytes))) {
    const bool whole = bytes.size() >= kCellBytes && std::memcmp(bytes.data(), bytes.data() + 1, kCellBytes - 1) == 0;
    cells += !whole ? '?' : bytes.front() == '\0' ? '.' : bytes.front();
  }
  return cells;
}

bool FileOracle::is_done(const State& state, ChangeId id) {
  const auto found = state.begun.find(id);
  return found != state.begun.end() && found->second.left == 0;
}

FileOracle::State FileOracle::advance(State state, ChangeId id, const CellChange& change) {
  using Kind = CellChange::Kind;
  std::string& content = state.content;
  const Progress first{.next = change.kind == Kind::append ? content.size() : change.at, .left = change.cells};
  Progress& progress = state.begun.try_emplace(id, first).first->second;
  std::size_t part =
      change.by_pages ? std::min(progress.left, kCellsPerPage - progress.next % kCellsPerPage) : progress.left;
  char value = change.value;
  if (change.kind == Kind::copy) {
    part = 1;
    value = content.at(change.from + progress.next - change.at);
  }
  const std::size_t end = progress.next + part;
  if (change.kind == Kind::truncate || (change.kind != Kind::punch && end > content.size())) content.resize(end, '.');
  for (std::size_t at = progress.next; at < std::min(end, content.size()); ++at)
    content[at] = value;
  progress = {.next = end, .left = progress.left - part};
  return state;
}

FileOracle::ChangeId FileOracle::begin(CellChange change) {
  in_flight_.emplace(++last_id_, change);
  for (std::vector<State> work(states_.begin(), states_.end()); !work.empty();) {
    const State state = std::move(work.back());
    work.pop_back();
    for (const auto& [id, pending] : in_flight_) {
      if (is_done(state, id)) continue;
      if (const auto [next, is_new] = states_.insert(advance(state, id, pending)); is_new) work.push_back(*next);
    }
  }
  // The kernel adds an append's length to the i_size that it has.
  if (change.kind == CellChange::Kind::append)
    for (const std::size_t size : std::set(recent_sizes_))
      recent_sizes_.insert(size + change.cells);
  lags_ |= allows_lag_ && in_flight_.size() > 1;
  for (const State& state : states_)
    recent_sizes_.insert(state.content.size());
  for (Observation* observation : observations_)
    observation->look();
  return last_id_;
}

void FileOracle::allow_lag(bool allowed) {
  allows_lag_ = allowed;
  lags_ = false;
  recent_sizes_.clear();
}

void FileOracle::end(ChangeId id) {
  in_flight_.erase(id);
  for (State state : std::exchange(states_, {})) {
    if (!is_done(state, id)) continue;
    state.begun.erase(id);
    states_.insert(std::move(state));
  }
}

void FileOracle::abandon(ChangeId id) {
  in_flight_.erase(id);
  for (State state : std::exchange(states_, {})) {
    state.begun.erase(id);
    states_.insert(std::move(state));
  }
}

std::size_t FileOracle::least_size() const {
  if (lags_) return *recent_sizes_.begin();
  return std::ranges::min(states_ | std::views::transform([](const State& state) { return state.content.size(); }));
}

std::size_t FileOracle::greatest_size() const {
  return std::ranges::max(states_ | std::views::transform([](const State& state) { return state.content.size(); }));
}

FileOracle::Observation::Observation(FileOracle& oracle) : oracle_(oracle) {
  oracle_.observations_.push_back(this);
  look();
}

void FileOracle::Observation::look() {
  met_change_ |= !oracle_.in_flight_.empty() || oracle_.lags_;
  for (const auto& [id, change] : oracle_.in_flight_)
    met_truncate_ |= change.kind == CellChange::Kind::truncate;
  for (const State& state : oracle_.states_) {
    contents_.insert(state.content);
    sizes_.insert(state.content.size());
  }
  if (oracle_.lags_) sizes_.insert(oracle_.recent_sizes_.begin(), oracle_.recent_sizes_.end());
}

template <class Fits>
bool FileOracle::Observation::any(Fits fits) const {
  return std::ranges::any_of(contents_, fits);
}

bool FileOracle::Observation::size(std::size_t cells) const {
  return sizes_.contains(cells);
}

bool FileOracle::Observation::read(std::size_t at, std::size_t wanted, const std::string& found, bool atomic) {
  const auto explains = [&](const std::string& content) {
    return content.substr(std::min(at, content.size()), wanted) == found;
  };
  if (!met_change_) {
    // The file has stood still, so this read decides among the orders of earlier changes.
    if (std::ranges::none_of(oracle_.states_, explains, &State::content)) return false;
    std::erase_if(oracle_.states_, [&](const State& state) { return !explains(state.content); });
    return true;
  }
  if (atomic) return any(explains);
  for (std::size_t i = 0; i < found.size(); ++i)
    if (!any([&](const std::string& content) { return at + i < content.size() && content[at + i] == found[i]; }))
      return false;
  return found.size() == wanted || *sizes_.begin() <= at + found.size();
}

void FileOracle::Observation::commit_to_size(std::size_t cells) {
  if (!met_truncate_) std::erase_if(oracle_.states_, [&](const State& state) { return state.content.size() < cells; });
}

bool FileOracle::Observation::load(std::size_t at, std::optional<char> found) const {
  const std::size_t page = at / kCellsPerPage * kCellsPerPage;
  if (!found) return *sizes_.begin() <= page;
  // The rest of the last page reads as zeros. So does a page that a truncate has yet to unmap.
  return any([&](const std::string& content) {
    return at < content.size() ? *found == content[at] : *found == '.' && (page < content.size() || met_change_);
  });
}

bool FileOracle::Observation::hole(std::size_t at) const {
  return any([at](const std::string& content) { return at >= content.size() || content[at] == '.'; });
}

std::string FileOracle::Observation::describe() const {
  constexpr std::size_t kMostShown = 8;
  return fmt::format("the file has held \"{}\"{}", fmt::join(contents_ | std::views::take(kMostShown), "\" or \""),
                     contents_.size() > kMostShown ? " or more" : "");
}

}  // namespace corral::sim
