// The table of a mount's glocks: lookup, blocking callbacks and LRU eviction.
#include <algorithm>
#include <utility>
#include <vector>

#include "base/memory/memory_reserve.h"
#include "fs/core/locks/glock.h"

namespace corral {

namespace {
/// One glock plus its table entry.
constexpr std::size_t kGlockBytes = sizeof(Glock) + 64;
}  // namespace

GlockTable::GlockTable(Executor& executor, LockSpace* lock_space)
    : executor_(executor),
      lock_space_(lock_space != nullptr ? *lock_space : alone_),
      standing_mode_(lock_space_.standing_mode()),
      changes_(std::make_unique<Scope>(executor)) {
  lock_space_.set_client(this);
}

GlockTable::~GlockTable() {
  lock_space_.set_client(nullptr);
  changes_.reset();
  idle_.clear();
  unneeded_.clear();
  for (const auto& [name, glock] : glocks_)
    CHECK_INVARIANT(glock->is_idle());
}

void GlockTable::set_keeper(GlockKeeper* keeper, BlockCache* cache) {
  keeper_ = keeper;
  cache_ = cache;
}

GlockRef GlockTable::get(GlockType type, std::uint64_t number) {
  GlockName name{type, number};
  auto& glock = glocks_[name];
  if (glock == nullptr) glock.reset(new Glock(*this, name, standing_mode_));
  return GlockRef(glock.get());
}

const Glock* GlockTable::find(GlockName name) const {
  const auto found = glocks_.find(name);
  return found != glocks_.end() ? found->second.get() : nullptr;
}

bool GlockTable::visit(std::size_t& position, std::size_t count, const std::function<void(Glock&)>& visitor) {
  for (const std::size_t end = std::min(position + count, glocks_.bucket_count()); position < end; ++position)
    for (auto entry = glocks_.begin(position); entry != glocks_.end(position); ++entry)
      visitor(*entry->second);
  return position < glocks_.bucket_count();
}

void GlockTable::release(GlockName name) {
  const Glock* found = find(name);
  if (found == nullptr || found->held_by_anyone() || found->contended() || found->is_converting() || settled_) return;
  get(name.type, name.number)->request_demote(GlockMode::exclusive);
}

void GlockTable::abandon() {
  lock_space_.set_client(nullptr);
  changes_.reset();
}

void GlockTable::refuse() {
  refusing_ = true;
  for (const auto& [name, glock] : glocks_)
    glock->fail_waiters();
}

void GlockTable::blocked(GlockName name, GlockMode wanted) {
  if (refusing_ || settled_) return;
  ++counters_.callbacks;
  auto found = glocks_.find(name);
  if (found != glocks_.end()) {
    GlockRef glock(found->second.get());
    glock->request_demote(wanted);
    if (glock->demote_) glock->demote_->is_remote = true;
  }
  const auto tell = operations_of(name).wanted;
  if (wanted == GlockMode::exclusive && tell != nullptr) (keeper_->*tell)(name);
}

bool GlockTable::is_at_work(GlockName name) const {
  const auto found = glocks_.find(name);
  if (found == glocks_.end()) return false;
  if (name.type == GlockType::data && has_dirtiable_pages && has_dirtiable_pages(BlockNo(name.number))) return true;
  const Glock& glock = *found->second;
  return glock.held_by_anyone() || glock.use_.is_changing(glock.now(), hand_over_);
}

void GlockTable::wait_no_more() {
  if (refusing_ || std::exchange(waits_no_more_, true)) return;
  std::vector<GlockRef> busy;
  for (const auto& [name, glock] : glocks_)
    if (glock->contended() || glock->state_ != GlockState::stable) busy.emplace_back(glock.get());
  std::ranges::sort(busy, {}, [](const GlockRef& glock) { return glock->name(); });
  for (const GlockRef& glock : busy) {
    if (glock->is_converting()) lock_space_.cancel(glock->name());
    glock->run_queue();
    glock->change_ended_.notify_all();
  }
}

std::uint64_t GlockTable::memory_bytes() const {
  return glocks_.size() * kGlockBytes + lock_space_.memory_bytes();
}

bool GlockTable::too_many_idle() const {
  const std::uint64_t bytes_each = memory_bytes() / glocks_.size();
  return (idle_.size() + unneeded_.size()) * bytes_each > cache_limit(idle_limit_bytes_);
}

void GlockTable::note_idle(Glock& glock) {
  const bool may_release = !refusing_ && !settled_ && changes_ != nullptr;
  if (!may_release || glock.is_linked()) return;
  idle_like(glock).push_back(glock);
  for (std::size_t evicted = 0; too_many_idle() && may_evict_more(evicted); ++evicted) {
    GlockRef oldest(&(unneeded_.empty() ? idle_ : unneeded_).front());  // this removes it from the list
    oldest->request_demote(GlockMode::exclusive);
  }
}

void GlockTable::release_unneeded() {
  std::vector<GlockRef> unneeded;
  while (!unneeded_.empty())
    unneeded.emplace_back(&unneeded_.front());  // this removes it from the list
  for (const GlockRef& glock : unneeded)
    glock->request_demote(GlockMode::exclusive);
}

Task<void> GlockTable::release_all(GlockType type) {
  std::vector<GlockRef> unused;
  for (const auto& [name, glock] : glocks_) {
    if (name.type == type && !glock->held_by_anyone() && !glock->contended()) unused.emplace_back(glock.get());
  }
  std::ranges::sort(unused, {}, [](const GlockRef& glock) { return glock->name(); });
  for (const GlockRef& glock : unused)
    glock->request_demote(GlockMode::exclusive);
  for (const GlockRef& glock : unused) {
    while (glock->state_ != GlockState::stable && glock->state_ != GlockState::trying)
      co_await glock->change_ended_.wait();
  }
}

Task<void> GlockTable::settle() {
  settled_ = true;
  co_await changes_->join();
}

Task<void> GlockTable::leave() {
  lock_space_.set_client(nullptr);
  CHECK_INVARIANT(changes_ == nullptr || changes_->running() == 0);
  co_await lock_space_.leave();
  idle_.clear();
  unneeded_.clear();
  std::erase_if(glocks_, [](const auto& item) { return item.second->is_idle(); });
  for (const auto& [name, glock] : glocks_)
    glock->node_mode_ = standing_mode_;
}

std::vector<std::string> GlockTable::waiting() const {
  static constexpr const char* kModes[] = {"UN", "SH", "DF", "EX"};
  std::vector<std::string> lines;
  for (const auto& [name, glock] : glocks_) {
    // An iopen glock stays wanted after each probe, and no node waits for it.
    const bool is_wanted = glock->demote_ && name.type != GlockType::iopen;
    if (glock->queue_.empty() && !glock->is_converting() && !is_wanted) continue;
    lines.push_back(fmt::format(
        "{}: type {} number {}, node has {}, {} holders{}{}{}", glock->describe(), static_cast<int>(name.type),
        name.number, kModes[static_cast<int>(glock->node_mode_)], glock->use_.describe(),
        glock->queue_.empty() ? "" : ", has waiters", glock->is_converting() ? ", converting" : "",
        glock->demote_ ? fmt::format(", demoting to {}", kModes[static_cast<int>(glock->demote_->to)]) : ""));
  }
  std::ranges::sort(lines);
  return lines;
}

}  // namespace corral
