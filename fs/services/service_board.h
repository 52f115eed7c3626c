/// Exchanges the nodes' reports on services (placement.h), and their logs, over the links' services channel.
/// docs/internals/SPEC.md has the messages.
///
/// A node sends its whole report whenever it changes, and on each new connection. A link loses messages only when it
/// breaks, so the last report from a connected node is its current one.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/async/sync.h"
#include "fs/control/reports/services.h"
#include "fs/node/cluster_node.h"
#include "fs/services/placement.h"

namespace corral {

class ServiceBoard final : public LinkUser {
 public:
  using Log = std::vector<reports::ServiceLogLine>;
  struct Listener {
    /// Another node's report or reachability has changed.
    std::function<void()> changed;
    /// Replies to another node's ask_all().
    std::function<Task<Log>(reports::ServiceRequest question)> answer;
  };
  /// The node must outlive this object.
  ServiceBoard(Executor& executor, ClusterNode& node, Listener listener);
  ~ServiceBoard() override;
  ServiceBoard(const ServiceBoard&) = delete;
  ServiceBoard& operator=(const ServiceBoard&) = delete;

  /// Sends the report, unless it is unchanged.
  void publish(NodeReport report);
  /// All members including this node, and the dead nodes that are not recovered yet, in the order of their slots.
  std::vector<ServiceNode> nodes() const;
  std::string name_of(Member member) const;
  /// Returns the replies that have arrived by `due`, by the nodes' names.
  Task<std::map<std::string, Log>> ask_all(reports::ServiceRequest question, Time due);

  void received(Member from, std::span<const std::byte> bytes) override;
  void connected(Member peer) override;
  void disconnected(Member peer) override;

 private:
  struct Heard {
    std::string name;
    NodeReport report;
    bool is_connected = true;
  };
  void send_report(Member to, bool wants_reply);
  bool send(Member to, const nlohmann::json& message);
  std::vector<Member> listeners() const;
  Task<void> reply(Member to, std::uint64_t number, reports::ServiceRequest question);

  ClusterNode& node_;
  Listener listener_;
  std::string own_name_;
  std::optional<NodeReport> own_;
  std::map<Member, Heard> heard_;
  std::uint64_t questions_;
  std::map<std::uint64_t, std::map<std::string, Log>*> replies_;  ///< for each open question
  Signal replied_;
  Scope replying_;
};

}  // namespace corral
