/// The owner of a snapshot. It makes the cut, saves chunks for the writers of all nodes, and reads the device as it
/// was. It takes no glock, so a writer may wait for it under any lock.
///
///     preparing -> listing -> pausing -> cutting -> running -> ended      (each phase may also end)
///
/// No node can miss the cut. The server sets a flag in its slot, and later reads all slots, whose nodes must confirm. A
/// node claims its slot, and later reads all slots, whose flags it obeys. One of the two therefore sees the other.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "fs/snapshot/context.h"
#include "fs/snapshot/free_chunks.h"
#include "fs/snapshot/old_data.h"

namespace corral::snapshot {

struct ServerOptions {
  std::uint64_t id = 0;  ///< random, and not 0
  std::unique_ptr<Store> store;
  std::uint64_t limit_bytes = 0;
  /// A filesystem reads a free chunk only if it is damaged, and gets an error. fsck reads them on purpose.
  bool reads_free_as_zeros = false;
};

class Server {
 public:
  /// Snapshots::serve() makes it. `registration` points to it until it is destroyed, which is possible at any time
  /// after the coroutines that wait in it.
  Server(Context& context, Server*& registration, ServerOptions options);
  ~Server();
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  /// Does what needs no pause. Fails with EBUSY beside another snapshot or while the membership keeps changing, and
  /// with EPROTONOSUPPORT beside a node of an older release.
  Task<Result<>> prepare();
  /// Call this while this node's writers are paused. The other nodes get `patience` to quiesce. The snapshot shows the
  /// device as it is when this returns.
  Task<Result<>> cut(Duration patience);

  /// After cut().
  const DeviceGeometry& geometry() const { return old_->geometry(); }
  /// Fills `into` with the bytes of the cut, or fails. The contents are undefined after a failure.
  Task<Result<>> read(std::uint64_t offset_bytes, ReadSpan into);
  /// Fails if the snapshot has ended, even if this node has not been told so yet.
  Task<Result<>> confirm();

  /// Only the first call counts.
  void end(EndCause cause, std::string reason);
  bool has_ended() const { return phase_ == Phase::ended; }
  Task<void> wait_for_end();
  /// The error for the users of a snapshot that has ended.
  Error why_ended() const;

  void received(Member from, Message message);
  void connected(Member peer);

 private:
  enum class Phase : std::uint8_t { preparing, listing, pausing, cutting, running, ended };
  using Slots = std::vector<cluster::FoundSlot>;
  /// A node that takes part in the cut.
  struct Node {
    std::string name;
    Time heard_at{};
    bool is_ready = false;  ///< for the next phase
    bool has_resumed = false;
  };

  Result<> check_not_ended() const;
  Task<Result<>> wait_for_quiet_cluster();
  Task<Result<Slots>> read_slots();
  Result<> check_slots(const Slots& slots) const;
  Task<Result<>> list_nodes();
  Task<Result<>> ask_all_nodes(Phase phase, Duration patience);
  Result<bool> are_all_ready(Time began, Duration patience) const;
  void take_reply(Member from, Message::Type type);
  bool must_wait_for_cut(Member writer) const;
  void finish(EndCause cause, std::string reason, bool is_news);
  Message message_with_summary(Message::Type type);
  void tell_members(const Message& message);
  Task<void> watch();
  Task<void> serve(Member from, Message request);
  ByteRange extend_sequence(ByteRange range);
  Task<void> save_neighbours(std::uint64_t chunk);
  Task<Result<ChunkSet>> save(ByteRange range);
  Task<Result<ChunkSet>> free_in(std::uint64_t region);
  void store_failed(const Error& error);

  Context& context_;
  Server*& registration_;
  ServerOptions options_;
  Summary summary_;
  Phase phase_ = Phase::preparing;
  std::map<Member, Node> nodes_;
  std::optional<OldData> old_;
  std::optional<FreeChunks> free_;
  bool is_index_read_ = false;
  std::array<std::uint64_t, 32> recent_ends_{};  ///< the chunks that would continue the latest requests
  std::uint64_t saves_ = 0;
  unsigned guesses_ = 0;  ///< calls of save_neighbours() that are reading
  Signal changed_;
  Scope work_;
};

}  // namespace corral::snapshot
