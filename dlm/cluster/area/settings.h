/// The cluster's settings as operators name and write them.
#pragma once

#include <array>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/result.h"
#include "dlm/cluster/area/area_format.h"

namespace corral::cluster {

/// Every setting with its value, in the order in which they are shown: "failure-timeout" ("5s", "1500ms"), "quorum"
/// ("last-man-standing", "majority"), "port", "fence" ("scsi-pr", "agent:fence_ipmilan", "watchdog", "manual"),
/// "fence-agent-options" ("ipaddr={node}-bmc login=admin"; may be empty), "health-program"
/// ("/usr/local/sbin/ping-gateway"; may be empty), "health-interval" ("2s"), "health-failures" and "mount-options" (may
/// be empty).
std::vector<std::pair<std::string, std::string>> describe_settings(const Settings& settings);

/// The settings with one changed. EINVAL with what is allowed for an unknown name or a value that does not fit. In
/// mount options it expands the names of profiles, but does not check the rest (fs/mount/options/volume_options.h).
Result<Settings> with_setting(Settings settings, std::string_view name, std::string_view value);

/// Whether running nodes follow a change of this setting.
bool can_change_online(std::string_view name);

/// Mount options for one use of a volume. With each, a node returns from a fence or crash without an operator.
struct Profile {
  std::string_view name;
  std::string_view mount_options;
};
constexpr std::array kProfiles{Profile{"database", "oncrash=restart,lockholders=kill,lostwriters=kill"},
                               Profile{"vm", "oncrash=restart,lockholders=kill,onloss=wait,noatime"},
                               Profile{"files", "oncrash=restart,lockholders=kill"}};

/// In a value of the fence agent's options it stands for the name of the node that is to be fenced.
constexpr std::string_view kNodePlaceholder = "{node}";
/// The agent's options that name that node.
constexpr std::array<std::string_view, 3> kNodeOptions{"plug", "port", "nodename"};
/// The words of "fence-agent-options", each "key=value".
std::vector<std::string_view> agent_options(std::string_view options);

}  // namespace corral::cluster
