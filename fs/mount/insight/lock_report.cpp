#include "fs/mount/insight/lock_report.h"

#include <algorithm>

#include "base/json_fields.h"
#include "fs/mount/insight/file_names.h"
#include "fs/node/wait_reasons.h"

namespace corral {

using nlohmann::json;

namespace {
/// Of one lock, on each node.
constexpr std::size_t kMostHolders = 8;

/// Identifies what a request waits for. Requests of one node that wait for the same glock have the same key.
json key_of(const Activity::LockWait& wait, NodeId slot) {
  if (!wait.file_lock) return {{"slot", slot.value}, {"glock", wait.glock}};
  return {{"slot", slot.value},
          {"inode", wait.inode.value},
          {"flock", wait.file_lock->kind == FileLockKind::flock},
          {"write", wait.file_lock->mode == FileLockMode::write},
          {"first", wait.file_lock->first},
          {"last", wait.file_lock->last},
          {"owner", wait.file_lock->owner}};
}

bool is_in_way_of(const json& key, NodeId slot, const FileLock& held) {
  using json_fields::flag;
  using json_fields::number;
  const bool is_own = number(key, "slot") == slot.value && number(key, "owner") == held.owner;
  return !is_own && flag(key, "flock") == (held.kind == FileLockKind::flock) &&
         (flag(key, "write") || held.mode == FileLockMode::write) && held.first <= number(key, "last") &&
         number(key, "first") <= held.last;
}

json describe_held(NodeId slot, const FileLock& held) {
  return {{"slot", slot.value},
          {"mode", held.mode == FileLockMode::write ? "write" : "read"},
          {"first", held.first},
          {"last", held.last}};
}

const char* mode_in_words(GlockMode mode) {
  return mode == GlockMode::exclusive ? "exclusive" : mode == GlockMode::deferred ? "deferred" : "shared";
}

std::optional<BlockNo> inode_of_key(const json& key) {
  if (key.contains("inode")) return BlockNo(json_fields::number(key, "inode"));
  const std::optional<GlockName> glock = glock_called(json_fields::text(key, "glock"));
  const bool is_of_inode =
      glock && (glock->type == GlockType::inode || glock->type == GlockType::data || glock->type == GlockType::iopen);
  return is_of_inode ? std::optional(BlockNo(glock->number)) : std::nullopt;
}

/// The constructor copies all state of the locks, so that the reply shows one moment.
class HolderReport {
 public:
  HolderReport(const InsightParts& parts, const json& wanted)
      : parts_(parts), self_(parts.queries.self().node), names_(parts.filesystem) {
    std::size_t left_out = 0;
    waits_ = parts.front.activity().lock_waits(kMostLockWaits, left_out);
    if (parts.node != nullptr) reasons_.emplace(*parts.node);
    for (const json& key : wanted) {
      if (locks_.size() == kMostLockWaits) break;
      Lock& lock = locks_.emplace_back(Lock{.inode = inode_of_key(key)});
      if (lock.inode) names_.want(*lock.inode);
      if (key.contains("inode"))
        find_file_lock_holders(key, lock);
      else
        find_glock_holders(key, lock);
    }
  }

  Task<json> make() {
    const Time due = parts_.executor.now() + kSearchLimit;
    ProcessFinder::Search search{.threads = {}, .files = {}, .with_ancestors = true};
    for (const Activity::LockWait& wait : waits_) {
      search.threads.insert(wait.thread);
      names_.want(wait.inode);
    }
    search.files = names_.unnamed();
    for (const Lock& lock : locks_) {
      for (const Holder& holder : lock.here) {
        search.threads.insert(holder.thread);
        if (holder.is_of_file) search.files.insert(*lock.inode);
      }
    }
    found_ = co_await parts_.processes.identify(std::move(search), due);
    names_.learn(found_);
    // flock(1) may exit, and leave the lock to the processes that share its descriptor.
    std::set<BlockNo> orphaned;
    for (const Lock& lock : locks_)
      for (const Holder& holder : lock.here)
        if (holder.is_of_file && !still_has(holder, *lock.inode)) orphaned.insert(*lock.inode);
    users_ = co_await parts_.processes.find_users(std::move(orphaned), due);
    names_.learn(users_);

    json reply = {
        {"locks", json::array()}, {"waiters", json::array()}, {"trouble", reasons_ ? reasons_->of_node() : ""}};
    for (const Lock& lock : locks_)
      reply["locks"].push_back(describe_lock(lock));
    for (const Activity::LockWait& wait : waits_)
      if (!wait.retries || !found_ || facts_of(wait.thread) != nullptr)
        reply["waiters"].push_back(describe_waiter(wait));
    co_return reply;
  }

