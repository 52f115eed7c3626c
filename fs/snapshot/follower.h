/// A writer's side of one snapshot. It asks the server to save chunks before they are overwritten, and abandons the
/// snapshot if the server keeps it waiting.
///
/// A node writes an unsaved chunk in only two cases: the server has said that the snapshot is over, or this node has
/// overwritten the snapshot record (record.h). Time decides when a node gives up, but never what a view returns.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "fs/snapshot/context.h"

namespace corral::snapshot {

class Follower {
 public:
  /// A request may take this long for free, plus some of the shared disk's round trips.
  static constexpr Duration kPromptReply = std::chrono::milliseconds(100);
  /// The same for a time without any reply, which no backlog explains.
  static constexpr Duration kLongestSilence = std::chrono::milliseconds(25);
  /// The waits for slower requests add up to this limit. A tenth of the time that passes is forgiven.
  static constexpr Duration kPatience = std::chrono::seconds(2);

  /// `id` is 0 if only the server's slot has told of the snapshot.
  Follower(Context& context, Member server, std::uint64_t id, std::string server_name);

  std::uint64_t id() const { return id_; }
  bool is_over() const { return is_over_; }
  /// Runs until this node need not ask any more.
  Task<void> watch();

  /// Returns when the range may be overwritten. Fails only after fail().
  Task<Result<>> wait_until_saved(ByteRange range);
  /// The same, but the server gives the ranges up in place of copying them.
  Task<Result<>> wait_until_excluded(std::vector<ByteRange> ranges);

  /// The server has kept the writers waiting so long before this follower was made.
  void begin_with_delay(Duration delay);
  void take_reply(const Message& reply);
  /// The requests may have been lost with a connection.
  void ask_again();
  /// The server has ended the snapshot, or has started its next one.
  void stop();
  /// The server is no longer a member.
  void lose_server();
  /// This node's incarnation has ended, so it cannot abandon the snapshot any more.
  void fail(Error reason);

 private:
  struct Request {
    Message message;
    Time sent;
    std::uint64_t chunks;
  };
  bool is_active() const { return !is_over_ && !failure_; }
  bool is_released(std::uint64_t chunk) const;
  Task<Result<>> ask(Message message, std::uint64_t chunks);
  Time overdue_at() const;
  Task<void> add_up_delay();
  Task<void> abandon(EndCause cause, std::string reason);

  Context& context_;
  const Member server_;
  const std::uint64_t id_;
  const std::string server_name_;
  RegionCache released_;
  std::map<std::uint64_t, Request> requests_;  ///< without a reply, by number
  std::uint64_t last_request_;
  std::uint64_t requested_chunks_ = 0;
  Time last_reply_{};
  Duration delay_{};
  Time delay_counted_until_{};
  bool is_server_lost_ = false;
  bool is_over_ = false;
  std::optional<Error> failure_;
  Signal changed_;
};

}  // namespace corral::snapshot
