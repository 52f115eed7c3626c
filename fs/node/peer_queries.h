/// Asks all members a question for an operator, over the links' channel for queries. Questions and replies are JSON,
/// and "Queries" in docs/internals/SPEC.md has the messages.
///
/// This takes no lock and does not use the lock manager, so it also works during a recovery or a freeze. Nothing is
/// sent again: a node that has not replied in time is reported as missing.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <stop_token>
#include <string>
#include <vector>

#include "base/async/sync.h"
#include "base/json_struct.h"
#include "fs/node/cluster_node.h"

namespace corral {

/// One node's part of the result of a question.
struct PeerReply {
  std::string node;
  std::uint32_t slot = 0;
  nlohmann::json reply;  ///< an object, or null if the node is missing
  std::string missing;   ///< why
};
using PeerReplies = std::vector<PeerReply>;

/// The reply of a node that takes no part. That node counts as missing.
struct PeerRefusal {
  std::string error{};
};
JSON_KEYS(PeerRefusal, error)

/// Pairs each node with its reply as a struct, which is empty for a missing node. An invalid reply makes its node
/// missing.
template <class Reply>
std::vector<std::pair<const PeerReply&, Reply>> decode_replies(PeerReplies& replies) {
  std::vector<std::pair<const PeerReply&, Reply>> decoded;
  for (PeerReply& peer : replies) {
    Result<Reply> reply = peer.missing.empty() ? decode<Reply>(peer.reply) : Reply();
    if (!reply) peer.missing = "its reply is invalid: " + reply.error().describe();
    decoded.emplace_back(peer, std::move(reply).value_or(Reply()));
  }
  return decoded;
}

/// Returns false if `stop` has ended the sleep early.
Task<bool> sleep_unless_stopped(Executor& executor, Duration time, std::stop_token stop);

class PeerQueries final : public LinkUser {
 public:
  struct Listener {
    /// Replies to a question of any node, also this one. `stop` is requested if the asker no longer waits. The frame
    /// may be destroyed wherever it waits.
    std::function<Task<nlohmann::json>(nlohmann::json question, std::stop_token stop)> answer;
    /// Takes what another node has passed to tell_all().
    std::function<void(const nlohmann::json& news)> heard;
  };
  /// `node` must outlive this object. It is null on a single-node mount, which then asks only itself, as `own_name`.
  PeerQueries(Executor& executor, ClusterNode* node, std::string own_name, Listener listener);
  ~PeerQueries() override;
  PeerQueries(const PeerQueries&) = delete;
  PeerQueries& operator=(const PeerQueries&) = delete;

  /// Returns an entry for each member and each dead node that is not recovered yet, in the order of their slots. The
  /// nodes that are missing in `earlier` are not waited for again. It must return before this object is destroyed.
  Task<PeerReplies> ask_all(nlohmann::json question, Duration limit, std::stop_token stop, PeerReplies earlier = {});
  void tell_all(const nlohmann::json& news);
  Member self() const { return node_ != nullptr ? node_->self() : Member{}; }
  const std::string& own_name() const { return own_name_; }

  void received(Member from, std::span<const std::byte> bytes) override;
  void connected(Member /*peer*/) override {}
  void disconnected(Member peer) override;

 private:
  struct Question {
    std::map<Member, PeerReply> replies;
    std::set<Member> awaited;
  };
  std::vector<Member> members() const;
  bool send(Member to, const nlohmann::json& message);
  Task<void> reply(Member to, std::uint64_t number, nlohmann::json question);
  void settle(Question& question, Member from, nlohmann::json reply);

  Executor& executor_;
  ClusterNode* node_;
  std::string own_name_;
  Listener listener_;
  std::uint64_t last_number_;
  std::map<std::uint64_t, Question> questions_;
  std::map<std::pair<Member, std::uint64_t>, std::stop_source> answering_;
  Signal replied_;
  Scope replying_;
};

}  // namespace corral