 private:
  struct Holder {
    json entry;
    std::uint32_t thread;
    bool is_of_file;
  };
  struct Lock {
    std::optional<BlockNo> inode;
    std::vector<Holder> here{};
    json elsewhere = json::array();
    std::optional<NodeId> master{};
    std::size_t more_here = 0;
  };

  void find_glock_holders(const json& key, Lock& lock) const {
    const std::optional<GlockName> name = glock_called(json_fields::text(key, "glock"));
    if (!name) return;
    const NodeId waiter(static_cast<std::uint32_t>(json_fields::number(key, "slot")));
    const Glock* glock = parts_.filesystem.glocks().find(*name);
    if (glock != nullptr && glock->node_mode() != GlockMode::unlocked &&
        (waiter == self_ ? glock->held_by_anyone() : glock->wanted_elsewhere()))
      lock.here.push_back(
          {{{"slot", self_.value}, {"mode", mode_in_words(glock->node_mode())}}, glock->recent_thread(), false});
    if (!reasons_) return;
    const WaitReasons::Blockers blockers = reasons_->of_glock(*name, waiter);
    lock.master = blockers.master;
    for (const NodeId other : blockers.in_the_way)
      lock.elsewhere.push_back({{"slot", other.value}});
  }

  void find_file_lock_holders(const json& key, Lock& lock) {
    const auto [held, is_new] = held_.try_emplace(*lock.inode);
    if (is_new) held->second = parts_.front.held_file_locks().on(*lock.inode);
    for (const FileLock& one : held->second) {
      if (!is_in_way_of(key, self_, one)) continue;
      if (lock.here.size() < kMostHolders)
        lock.here.push_back({describe_held(self_, one), one.process, true});
      else
        ++lock.more_here;
    }
    if (!reasons_) return;
    const bool is_flock = json_fields::flag(key, "flock");
    const dlm::ResourceName name(is_flock ? kFileLocks : kPosixLocks, fmt::format("{:x}", lock.inode->value));
    const auto resource = std::ranges::find(reasons_->waited_for().resources, name, &dlm::DumpedResource::name);
    if (resource == reasons_->waited_for().resources.end()) return;
    if (resource->master) lock.master = resource->master->node;
    for (const dlm::DumpedRange& dumped : resource->ranges) {
      const dlm::HeldRange& range = dumped.range;
      const FileLock one{.kind = is_flock ? FileLockKind::flock : FileLockKind::record,
                         .mode = range.mode == dlm::RangeMode::write ? FileLockMode::write : FileLockMode::read,
                         .first = range.range.first,
                         .last = range.range.last,
                         .owner = range.owner.id};
      const NodeId slot = range.owner.node.node;
      if (dumped.waiting || lock.elsewhere.size() == kMostHolders || !is_in_way_of(key, slot, one)) continue;
      lock.elsewhere.push_back(describe_held(slot, one));
      lock.elsewhere.back()["process"] = {{"pid", range.process}};
    }
  }

  const ProcessFacts* facts_of(std::uint32_t thread) const {
    return found_ && found_->contains(thread) ? &found_->at(thread) : nullptr;
  }

  bool still_has(const Holder& holder, BlockNo inode) const {
    const ProcessFacts* facts = facts_of(holder.thread);
    return facts != nullptr && facts->files.contains(inode);
  }

