#include "fs/snapshot/server.h"

#include <algorithm>
#include <ranges>

#include "fs/snapshot/record.h"

namespace corral::snapshot {

using namespace std::chrono_literals;

namespace {
/// Of a node at the cut. The others' writers wait meanwhile.
constexpr Duration kLongestSilence = 1s;
/// The flag of a snapshot that has just ended stays in its server's slot until the next heartbeat.
constexpr Duration kLongestHeartbeatInterval = 1500ms;
constexpr Duration kBetweenAttempts = 50ms;
constexpr Duration kBetweenReports = 1s;
/// A journal or a database's log then asks once for each half mebibyte.
constexpr std::uint64_t kChunksSavedAhead = 7;

/// In a region with so many saved chunks, random writes will probably reach the neighbours too.
constexpr std::size_t kChunksOfBusyRegion = 8;
constexpr std::uint64_t kNeighbourhoodChunks = 8;
constexpr unsigned kMostGuesses = 8;

bool is_valid_request(const Message& request) {
  const auto overflows = [](ByteRange range) { return range.length == 0 || (range.offset | range.length) >> 62 != 0; };
  if (std::ranges::any_of(request.ranges, overflows)) return false;
  if (request.type == Message::Type::exclude) return true;
  if (request.ranges.size() != 1) return false;
  const ByteRange range = request.ranges.front();
  return range.end_chunk() <= std::min(end_of_region(range.first_chunk()), range.first_chunk() + kRequestChunks);
}
}  // namespace

Server::Server(Context& context, Server*& registration, ServerOptions options)
    : context_(context),
      registration_(registration),
      options_(std::move(options)),
      summary_{.id = options_.id, .node = context.name, .limit_bytes = options_.limit_bytes},
      changed_(context.executor),
      work_(context.executor) {
  CHECK_INVARIANT(registration_ == nullptr && options_.id != 0);
  registration_ = this;
}

Server::~Server() {
  end(EndCause::finished, "it is no longer needed");
  registration_ = nullptr;
}

Error Server::why_ended() const {
  return Error(EIO, "the snapshot has ended: " + summary_.reason, ErrorKind::device);
}

/// Context::cluster stays valid for as long as this succeeds.
Result<> Server::check_not_ended() const {
  if (has_ended()) return std::unexpected(why_ended());
  return {};
}

Task<Result<>> Server::prepare() {
  CO_TRY_VOID(check_not_ended());
  if (!context_.cluster) co_return Result<>{};
  CO_TRY_VOID(co_await wait_for_quiet_cluster());
  context_.cluster->announce(true);
  const Time announced = context_.executor.now();
  while (!has_ended() && context_.cluster->membership.core().last_heartbeat() <= announced)
    co_await context_.membership_changed.wait();
  // Of two servers that start together, at least one sees the other here.
  CO_TRY(const Slots slots, co_await read_slots());
  if (Result<> alone = check_slots(slots); !alone && alone.error().code() != EAGAIN) co_return alone;
  CO_TRY(const Record found, co_await read_record(context_.record));
  if (found.is_foreign)
    co_return fail(EEXIST,
                   "{}: another program has stored data at byte {}, in front of the superblock, where a snapshot needs "
                   "one sector; save those 4 KiB elsewhere, and zero them",
                   context_.record.name(), kRecordOffsetBytes);
  CO_TRY_VOID(co_await write_record(context_.record, {.id = options_.id}));
  co_return check_not_ended();
}

/// A cut beside a hung node would pause all writers in vain, so the snapshot waits for its recovery first.
Task<Result<>> Server::wait_for_quiet_cluster() {
  const Time began = context_.executor.now();
  const Duration timeout = context_.cluster->membership.core().timing().failure_timeout;
  for (;;) {
    CO_TRY(const Slots slots, co_await read_slots());
    Result<> quiet = check_slots(slots);
    if (quiet || quiet.error().code() == EPROTONOSUPPORT) co_return quiet;
    const Duration patience = quiet.error().code() == EAGAIN ? 3 * timeout : kLongestHeartbeatInterval;
    if (context_.executor.now() - began >= patience) co_return fail(EBUSY, "{}", quiet.error().message());
    co_await context_.executor.sleep_for(kBetweenAttempts);
  }
}

Task<Result<Server::Slots>> Server::read_slots() {
  CO_TRY_VOID(check_not_ended());
  const cluster::ClusterArea area = context_.cluster->area;
  CO_TRY(Slots slots, co_await area.read_slots(cluster::kSlots));
  CO_TRY_VOID(check_not_ended());
  co_return slots;
}

/// EAGAIN stands for a node that is not ready, but may soon be ready or gone.
Result<> Server::check_slots(const Slots& slots) const {
  const cluster::MembershipCore& core = context_.cluster->membership.core();
  Result<> outcome;
  for (const cluster::FoundSlot& found : slots) {
    if (!found.slot) return fail(EBUSY, "{}; try again when corral status shows no problem", found.problem);
    const cluster::Slot& slot = *found.slot;
    if (slot.state == cluster::SlotState::free || slot.member() == context_.self) continue;
    if (slot.settings.serves_snapshot)
      return fail(EBUSY, "node {} has a snapshot already, and a volume can have only one at a time", slot.name);
    if (!core.view().contains(slot.member()) || core.monitor().life(slot.id) != cluster::Life::alive ||
        context_.cluster->link.version_with(slot.member()) == 0)
      outcome = fail(EAGAIN, "node {} is joining, leaving or not responding (corral status); try again", slot.name);
    else if (slot.protocol_version < kProtocolOfSnapshots)
      return fail(EPROTONOSUPPORT, "node {} runs release {}, which knows no snapshots; upgrade it first", slot.name,
                  slot.settings.release);
  }
  return outcome;
}

/// The slots are read before the other nodes pause, because this node's disk may be slow. A dead node keeps its slot
/// until its journal is replayed, and never replies.
Task<Result<>> Server::cut(Duration patience) {
  CO_TRY_VOID(check_not_ended());
  CHECK_INVARIANT(phase_ == Phase::preparing);
  phase_ = Phase::listing;
  CO_TRY_VOID(co_await list_nodes());
  CO_TRY_VOID(co_await ask_all_nodes(Phase::pausing, patience));
  summary_.taken_at = context_.executor.clock().wall().seconds;
  CO_TRY_VOID(co_await ask_all_nodes(Phase::cutting, patience));
  old_.emplace(context_.executor, context_.volume, std::move(options_.store), options_.limit_bytes);
  old_->on_store_failure = [this](const Error& error) { store_failed(error); };
  free_.emplace(*old_);
  phase_ = Phase::running;
  changed_.notify_all();
  context_.tell(summary_);
  work_.spawn(watch());
  co_return Result<>{};
}

Task<Result<>> Server::list_nodes() {
  nodes_.emplace(context_.self, Node{context_.name});
  if (!context_.cluster) co_return Result<>{};
  CO_TRY(const Slots slots, co_await read_slots());
  if (Result<> ready = check_slots(slots); !ready && ready.error().code() != EAGAIN) co_return ready;
  for (const cluster::FoundSlot& found : slots)
    if (found.slot->state != cluster::SlotState::free) nodes_.emplace(found.slot->member(), Node{found.slot->name});
  co_return Result<>{};
}

/// A node that is still joining ignores the request, and one that has paused resumes unless it is repeated.
Task<Result<>> Server::ask_all_nodes(Phase phase, Duration patience) {
  const bool is_pausing = phase == Phase::pausing;
  const Message request = message_with_summary(is_pausing ? Message::Type::pause : Message::Type::follow);
  const Time began = context_.executor.now();
  phase_ = phase;
  changed_.notify_all();
  for (auto& [member, node] : nodes_) {
    node.heard_at = began;
    node.is_ready = is_pausing && member == context_.self;
  }
  for (Time next{};;) {
    CO_TRY(const bool are_ready, are_all_ready(began, patience));
    if (are_ready) co_return Result<>{};
    if (context_.executor.now() >= next) {
      next = context_.executor.now() + kBetweenAttempts;
      for (const auto& [member, node] : nodes_)
        if (is_pausing ? member != context_.self : !node.is_ready) context_.send(member, request);
    }
    static_cast<void>(co_await changed_.wait_until(next));
  }
}

Result<bool> Server::are_all_ready(Time began, Duration patience) const {
  TRY_VOID(check_not_ended());
  const Time now = context_.executor.now();
  bool are_ready = true;
  for (const Node& node : std::views::values(nodes_)) {
    if (node.has_resumed)
      return fail(EBUSY, "node {} could not quiesce, or this host kept it waiting for 2 s (corral status); try again",
                  node.name);
    if (node.is_ready) continue;
    if (now >= node.heard_at + kLongestSilence)
      return fail(EBUSY, "node {} has not replied within 1 s (corral status); try again", node.name);
    if (now >= began + patience)
      return fail(ETIMEDOUT,
                  "node {} has not quiesced within {} s: it has much to write, or a long operation is running (corral "
                  "top, corral locks); try again, or raise --timeout",
                  node.name, std::chrono::duration_cast<std::chrono::seconds>(patience).count());
    are_ready = false;
  }
  return are_ready;
}

void Server::take_reply(Member from, Message::Type type) {
  const auto found = nodes_.find(from);
  if (found == nodes_.end() || (phase_ != Phase::pausing && phase_ != Phase::cutting)) return;
  Node& node = found->second;
  node.heard_at = context_.executor.now();
  if (type == Message::Type::resumed) node.has_resumed = true;
  if (type == (phase_ == Phase::pausing ? Message::Type::paused : Message::Type::following)) node.is_ready = true;
  changed_.notify_all();
}

Message Server::message_with_summary(Message::Type type) {
  if (old_) summary_.stored_bytes = old_->stored_bytes();
  return {.type = type, .id = options_.id, .summary = summary_};
}

void Server::tell_members(const Message& message) {
  if (!context_.cluster) return context_.send(context_.self, message);
  for (const Member& member : context_.cluster->membership.core().view().members)
    context_.send(member, message);
}

void Server::end(EndCause cause, std::string reason) {
  finish(cause, std::move(reason), true);
}

/// `is_news` is false if another node has ended the snapshot, and has told of that.
void Server::finish(EndCause cause, std::string reason, bool is_news) {
  if (has_ended()) return;
  const Phase was = std::exchange(phase_, Phase::ended);
  summary_.cause = was == Phase::running ? cause : EndCause::not_taken;
  summary_.reason = std::move(reason);
  if (context_.cluster) context_.cluster->announce(false);
  if (was != Phase::preparing) tell_members(message_with_summary(Message::Type::over));
  if (was == Phase::running) context_.latest = summary_;
  if (was == Phase::running && is_news) context_.tell(summary_);
  changed_.notify_all();
  context_.membership_changed.notify_all();
}

void Server::store_failed(const Error& error) {
  const bool is_full = error.code() == ENOSPC || error.code() == EDQUOT || error.code() == EFBIG;
  end(is_full ? EndCause::store_full : EndCause::store_failed, error.describe());
}

Task<void> Server::wait_for_end() {
  while (!has_ended())
    co_await changed_.wait();
}

Task<void> Server::watch() {
  if (const Result<> opened = co_await free_->open(); !opened)
    end(EndCause::store_failed, "it cannot read the volume's resource index: " + opened.error().describe());
  is_index_read_ = true;
  changed_.notify_all();
  while (!has_ended()) {
    tell_members(message_with_summary(Message::Type::progress));
    co_await context_.executor.sleep_for(kBetweenReports);
    static_cast<void>(co_await confirm());
  }
}

/// The record covers the members. The lease covers a tool or a new cluster that has fenced this node.
Task<Result<>> Server::confirm() {
  CO_TRY_VOID(check_not_ended());
  if (!context_.cluster) co_return Result<>{};
  CO_TRY(Record record, co_await read_record(context_.record));
  if (record.id != options_.id)
    end(EndCause::no_reply, "another node has given up waiting for it");
  else if (!record.is_running())
    finish(record.cause, std::move(record.reason), false);
  while (!has_ended() && !context_.cluster->membership.may_serve())
    co_await context_.membership_changed.wait();
  co_return check_not_ended();
}

Task<Result<ChunkSet>> Server::free_in(std::uint64_t region) {
  while (!is_index_read_)
    co_await changed_.wait();
  CO_TRY_VOID(check_not_ended());
  co_return co_await free_->in_region(region);
}

Task<Result<>> Server::read(std::uint64_t offset_bytes, ReadSpan into) {
  CO_TRY_VOID(check_not_ended());
  CO_TRY_VOID(co_await old_->read(offset_bytes, into));
  const ByteRange range{offset_bytes, into.size()};
  for (std::uint64_t chunk = range.first_chunk(); chunk < range.end_chunk(); ++chunk) {
    CO_TRY(const ChunkSet free, co_await free_in(region_of(chunk)));
    if (!free.contains(chunk)) continue;
    const ByteRange part = range.part_in(chunk);
    if (!options_.reads_free_as_zeros)
      co_return fail_device(EIO, "byte {} was free space when the snapshot was taken; run corral snapshot --check",
                            part.offset);
    std::ranges::fill(into.subspan(part.offset - offset_bytes, part.length), std::byte{});
  }
  co_return co_await confirm();
}

/// Such a node is admitted only after this one has published that they are connected, or has been fenced.
void Server::connected(Member peer) {
  const cluster::Slot* slot = context_.cluster->membership.core().monitor().slot(peer.node);
  // The connection may have broken again already.
  std::uint32_t version = context_.cluster->link.version_with(peer);
  if (version == 0 && slot != nullptr) version = slot->protocol_version;
  if (version >= kProtocolOfSnapshots) return;
  end(EndCause::older_node, fmt::format("node {} is joining with an older release, which knows no snapshots",
                                        slot != nullptr ? slot->name : peer.describe()));
}

void Server::received(Member from, Message message) {
  if (message.type <= Message::Type::following) {
    if (message.id == options_.id) take_reply(from, message.type);
  } else if (message.type == Message::Type::abandon) {
    if (message.id == options_.id || message.id == 0)
      finish(EndCause::no_reply, std::move(message.summary.reason), from == context_.self);
    context_.send_over(from, message.id);
  } else if (is_valid_request(message)) {
    work_.spawn(serve(from, std::move(message)));
  }
}

/// A writer that is listed, or whose slot list_nodes() will find, may write freely until it is asked to follow.
bool Server::must_wait_for_cut(Member writer) const {
  return phase_ == Phase::listing || phase_ == Phase::cutting || (phase_ == Phase::pausing && !nodes_.contains(writer));
}

Task<void> Server::serve(Member from, Message request) {
  while (must_wait_for_cut(from))
    co_await changed_.wait();
  if (phase_ != Phase::running) co_return context_.send_over(from, request.id);
  if (request.id != options_.id) co_return context_.send(from, message_with_summary(Message::Type::follow));
  Message reply{.type = Message::Type::released, .id = request.id, .request = request.request};
  if (request.type == Message::Type::exclude) {
    for (const ByteRange& range : request.ranges)
      old_->exclude(range);
  } else if (const Result<ChunkSet> released = co_await save(extend_sequence(request.ranges.front()))) {
    reply.released = *released;
  } else {
    store_failed(released.error());
    co_return context_.send_over(from, request.id);
  }
  context_.send(from, reply);
  if (request.type == Message::Type::save) co_await save_neighbours(request.ranges.front().first_chunk());
}

/// Each request costs its writer two more round trips, so the server saves what is likely to be requested next.
ByteRange Server::extend_sequence(ByteRange range) {
  const std::uint64_t first = range.first_chunk();
  std::uint64_t end = range.end_chunk();
  if (std::ranges::contains(recent_ends_, first)) end = std::min(end + kChunksSavedAhead, end_of_region(first));
  recent_ends_[saves_++ % recent_ends_.size()] = end;
  return {first * kChunkBytes, (end - first) * kChunkBytes};
}

/// The same for random writes, but no writer waits for it. This guess may waste space, and therefore stops at a quarter
/// of the store.
Task<void> Server::save_neighbours(std::uint64_t chunk) {
  if (guesses_ == kMostGuesses || old_->count_in(region_of(chunk)) < kChunksOfBusyRegion ||
      old_->stored_bytes() >= options_.limit_bytes / 4)
    co_return;
  ++guesses_;
  const Result<ChunkSet> saved =
      co_await save({(chunk - chunk % kNeighbourhoodChunks) * kChunkBytes, kNeighbourhoodChunks * kChunkBytes});
  --guesses_;
  if (!saved) store_failed(saved.error());
}

/// Returns all chunks of the region that may be overwritten.
Task<Result<ChunkSet>> Server::save(ByteRange range) {
  const std::uint64_t first = range.first_chunk();
  // If the bitmap is unreadable, any chunk may be in use.
  ChunkSet released = (co_await free_in(region_of(first))).value_or(ChunkSet());
  CO_TRY_VOID(check_not_ended());
  CO_TRY_VOID(co_await old_->save(first, range.end_chunk(), released));
  released.add(old_->saved_in(region_of(first)));
  co_return released;
}

}  // namespace corral::snapshot
