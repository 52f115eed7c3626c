/// Fencing by a program of the fence-agents kind, which turns the node's host off: key=value lines on its standard
/// input, action=off, which must succeed, then action=status, which must say that the host is off.
///
/// A life counts as fenced when the agent has said so. It need not be asked where the node has come back as a later
/// life; and where the agent fails an operator's word counts as well (corral fence ack).
///
/// A copy of a disk shows the nodes that live on the disk as dead. So the agent turns no node off before that node was
/// asked whether it has this very disk. Where that stays open an operator must say that the host is off.
#pragma once

#include <map>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "fence/agent_time.h"
#include "fence/fencing.h"

namespace corral {

/// From a failure to the next attempt.
inline constexpr Duration kAgentPause = std::chrono::seconds(5);

/// The path of the agent on this host; ENOENT with what to do.
Task<Result<std::string>> find_fence_agent(ProgramRunner& programs, std::string name);

/// The scripts that the options tell an agent to run for that node, such as password_script.
std::vector<std::string> agent_scripts(std::string_view options, std::string_view node);

/// Fails with EPERM if another user could change the agent or one of its scripts. Each run checks that again.
Result<> check_agent_trusted(const std::string& path, std::string_view options);

/// If the volume's nodes are fenced by an agent, checks that this host has it and may run it.
Task<Result<>> check_fence_agent(ProgramRunner& programs, Device& device, cluster::Settings settings);

/// What an agent gets to read: the options with the node's name where they ask for it, the action, and the name as
/// plug, port and nodename where the options do not say them.
std::string agent_input(std::string_view options, std::string_view action, std::string_view node);

class AgentFencer final : public cluster::Fencer {
 public:
  /// `program` is the agent's path.
  AgentFencer(FencingParts parts, cluster::Header header, std::string program);

  std::uint64_t key_of(Member member) const override { return fencing_key(header_.cluster, member, FencingWay::host); }
  /// Asks the agent how long it may take, which it is not to be asked when a node has died.
  Task<Result<>> admit(Member self) override;
  Task<Result<>> fence(Member victim, std::optional<Duration> silence) override;
  Task<Result<>> maintain(Users users) override;

 private:
  Task<Result<>> check_same_disk(Member victim, cluster::Slot slot);
  Task<Result<>> turn_off(std::string node);
  Task<Result<int>> run(std::string_view action, std::string node);

  FencingParts parts_;
  cluster::Header header_;
  std::string program_;
  Member self_{};
  std::set<std::uint64_t> fellows_;      ///< keys of lives that were in a view with this one: they have its disk
  Duration time_;                        ///< that one run may take
  std::map<Member, Time> next_attempt_;  ///< of those that failed
};

}  // namespace corral