  json process_of(std::uint32_t thread) const {
    if (const ProcessFacts* facts = facts_of(thread)) return describe_process(*facts);
    return thread != 0 && !found_ ? json{{"pid", thread}} : json();
  }

  bool waits_for_file(std::uint32_t process, BlockNo inode, bool or_descendant) const {
    return std::ranges::any_of(waits_, [&](const Activity::LockWait& wait) {
      const ProcessFacts* facts = facts_of(wait.thread);
      return wait.file_lock && wait.inode == inode && facts != nullptr &&
             (facts->process == process || (or_descendant && std::ranges::count(facts->ancestors, process) != 0));
    });
  }

  /// The processes that may have inherited a lock. A shell has the file open while its flock(1) is still waiting, so it
  /// counts only if no other process does.
  std::vector<json> heirs_of(BlockNo inode) const {
    std::vector<json> heirs;
    if (!users_) return heirs;
    for (const bool or_descendant : {true, false}) {
      for (const auto& [id, user] : *users_)
        if (user.files.contains(inode) && !waits_for_file(id, inode, or_descendant))
          heirs.push_back(describe_process(user));
      if (!heirs.empty()) break;
    }
    return heirs;
  }

  json describe_lock(const Lock& lock) const {
    json holders = json::array();
    for (const Holder& holder : lock.here) {
      const bool is_inherited = holder.is_of_file && !still_has(holder, *lock.inode);
      std::vector<json> processes = is_inherited ? heirs_of(*lock.inode) : std::vector<json>();
      if (processes.empty()) processes.push_back(process_of(holder.thread));
      for (json& process : processes) {
        json entry = holder.entry;
        entry["process"] = std::move(process);
        if (holders.size() < kMostHolders && std::ranges::count(holders, entry) == 0)
          holders.push_back(std::move(entry));
      }
    }
    return {{"holders", std::move(holders)},
            {"more_holders", lock.more_here},
            {"elsewhere", lock.elsewhere},
            {"master", lock.master ? json(lock.master->value) : json()},
            {"path", lock.inode ? names_.path_of(*lock.inode) : ""}};
  }

  json describe_waiter(const Activity::LockWait& wait) const {
    const ProcessFacts* facts = facts_of(wait.thread);
    const char* operation = protocol::opcode_name(wait.opcode);
    const json key = key_of(wait, self_);
    const std::optional<BlockNo> locked = inode_of_key(key);
    return {{"lock", key},
            {"thread", wait.thread},
            {"retries", wait.retries},
            {"process", wait.thread != 0 ? process_of(wait.thread) : json{{"pid", 0}, {"command", "[kernel]"}}},
            {"ancestors", facts != nullptr ? facts->ancestors : std::vector<std::uint32_t>()},
            {"operation", operation != nullptr ? operation : ""},
            {"for_ms", static_cast<std::uint64_t>(wait.since / std::chrono::milliseconds(1))},
            {"inode", locked.value_or(wait.inode).value},
            {"path", locked ? "" : names_.path_of(wait.inode)}};
  }

  const InsightParts& parts_;
  NodeId self_;
  FileNames names_;
  std::optional<WaitReasons> reasons_;
  std::vector<Activity::LockWait> waits_;
  std::vector<Lock> locks_;
  std::map<BlockNo, std::vector<FileLock>> held_;
  ProcessFinder::Found found_;
  ProcessFinder::Found users_;
};
}  // namespace

json report_waits(const InsightParts& parts) {
  std::size_t left_out = 0;
  json waits = json::array();
  for (const Activity::LockWait& wait : parts.front.activity().lock_waits(kMostLockWaits, left_out))
    waits.push_back({{"lock", key_of(wait, parts.queries.self().node)},
                     {"for_ms", static_cast<std::uint64_t>(wait.since / std::chrono::milliseconds(1))}});
  return {{"waits", std::move(waits)}, {"left_out", left_out}, {"local_locks", !parts.front.serves_file_locks()}};
}

Task<json> report_holders(const InsightParts& parts, json wanted) {
  HolderReport report(parts, wanted);
  co_return co_await report.make();
}

}  // namespace corral
