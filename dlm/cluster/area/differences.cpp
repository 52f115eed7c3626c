#include "dlm/cluster/area/differences.h"

#include <algorithm>
#include <array>
#include <cstring>

#include <fmt/format.h>
#include <fmt/ranges.h>

namespace corral::cluster {

namespace {
/// An option that voids a guarantee unless all nodes agree on it.
struct SharedOption {
  std::string_view option;
  std::string_view consequence;
  bool only_for_writers;
};
constexpr std::array kSharedOptions{
    SharedOption{"localflocks", "two nodes can hold the same exclusive file lock", false},
    SharedOption{"noacl", "an ACL does not keep a user out on every node", false},
    SharedOption{"quota=on", "quota limits can be exceeded, and the usage may be miscounted", true},
    SharedOption{"quota=account", "the usage of quotas may be miscounted", true},
    SharedOption{"onloss=wait", "guests do not survive a fence on every node", true}};

bool is_older_release(const std::string& one, const std::string& other) {
  return strverscmp(one.c_str(), other.c_str()) < 0;
}

void find_older_releases(const std::vector<const Slot*>& nodes, std::string newest, std::vector<Difference>& found) {
  for (const Slot* slot : nodes)
    if (is_older_release(newest, slot->settings.release)) newest = slot->settings.release;
  for (const Slot* slot : nodes) {
    const bool is_retired = slot->rules < kRulesOfSettings;
    if (!is_retired && !is_older_release(slot->settings.release, newest)) continue;
    found.push_back(
        {fmt::format("node {} runs an older release, {}", slot->name, release_of(*slot)),
         is_retired ? upgrade_path(slot->protocols(), {}) : "install the new package there, and run corral upgrade"});
  }
}

void find_mixed_option(const std::vector<const Slot*>& nodes, const SharedOption& shared,
                       std::vector<Difference>& found) {
  std::vector<std::string> with;
  std::vector<std::string> without;
  for (const Slot* slot : nodes) {
    const std::string& options = slot->settings.mount_options;
    if (slot->rules < kRulesOfSettings || (shared.only_for_writers && has_option(options, "ro"))) continue;
    (has_option(options, shared.option) ? with : without).push_back(slot->name);
  }
  if (with.empty() || without.empty()) return;
  found.push_back({fmt::format("option {} is in effect on {}, but not on {}, so {}", shared.option,
                               fmt::join(with, ", "), fmt::join(without, ", "), shared.consequence),
                   shared.option.starts_with("quota")
                       ? "unmount the volume everywhere, run corral quota check -y DEVICE, and mount all nodes alike"
                       : "mount all nodes alike"});
}
}  // namespace

std::string release_of(const Slot& slot) {
  return slot.rules >= kRulesOfSettings ? slot.settings.release : "0.3.0 or older";
}

bool has_option(std::string_view options, std::string_view option) {
  return fmt::format(",{},", options).contains(fmt::format(",{},", option));
}

std::vector<Difference> find_differences(const Observation& seen, const std::string& own_release) {
  std::vector<const Slot*> nodes;
  for (const ObservedNode& node : seen.nodes)
    if (node.alive() && !node.slot.alone) nodes.push_back(&node.slot);
  std::vector<Difference> found;
  find_older_releases(nodes, own_release, found);
  for (const SharedOption& shared : kSharedOptions)
    find_mixed_option(nodes, shared, found);
  for (const Slot* slot : nodes) {
    if (slot->settings.needs_mount)
      found.push_back({fmt::format("node {} does not have the volume's current mount options", slot->name),
                       "unmount the volume there, and mount it again"});
    const std::uint32_t timeout_ms = slot->settings.timeout_ms;
    if (slot->rules >= kRulesOfSettings && timeout_ms != seen.header.settings.failure_timeout_ms)
      found.push_back({fmt::format("node {} still has a failure timeout of {} ms", slot->name, timeout_ms),
                       "it follows the change by itself, at the latest when that time has passed"});
    if (slot->settings.watchdog_differs)
      found.push_back({fmt::format("the watchdog of node {} does not run with the failure timeout", slot->name),
                       "see that node's log, and set a failure-timeout that its watchdog supports"});
  }
  return found;
}

}  // namespace corral::cluster
