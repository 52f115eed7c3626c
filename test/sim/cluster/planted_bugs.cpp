#include "test/sim/cluster/planted_bugs.h"

#include <algorithm>
#include <array>

#if defined(CORRAL_PLANT_BUGS)
#include "test/planted/planted_bug.h"
#endif

namespace corral::sim {

namespace {
constexpr std::array<KnownFinding, CORRAL_PLANTED_BUGS> kFindings = {{
    {"assumed-reply", "kernel-names", 11},
    {"blind-joiner", "snapshots", 1},
    {"cached-header", "power", 6},
    {"careless-reader", "any", 6},
    {"copy-as-original", "copies", 1},
    {"deep-queue", "slow-disk", 2},
    {"demote-keeps-cache", "any", 1},
    {"demote-without-write", "any", 1},
    {"dropped-callback", "any", 2},
    {"early-release", "kernel-kills", 4},
    {"early-tail", "any", 3},
    {"early-write-back", "any", 1},
    {"false-size", "kernel-b", 1},
    {"fencing-without-abort", "isolation", 69},
    {"first-mounter-skips-replay", "power", 5},
    {"forgotten-orphans", "deaths", 2},
    {"free-in-use", "mixed", 9, 8},
    {"fsync-without-data", "power", 19, 1},
    {"fsync-without-log", "power", 5, 1},
    {"grant-early", "any", 1},
    {"hasty-flush", "kernel-kills", 17},
    {"hasty-free-chunk", "snapshots", 2},
    {"hasty-judge", "stall", 1},
    {"hasty-short-read", "kernel-b", 18},
    {"hasty-timeout", "timeouts", 42},
    {"hasty-yield", "timeouts", 69},
    {"hoarded-blocks", "any", 2},
    {"ignored-carrier", "bad-link", 6},
    {"impatient-leader", "isolation", 11},
    {"impatient-outage", "outage", 2},
    {"impatient-pin", "kernel-b", 16},
    {"leaked-block", "any", 2},
    {"lease-left-behind", "kernel-names", 1},
    {"lingering-removal", "kernel-names", 11},
    {"lost-revoke", "power", 17, 1},
    {"lost-statfs-change", "any", 1},
    {"lost-wakeup", "any", 1},
    {"many-votes", "majority", 1},
    {"metadata-before-data", "power", 8, 1},
    {"mistaken-for-recovered", "deaths", 2},
    {"no-marker", "kernel-slots", 11},
    {"no-notice", "kernel-b", 1},
    {"orphaned-write", "kernel-kills", 3},
    {"outdated-punch", "rejoin", 5},
    {"pretended-fencing", "deaths", 2},
    {"raise-without-barrier", "kernel-b", 14},
    {"read-lock-gap", "rejoin", 1},
    {"release-by-owner", "kernel-kills", 34},
    {"renewed-owner", "kernel-names", 6},
    {"replay-ignores-revokes", "power", 5, 1},
    {"replay-skips-blocks", "any", 3},
    {"replay-skips-flush", "any", 7},
    {"resizing-attributes", "kernel-b", 18},
    {"reused-generation", "rejoin", 1},
    {"reused-node-id", "rejoin", 1},
    {"silent-holders", "any", 1},
    {"silent-rollback", "rejoin", 1},
    {"skip-flush", "any", 10},
    {"skipped-replay", "deaths", 7},
    {"stale-append-size", "any", 6},
    {"stale-group-counts", "any", 1},
    {"stale-size-at-open", "kernel-b", 4},
    {"stuck-tail", "any", 2},
    {"ties-by-name", "bad-link", 160},
    {"trusted-link", "small-packets", 5},
    {"unblocked-dead", "any", 2},
    {"unchecked-store", "snapshots", 1},
    {"uncommitted-revokes", "power", 19},
    {"unfenced-recovery", "deaths", 2},
    {"ungated-discard", "snapshots", 5},
    {"unheld-writes", "paths", 3},
    {"unkillable-wait", "killed", 1},
    {"unlimited-lease", "isolation", 11},
    {"unpinned-eviction", "kernel-b", 9},
    {"unprobed-links", "bad-link", 15},
    {"unproven-path", "paths", 1},
    {"unrecorded-abandonment", "snapshots", 32},
    {"unrecorded-dentry", "kernel-names", 1},
    {"unrepeated-punch", "rejoin", 5},
    {"unreported-locks", "any", 1},
    {"unreported-operations", "deaths", 19},
    {"unretried-command", "outage", 2},
    {"unrevoked-dentry", "kernel-names", 1},
    {"unrevoked-hand-over", "deaths", 44},
}};
}  // namespace

std::vector<KnownFinding> known_findings() {
  return {kFindings.begin(), kFindings.end()};
}

#if defined(CORRAL_PLANT_BUGS)
bool can_plant_bugs() {
  return true;
}

Result<> plant_bug(std::string_view name) {
  const auto* const found = std::ranges::find(kFindings, name, &KnownFinding::bug);
  if (found == kFindings.end()) return fail(EINVAL, "there is no bug {} to plant", name);
  planted_bug = found->bug;
  return {};
}
#else
bool can_plant_bugs() {
  return false;
}

Result<> plant_bug(std::string_view) {
  return fail(EOPNOTSUPP, "this program has no bugs planted: configure with -DCORRAL_PLANT_BUGS=ON");
}
#endif

}  // namespace corral::sim
