/// The reply to "locks": the resources of this node's lock manager.
#pragma once

#include "fs/control/reports/status.h"

namespace corral::reports {

struct LockOwner {
  std::uint32_t slot = 0;
  std::optional<std::uint64_t> lock{};
  std::optional<std::uint64_t> owner{};  ///< instead of `lock`, for a range
};
JSON_KEYS(LockOwner, slot, lock, owner)

struct Lock {
  Flat<LockOwner> owner{};
  Nullable<std::string> granted{};
  Nullable<std::string> requested{};
  std::int64_t for_ms = 0;
  std::vector<LockOwner> waits_for{};
};
JSON_KEYS(Lock, owner, granted, requested, for_ms, waits_for)

struct Range {
  Flat<LockOwner> owner{};
  std::uint32_t process = 0;
  std::string mode{};
  std::uint64_t first = 0;
  std::uint64_t last = 0;
  bool waiting = false;
  std::int64_t for_ms = 0;
  std::vector<LockOwner> waits_for{};
};
JSON_KEYS(Range, owner, process, mode, first, last, waiting, for_ms, waits_for)

struct Resource {
  std::string lockspace{};
  std::string resource{};
  std::optional<std::string> type{};
  std::optional<std::uint64_t> number{};
  std::optional<std::string> path{};  ///< added by the command
  Nullable<std::uint32_t> master{};
  std::vector<std::uint32_t> blocked_by{};
  std::vector<Lock> locks{};
  std::vector<Range> ranges{};
};
JSON_KEYS(Resource, lockspace, resource, type, number, path, master, blocked_by, locks, ranges)

struct LockManager {
  std::uint32_t slot = 0;
  std::uint64_t view = 0;
  std::string lock_manager{};
  std::uint64_t resources_left_out = 0;
  std::map<std::string, std::string> names{};  ///< of the nodes, by slot
};
JSON_KEYS(LockManager, slot, view, lock_manager, resources_left_out, names)

struct Locks {
  std::vector<std::string> glocks_waited_for{};
  std::vector<Resource> resources{};
  std::optional<Flat<LockManager>> manager{};
  std::vector<Contended> contended{};
  std::uint64_t waiting_requests = 0;  ///< of this node, for any lock
};
JSON_KEYS(Locks, glocks_waited_for, resources, manager, contended, waiting_requests)

}  // namespace corral::reports
