#include "fs/node/file_notices.h"

#include <algorithm>
#include <cstring>

#include "base/ondisk/endian.h"

namespace corral {

namespace {
struct NoticeMessage {
  static constexpr std::uint8_t kAcknowledgement = 0x80;
  std::uint8_t type = 0;  ///< FileNotice::Kind, or kAcknowledgement
  std::uint8_t concerned = 0;
  /// With `truncated` it means `in_advance`. With `write_back` it means the kind `lowered`. In an
  /// acknowledgement it means Interest::all_but_growth.
  std::uint8_t variant = 0;
  Obstacle obstacle = Obstacle::none;
  std::array<std::uint8_t, 4> unused{};
  ondisk::be64 number;
  ondisk::be64 inode;
  ondisk::be64 size;

  bool is_well_formed() const {
    const bool is_notice =
        type >= std::to_underlying(FileNotice::Kind::grown) && type <= std::to_underlying(FileNotice::Kind::write_back);
    return (is_notice || type == kAcknowledgement) && concerned <= 1 && size <= std::uint64_t{INT64_MAX};
  }
  Interest interest() const {
    if (concerned == 0) return Interest::none;
    return variant != 0 ? Interest::all_but_growth : Interest::all;
  }
  std::vector<std::byte> bytes() const {
    const auto all = std::as_bytes(std::span(this, 1));
    return {all.begin(), all.end()};
  }
};
static_assert(sizeof(NoticeMessage) == 32);

constexpr std::uint32_t kVersionOfDeferredGrowth = 8;

NodeSet set_of(Member member) {
  return NodeSet{1} << member.node.value;
}
}  // namespace

FileNotices::FileNotices(Executor& executor, Link& link, DlmLockSpace& locks, Logger log)
    : executor_(executor), link_(link), locks_(locks), log_(std::move(log)) {
  link_.attach(LinkChannel::filesystem, this);
  locks_.set_peers(this);
}

FileNotices::~FileNotices() {
  locks_.set_peers(nullptr);
  link_.attach(LinkChannel::filesystem, nullptr);
}

NodeSet FileNotices::reachable() const {
  NodeSet members = 0;
  for (const Member& member : view_.members)
    members |= set_of(member);
  return stopped_ ? 0 : members & ~set_of(link_.self());
}

void FileNotices::enter_view(const View& view) {
  NodeSet gone = 0;
  for (const Member& member : view_.members)
    if (!view.contains(member)) gone |= set_of(member);
  view_ = view;
  std::erase_if(obstacles_, [this](const auto& entry) { return entry.first != link_.self(); });
  for (Outstanding& outstanding : outstanding_) {
    outstanding.awaited &= ~gone;
    send(outstanding);
  }
  if (gone == 0) return;
  if (paused_)
    gone_while_paused_ |= gone;
  else if (listener_ != nullptr)
    listener_->notices_missed(gone);
}

/// No notice has the number 0, so this acknowledges nothing.
void FileNotices::announce(Obstacle obstacle) {
  if (stopped_ || (obstacle == Obstacle::none && !obstacles_.contains(link_.self()))) return;
  note_obstacle(link_.self(), obstacle);
  const NoticeMessage message{
      .type = NoticeMessage::kAcknowledgement, .obstacle = obstacle, .number = {}, .inode = {}, .size = {}};
  const NodeSet others = reachable();
  for (const Member& member : view_.members)
    if ((others & set_of(member)) != 0) link_.send(member, LinkChannel::filesystem, message.bytes());
}

void FileNotices::note_obstacle(Member member, Obstacle obstacle) {
  if (obstacle == Obstacle::none)
    obstacles_.erase(member);
  else if (view_.contains(member))
    obstacles_[member] = obstacle;
}

void FileNotices::set_paused(bool paused) {
  paused_ = paused;
  if (paused) return;
  const NodeSet gone = std::exchange(gone_while_paused_, 0);
  if (gone != 0 && listener_ != nullptr) listener_->notices_missed(gone);
  // The notice of a node that has left since is outdated.
  for (const auto& [from, message] : std::exchange(kept_back_, {}))
    if (view_.contains(from) || gone == 0) received(from, message);
}

void FileNotices::stop() {
  stopped_ = true;
  for (Outstanding& outstanding : outstanding_)
    send(outstanding);
}

void FileNotices::connected(Member peer) {
  for (Outstanding& outstanding : outstanding_)
    if ((outstanding.awaited & set_of(peer)) != 0) send(outstanding);
}

/// Each retransmission gets a new number, so the sender waits until the last duplicate is processed. A duplicate that
/// outlived the operation could restore a stale i_size.
void FileNotices::send(Outstanding& outstanding) {
  outstanding.awaited &= reachable();
  outstanding.number = ++last_number_;
  const bool is_lowered = outstanding.notice.kind == FileNotice::Kind::lowered;
  const FileNotice::Kind type = is_lowered ? FileNotice::Kind::write_back : outstanding.notice.kind;
  const NoticeMessage message{.type = std::to_underlying(type),
                              .variant = is_lowered || outstanding.notice.in_advance,
                              .number = outstanding.number,
                              .inode = outstanding.notice.inode,
                              .size = outstanding.notice.size};
  for (const Member& member : view_.members)
    if ((outstanding.awaited & set_of(member)) != 0) link_.send(member, LinkChannel::filesystem, message.bytes());
  outstanding.changed.notify_all();
}

Task<NodeSet> FileNotices::holders(GlockName name, GlockMode mode) {
  if (reachable() == 0) co_return 0;
  co_return co_await locks_.holders(name, mode);
}

Task<Peers::Replies> FileNotices::poll(NodeSet nodes, FileNotice notice) {
  const WaitScope waiting(WaitKind::locks);
  const auto place = outstanding_.emplace(outstanding_.end(), executor_, notice, nodes);
  send(*place);
  while (place->awaited != 0)
    co_await place->changed.wait();
  const Replies replies = place->replies;
  outstanding_.erase(place);
  co_return replies;
}

void FileNotices::acknowledged(NodeSet sender, std::uint64_t number, Interest interest) {
  const auto found = std::ranges::find(outstanding_, number, &Outstanding::number);
  if (found == outstanding_.end() || (found->awaited & sender) == 0) return;
  found->awaited &= ~sender;
  found->replies.add(sender, interest);
  found->changed.notify_all();
}

void FileNotices::received(Member from, std::span<const std::byte> message) {
  NoticeMessage in;
  if (message.size() == sizeof(in)) std::memcpy(&in, message.data(), sizeof(in));
  if (!in.is_well_formed() || from.node.value >= kNodesMax) {
    log_.error("{} sent a malformed file notice of {} bytes; it is ignored", from.describe(), message.size());
    return;
  }
  if (in.type == NoticeMessage::kAcknowledgement && in.number == 0) return note_obstacle(from, in.obstacle);
  if (in.type == NoticeMessage::kAcknowledgement) return acknowledged(set_of(from), in.number, in.interest());
  if (paused_) return kept_back_.push_back({from, {message.begin(), message.end()}});
  auto acknowledge = [this, from, number = in.number](Interest interest) {
    if (stopped_) return;
    const bool defers = interest == Interest::all_but_growth && link_.version_with(from) >= kVersionOfDeferredGrowth;
    const NoticeMessage out{.type = NoticeMessage::kAcknowledgement,
                            .concerned = interest != Interest::none,
                            .variant = defers,
                            .number = number,
                            .inode = {},
                            .size = {}};
    link_.send(from, LinkChannel::filesystem, out.bytes());
  };
  if (listener_ == nullptr) return acknowledge(Interest::none);
  FileNotice notice{.kind = static_cast<FileNotice::Kind>(in.type), .inode = in.inode, .size = in.size};
  notice.in_advance = in.variant != 0 && notice.kind == FileNotice::Kind::truncated;
  if (in.variant != 0 && notice.kind == FileNotice::Kind::write_back) notice.kind = FileNotice::Kind::lowered;
  listener_->noticed(set_of(from), notice, std::move(acknowledge));
}

}  // namespace corral
