#include "fence/agent_fencer.h"

#include <algorithm>
#include <sstream>
#include <utility>

#include "base/disk/device_identity.h"
#include "base/process/trusted_program.h"
#include "dlm/cluster/area/settings.h"
#include "fence/acknowledgement.h"

namespace corral {

namespace {
// Exit statuses of action=status, and 0 of the others where they succeeded.
constexpr int kDone = 0;
constexpr int kOn = 0;
constexpr int kOff = 2;

std::string with_node(std::string_view option, std::string_view node) {
  std::string text(option);
  for (std::size_t at = 0; (at = text.find(cluster::kNodePlaceholder, at)) != std::string::npos; at += node.size())
    text.replace(at, cluster::kNodePlaceholder.size(), node);
  return text;
}
}  // namespace

Task<Result<std::string>> find_fence_agent(ProgramRunner& programs, std::string name) {
  Result<std::string> path = co_await programs.find(name);
  if (path) co_return path;
  co_return fail(path.error().code(),
                 "{}: nodes are fenced by this fence agent (setting fence): install it on every node (package "
                 "fence-agents), or choose another fencing method",
                 path.error().message());
}

std::vector<std::string> agent_scripts(std::string_view options, std::string_view node) {
  std::vector<std::string> scripts;
  for (const std::string_view option : cluster::agent_options(options)) {
    const std::string_view key = option.substr(0, option.find('='));
    // A name without a slash is found in the system's directories.
    if ((key.ends_with("_script") || key.ends_with("-script")) &&
        option.find('/', key.size()) != std::string_view::npos)
      scripts.push_back(with_node(option.substr(key.size() + 1), node));
  }
  return scripts;
}

Result<> check_agent_trusted(const std::string& path, std::string_view options) {
  TRY_VOID(check_program_trusted(path));
  for (const std::string& script : agent_scripts(options, cluster::kNodePlaceholder))
    TRY_VOID(check_program_trusted(script));
  return {};
}

Task<Result<>> check_fence_agent(ProgramRunner& programs, Device& device, cluster::Settings settings) {
  if (device.life_locks() != nullptr || settings.fence != cluster::FencePolicy::agent) co_return Result<>{};
  CO_TRY(const std::string path, co_await find_fence_agent(programs, settings.fence_agent));
  const Result<> trusted = check_agent_trusted(path, settings.fence_agent_options);
  if (!trusted) co_return std::unexpected(trusted.error().within("this node could not fence"));
  co_return Result<>{};
}

std::string agent_input(std::string_view options, std::string_view action, std::string_view node) {
  std::string input;
  const std::vector<std::string_view> given = cluster::agent_options(options);
  for (const std::string_view option : given)
    input += with_node(option, node) + '\n';
  for (const std::string_view key : cluster::kNodeOptions) {
    // Where the options say one of these they know better.
    const bool said = std::ranges::any_of(
        given, [key](std::string_view option) { return option.substr(0, option.find('=')) == key; });
    if (!said) input += fmt::format("{}={}\n", key, node);
  }
  return input + fmt::format("action={}\n", action);
}

AgentFencer::AgentFencer(FencingParts parts, cluster::Header header, std::string program)
    : parts_(std::move(parts)),
      header_(std::move(header)),
      program_(std::move(program)),
      time_(agent_time(header_.settings.fence_agent_options, "")) {}

/// An agent that does not describe itself can still fence.
Task<Result<>> AgentFencer::admit(Member self) {
  self_ = self;
  const Result<ProgramRun> described = co_await parts_.programs.run(program_, "action=metadata\n", time_, {});
  if (described) time_ = agent_time(header_.settings.fence_agent_options, described->output);
  co_return Result<>{};
}

Task<Result<>> AgentFencer::maintain(Users users) {
  fellows_.insert(users.members.begin(), users.members.end());
  co_return Result<>{};
}

/// Success where the victim writes to this disk, for all that can be known.
Task<Result<>> AgentFencer::check_same_disk(Member victim, cluster::Slot slot) {
  using cluster::SameDisk;
  const std::string name = slot.name;
  const std::string& device = parts_.area.device().name();
  // This node's own slot changes on this disk and on no copy; the victim's does so on its own disk alone.
  const bool has_own_slot = self_.incarnation && self_.node != victim.node;
  const std::uint64_t recorded = slot.device;
  const SameDisk said =
      co_await parts_.clone_detector.ask(parts_.area, std::move(slot), (has_own_slot ? self_ : victim).node);
  if (said == SameDisk::no)
    co_return fail(EINPROGRESS, "node {} is alive and uses another disk: this one is a copy; unmount it and {}", name,
                   cluster::advice_for_copy(device));
  const bool is_known = is_same_device(recorded, device_identity(device));
  if ((said == SameDisk::yes && has_own_slot) || fellows_.contains(key_of(victim)) || is_known) co_return Result<>{};
  co_return fail(EINPROGRESS,
                 "node {0} {2}, and this disk may be a copy of the one it uses, so it is not powered off; if {1} is a "
                 "copy, unmount it and {3}; if the host of node {0} is off, confirm that: corral fence ack {1} {0}",
                 name, device, said == SameDisk::no_reply ? "does not respond" : "does not report which disk it uses",
                 cluster::advice_for_copy(device));
}

Task<Result<>> AgentFencer::fence(Member victim, std::optional<Duration>) {
  if (const auto next = next_attempt_.find(victim); next != next_attempt_.end())
    co_await parts_.executor.sleep_until(next->second);
  CO_TRY(const SeenLife seen, co_await look_at_life(parts_, victim));
  if (seen.ended) co_return Result<>{};
  const std::string& device = parts_.area.device().name();
  if (seen.name.empty())
    co_return fail(
        EINPROGRESS,
        "its slot no longer holds its name: power off its host, unmount everywhere, and run fsck.corral -y {}", device);
  if (Result<> same = co_await check_same_disk(victim, seen.slot); !same) {
    next_attempt_[victim] = parts_.executor.now() + kAgentPause;
    co_return same;
  }
  // Meanwhile it may have come back, or an operator may have said that it is off.
  CO_TRY(const SeenLife still, co_await look_at_life(parts_, victim));
  if (still.ended) co_return Result<>{};
  const Result<> done = co_await turn_off(seen.name);
  if (!done) {
    next_attempt_[victim] = parts_.executor.now() + kAgentPause;
    co_return fail(EINPROGRESS,
                   "{0}; trying again; or power off node {1} by hand, and confirm that: corral fence ack {2} {1}",
                   done.error().message(), seen.name, device);
  }
  next_attempt_.erase(victim);
  parts_.log.info("fenced {}: {} has turned node {} off", victim.describe(), program_, seen.name);
  co_return Result<>{};
}

/// Both must succeed: a status of "off" alone says nothing, because agents end with the same exit status where they do
/// not understand their options.
Task<Result<>> AgentFencer::turn_off(std::string node) {
  parts_.log.info("fencing node {}: {} action=off", node, program_);
  CO_TRY(const int ordered, co_await run("off", node));
  if (ordered != kDone) co_return fail_device(EIO, "{}: action=off failed with exit status {}", program_, ordered);
  CO_TRY(const int status, co_await run("status", node));
  if (status == kOff) co_return Result<>{};
  co_return fail_device(EIO, "{}: the host is {} after action=off (action=status: exit status {})", program_,
                        status == kOn ? "still on" : "not known to be off", status);
}

Task<Result<int>> AgentFencer::run(std::string_view action, std::string node) {
  const std::string input = agent_input(header_.settings.fence_agent_options, action, node);
  if (input.size() > ProgramRunner::kMostInputBytes)
    co_return fail(EINVAL, "fence-agent-options are too long with the name {} in them", node);
  std::vector<std::string> scripts = agent_scripts(header_.settings.fence_agent_options, node);
  CO_TRY(const ProgramRun done, co_await parts_.programs.run(program_, input, time_, std::move(scripts)));
  constexpr std::size_t kMostLoggedBytes = 4096;
  std::istringstream lines(done.output.substr(0, kMostLoggedBytes));
  for (std::string line; std::getline(lines, line);)
    parts_.log.info("{}: {}", program_, line);
  co_return done.exit_status;
}

}  // namespace corral
