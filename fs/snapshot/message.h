/// What nodes tell each other about a snapshot. See "Snapshots" in docs/internals/SPEC.md.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "fs/snapshot/chunks.h"

namespace corral::snapshot {

/// A node with an older protocol version would write without asking.
inline constexpr std::uint32_t kProtocolOfSnapshots = 8;

enum class EndCause : std::uint8_t {
  none,          ///< the snapshot is running
  finished,      ///< its user has ended it
  not_taken,     ///< the cut has failed
  store_full,    ///< the store has reached its limit, or its filesystem is full
  store_failed,  ///< the store, or the volume's resource index, gives errors
  no_reply,      ///< its server has kept a writer waiting
  host_lost,     ///< its server has unmounted the volume, or has left the cluster
  view_lost,     ///< its command was killed, or its view has failed
  older_node,    ///< a node of an older release has connected
};
std::string_view name_of(EndCause cause);

/// A snapshot as operators see it.
struct Summary {
  std::uint64_t id = 0;
  std::string node{};         ///< its server
  std::int64_t taken_at = 0;  ///< in seconds since 1970
  std::uint64_t stored_bytes = 0;
  std::uint64_t limit_bytes = 0;
  EndCause cause = EndCause::none;
  std::string reason{};  ///< the cause as a sentence
};
void fields(auto& visit, Summary& it) {
  visit(it.id, it.node, it.taken_at, it.stored_bytes, it.limit_bytes, it.cause, it.reason);
}

struct Message {
  enum class Type : std::uint8_t {
    // From the server.
    follow,    ///< ask before each first write to a chunk
    released,  ///< replies to a request; the chunks in `released` may be overwritten
    progress,  ///< only for operators
    over,      ///< write freely
    pause,     ///< quiesce for the cut, or stay so
    // To the server.
    pausing,    ///< the sender has not quiesced yet
    paused,     ///< it has
    resumed,    ///< it could not, or has waited too long, so there can be no cut
    following,  ///< the sender has no write in flight that it has not asked for
    save,       ///< requests the chunks of the one range, which is within a region
    exclude,    ///< requests to give up the ranges, which the kernel is about to write directly
    abandon,    ///< the sender waits no longer
  };
  Type type = Type::over;
  std::uint64_t id = 0;       ///< of the snapshot; 0 if the sender does not know it yet
  std::uint64_t request = 0;  ///< numbers a request and its reply
  std::vector<ByteRange> ranges{};
  ChunkSet released{};  ///< in the region of the request
  Summary summary{};    ///< with follow, progress, over and abandon

  bool is_for_server() const { return type >= Type::pausing; }
};
void fields(auto& visit, Message& it) {
  visit(it.type, it.id, it.request, it.ranges, it.released, it.summary);
}

}  // namespace corral::snapshot
