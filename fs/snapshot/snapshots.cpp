#include "fs/snapshot/snapshots.h"

#include <ranges>

#include "base/archive.h"
#include "fs/snapshot/server.h"

namespace corral::snapshot {

Snapshots::Snapshots(Executor& executor, Device& scheduled, Device& direct)
    : reads_(executor, scheduled),
      record_(executor, direct),
      context_{.executor = executor,
               .volume = reads_,
               .record = record_,
               .send = [this](Member to, const Message& message) { send(to, message); }},
      background_(gate_, scheduled.background(), nullptr),
      device_(gate_, scheduled, &background_),
      delivering_(executor) {}

Snapshots::~Snapshots() {
  CHECK_INVARIANT(server_ == nullptr && !context_.cluster);
}

/// The node has scanned the slots since it claimed its own. A damaged slot may hide a flag.
void Snapshots::join(Cluster cluster) {
  const cluster::MembershipCore& core = context_.cluster.emplace(std::move(cluster)).membership.core();
  context_.self = core.self();
  context_.name = core.node().options.name;
  context_.cluster->link.attach(LinkChannel::snapshots, this);
  for (const cluster::Slot* slot : core.monitor().occupied())
    if (slot->settings.serves_snapshot && slot->member() != context_.self) gate_.follow(slot->member(), 0, slot->name);
  for (const Member& member : core.view().members) {
    const cluster::Slot* last = core.monitor().slot(member.node);
    const bool may_serve = last == nullptr || last->protocol_version >= kProtocolOfSnapshots;
    if (core.monitor().is_damaged(member.node) && may_serve && member != context_.self)
      gate_.follow(member, 0, member.describe());
  }
}

void Snapshots::view_installed() {
  if (!context_.cluster) return;
  for (const auto& [server, follower] : gate_.followers())
    if (!context_.cluster->membership.core().view().contains(server)) follower->lose_server();
}

void Snapshots::leave() {
  if (!context_.cluster) return;
  if (server_ != nullptr)
    server_->end(EndCause::host_lost, fmt::format("its node {} has left the cluster", context_.name));
  for (const auto& follower : std::views::values(gate_.followers()))
    follower->fail(Error(EBADE, "this node is no longer a cluster member", ErrorKind::device));
  context_.cluster->link.attach(LinkChannel::snapshots, nullptr);
  context_.cluster.reset();
  has_left_ = true;
}

Result<std::unique_ptr<Server>> Snapshots::serve(ServerOptions options) {
  if (has_left_) return fail(ESHUTDOWN, "this node is no longer a cluster member");
  if (server_ != nullptr)
    return fail(EBUSY, "this node has a snapshot already, and a volume can have only one at a time");
  return std::make_unique<Server>(context_, server_, std::move(options));
}

void Snapshots::send(Member to, const Message& message) {
  if (to == context_.self) {
    own_messages_.push_back(message);
    if (delivering_.running() == 0) delivering_.spawn(deliver_own_messages());
  } else if (context_.cluster && context_.cluster->link.version_with(to) >= kProtocolOfSnapshots) {
    const std::string text = to_archive(message);
    context_.cluster->link.send(to, LinkChannel::snapshots, {std::from_range, std::as_bytes(std::span(text))});
  }
}

Task<void> Snapshots::deliver_own_messages() {
  co_await context_.executor.yield();
  for (; !own_messages_.empty() && !has_left_; own_messages_.pop_front())
    deliver(context_.self, own_messages_.front());
}

void Snapshots::received(Member from, std::span<const std::byte> bytes) {
  std::optional<Message> message = from_archive<Message>({reinterpret_cast<const char*>(bytes.data()), bytes.size()});
  if (message && message->type <= Message::Type::abandon) deliver(from, *std::move(message));
}

void Snapshots::connected(Member peer) {
  if (server_ != nullptr) server_->connected(peer);
  if (Follower* follower = gate_.follower_of(peer)) {
    follower->ask_again();
    // A notice of the end may have been lost too, and an idle node would show the snapshot for ever.
    send(peer, {.type = Message::Type::exclude, .id = follower->id()});
  }
}

void Snapshots::deliver(Member from, Message message) {
  if (message.is_for_server()) {
    if (server_ != nullptr) return server_->received(from, std::move(message));
    return context_.send_over(from, message.id);
  }
  Follower* follower = gate_.follower_of(from);
  const bool is_followed = follower != nullptr && follower->id() == message.id;
  if (message.type == Message::Type::follow) {
    follow(from, message);
  } else if (message.type == Message::Type::pause) {
    pause_.request(from, message.id);
  } else if (message.type == Message::Type::released) {
    if (is_followed) follower->take_reply(message);
  } else if (message.type == Message::Type::progress) {
    // A node that has joined and only reads has not asked for the ID yet.
    if (follower != nullptr && follower->id() == 0) gate_.follow(from, message.id, message.summary.node);
    if (follower != nullptr) note(message.summary);
  } else {
    pause_.end(message.id);
    if (is_followed || (follower != nullptr && follower->id() == 0 && message.summary.id != 0)) follower->stop();
    if (message.summary.id != 0 && message.summary.cause != EndCause::not_taken) note(message.summary);
    // Its server has forgotten why it ended, as after an upgrade. Status then shows no snapshot, rather than a guess.
    if (context_.latest && context_.latest->id == message.id && context_.latest->cause == EndCause::none)
      context_.latest.reset();
  }
}

/// The server ignores the reply if its cut is complete. Its own node is paused by take_snapshot().
void Snapshots::follow(Member server, const Message& message) {
  gate_.follow(server, message.id, message.summary.node);
  if (server == context_.self) {
    gate_.confirm(server, message.id);
  } else if (pause_.end_at_cut(message.id)) {
    gate_.follower_of(server)->begin_with_delay(pause_.delay());
    gate_.confirm(server, message.id);
  } else {
    send(server, {.type = Message::Type::resumed, .id = message.id});
  }
  view_installed();
}

/// The first cause stays.
void Snapshots::note(const Summary& summary) {
  if (!context_.latest || context_.latest->id != summary.id || context_.latest->cause == EndCause::none)
    context_.latest = summary;
}

}  // namespace corral::snapshot
