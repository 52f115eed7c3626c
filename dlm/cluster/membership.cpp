#include "dlm/cluster/membership.h"

#include <algorithm>
#include <utility>

#include "dlm/cluster/area/disk_size.h"
#include "dlm/cluster/membership/clock_difference.h"

namespace corral::cluster {

namespace {
/// How a life ended, for the log.
const char* words_for(MembershipEnded::Why why) {
  switch (why) {
    case MembershipEnded::Why::refused:
      return "refused";
    case MembershipEnded::Why::lost:
      return "lost";
    case MembershipEnded::Why::left:
      return "left";
  }
  return "";
}
}  // namespace

Membership::Membership(Environment environment, Header header, NodeOptions options, Random random)
    : environment_(std::move(environment)),
      core_(std::move(header), std::move(options), random),
      healer_(core_, environment_.area, environment_.executor, environment_.log),
      scanner_(core_, environment_.area, environment_.executor, healer_),
      warnings_(core_, environment_.links, environment_.executor, environment_.log),
      fencing_(core_, environment_.fencer, environment_.executor, environment_.log),
      look_again_(environment_.executor),
      scanned_(environment_.executor),
      own_slot_(environment_.executor),
      view_record_(environment_.executor),
      healing_(environment_.executor),
      scope_(environment_.executor) {
  scope_.spawn(scan_loop());
  scope_.spawn(heartbeat_loop());
}

Membership::~Membership() {
  if (link_ != nullptr) link_->attach(LinkChannel::membership, nullptr);
}

void Membership::recovered(Member dead) {
  perform(core_.recovered(dead));
}

void Membership::volume_settled() {
  perform(core_.volume_settled());
}

void Membership::leave() {
  perform(core_.leave());
}

void Membership::leave_without_view() {
  perform(core_.leave_without_view());
}

RetryGate::Verdict Membership::judge(const RetryGate::Failure& failure) {
  const RetryGate::Verdict verdict = core_.outage().judge(failure, environment_.executor.now());
  if (verdict == RetryGate::Verdict::wait && core_.outage().needs_scan(failure.ended)) look_again_.set();
  return verdict;
}

void Membership::received(Member from, std::span<const std::byte> bytes) {
  Result<MembershipMessage> message = decode_membership(bytes);
  if (!message) {
    environment_.log.warning("{}: {}", from.describe(), message.error().describe());
    return;
  }
  perform(core_.received(environment_.executor.now(), from, *message));
}

void Membership::connected(Member peer) {
  perform(core_.connected(peer));
}

void Membership::disconnected(Member peer) {
  if (core_.node().view.contains(peer)) environment_.user.member_disconnected();
  perform(core_.disconnected(peer));
}

void Membership::refused(Member peer) {
  const KnownIncarnations& known = core_.node().incarnations;
  const bool was_refused = known.is_refused(peer);
  Actions actions = core_.refused(peer);
  if (!was_refused && known.is_refused(peer))
    environment_.log.info("membership {}: its host refuses connections, so its process has exited",
                          core_.monitor().describe(peer));
  perform(std::move(actions));
}

void Membership::perform(Actions actions) {
  for (Action& action : actions)
    perform_one(std::move(action));
}

void Membership::perform_one(Action action) {
  if (auto* claim = std::get_if<ClaimSlot>(&action)) {
    scope_.spawn(carry_out(std::move(*claim)));
  } else if (auto* open = std::get_if<OpenLink>(&action)) {
    if (link_ != nullptr) environment_.links.close();
    link_ = &environment_.links.open(open->self);
    link_->attach(LinkChannel::membership, this);
    peers_.clear();
    update_peers();
  } else if (auto* message = std::get_if<SendMessage>(&action)) {
    // A message that is lost is sent again by a later scan.
    if (link_ != nullptr) link_->send(message->to, LinkChannel::membership, encode(message->message));
  } else if (auto* fence = std::get_if<FenceNode>(&action)) {
    scope_.spawn(carry_out(*fence));
  } else if (auto* record = std::get_if<RecordView>(&action)) {
    scope_.spawn(carry_out(std::move(*record)));
  } else if (auto* slot = std::get_if<FreeSlot>(&action)) {
    scope_.spawn(carry_out(*slot));
  } else if (std::get_if<LookAgain>(&action) != nullptr) {
    look_again_.set();
  } else if (auto* installed = std::get_if<ViewInstalled>(&action)) {
    environment_.log.info("membership view={} members={} first={}", installed->view.number.value,
                          installed->view.members.size(), installed->first);
    environment_.user.view_installed(*installed);
  } else if (auto* recover = std::get_if<RecoverNode>(&action)) {
    environment_.log.info("membership node={} fenced, its journal may be replayed", recover->member.node.value);
    environment_.user.recover(recover->member);
  } else if (auto* done = std::get_if<NodeRecovered>(&action)) {
    environment_.user.node_recovered(done->member);
  } else if (std::get_if<LastToLeave>(&action) != nullptr) {
    environment_.user.last_to_leave();
  } else if (auto* ended = std::get_if<MembershipEnded>(&action)) {
    scope_.spawn(tell(std::move(*ended)));
  }
}

Task<void> Membership::tell(MembershipEnded event) {
  // The own slot is freed first, where it is to be freed.
  Mutex::Guard guard = co_await own_slot_.lock();
  if (event.why != MembershipEnded::Why::lost) {
    if (auto left = co_await give_key_up(); !left)
      environment_.log.warning("membership cannot unregister its key: {}", left.error().describe());
  }
  guard.release();
  // Not from within the link's own call.
  co_await environment_.executor.yield();
  if (link_ != nullptr) {
    std::exchange(link_, nullptr)->attach(LinkChannel::membership, nullptr);
    environment_.links.close();
  }
  environment_.log.info("membership {}: {}", words_for(event.why), event.reason.describe());
  environment_.user.ended(event);
}

/// Reads the slots anew. Nodes that leave at the same time free their slots before they look, so one of them at least
/// finds itself alone.
Task<Result<>> Membership::give_key_up() {
  auto slots = co_await environment_.area.read_slots(kSlots);
  // A damaged slot keeps the reservation in force only if a node is known to have used it.
  for (NodeId id(0); slots && id.value < kSlots; ++id) {
    FoundSlot& found = (*slots)[id.value];
    if (found.slot || found.newer || core_.node().record.view.find(id)) continue;
    const Slot* known = core_.monitor().slot(id);
    found.slot = known != nullptr ? *known : Slot{.id = id};
  }
  const bool alone =
      slots && std::ranges::none_of(*slots, [this](const FoundSlot& found) {
        return !found.slot || (found.slot->state != SlotState::free && found.slot->member() != core_.self());
      });
  const bool fenced_may_write = alone && std::ranges::any_of(*slots, [](const FoundSlot& found) {
                                  return found.slot->fenced != FencedLife::none;
                                });
  if (fenced_may_write) co_return co_await environment_.fencer.leave_in_force();
  co_return co_await environment_.fencer.leave(alone);
}

Task<void> Membership::scan_loop() {
  Time last_intact = environment_.executor.now();
  while (core_.phase() != MembershipCore::Phase::ended) {
    const Time begin = environment_.executor.now();
    look_again_.reset();
    Result<Scan> seen = co_await scanner_.scan();
    const bool newer = !seen && seen.error().code() == EPROTONOSUPPORT;
    if (newer) perform(core_.refuse(seen.error().within(environment_.area.device().name())));
    if (seen || seen.error().kind() != ErrorKind::corrupt) {
      last_intact = environment_.executor.now();
    } else if (begin - last_intact > 2 * core_.timing().failure_timeout) {
      // A live member would have recorded the view again by now.
      perform(core_.refuse(Error(EIO, seen.error().describe() + ": run fsck.corral")));
    }
    if (seen) {
      for (const Peer& peer : peers_)
        if (peer.refusal.empty()) core_.link_sampled(seen->ended, peer.member, environment_.links.quality(peer.member));
      Actions actions = core_.scanned(*seen);
      environment_.fencer.set_timing(core_.timing());
      perform(std::move(actions));
      fencing_.scanned();
      warnings_.scanned();
      if (!healing_.locked() && healer_.due_record()) scope_.spawn(heal_area());
      note_disk_size();
      update_peers();
      looked_ = begin;
    } else {
      warnings_.warn(fmt::format("membership cannot read the cluster area: {}", seen.error().describe()));
      perform(core_.scan_failed(environment_.executor.now()));
    }
    environment_.user.lease_renewed();
    scanned_.notify_all();
    co_await look_again_.wait_until(begin + core_.scan_interval());
  }
  scanned_.notify_all();
}

Task<void> Membership::heal_area() {
  const Mutex::Guard guard = co_await healing_.lock();
  const std::optional<std::uint64_t> record = healer_.due_record();
  if (!record) co_return;
  if (const Result<> healed = co_await healer_.heal(*record); !healed)
    warnings_.warn(
        fmt::format("membership cannot rewrite a damaged record of the cluster area: {}", healed.error().describe()));
}

/// Others may have fenced this node if it has been silent since then.
bool Membership::stood_still(std::optional<Time> since) const {
  return since && environment_.executor.now() - *since >= core_.timing().own_timeout;
}

/// After a long silence the others may have fenced this node, and its slot may be another node's. Where the target has
/// forgotten all keys meanwhile, nothing keeps this node from writing there. So it reads the area before it writes to
/// it.
Task<void> Membership::look_first() {
  std::optional<Time> silent_since = core_.last_heartbeat();
  while (stood_still(silent_since) && core_.phase() != MembershipCore::Phase::ended) {
    const Time asked = environment_.executor.now();
    look_again_.set();
    while (looked_ < asked && core_.phase() != MembershipCore::Phase::ended)
      co_await scanned_.wait();
    silent_since = asked;
  }
}

/// A heartbeat may come earlier than its predecessor has announced, but never later.
Task<void> Membership::heartbeat_loop() {
  Executor& executor = environment_.executor;
  for (Time due = executor.now(); core_.phase() != MembershipCore::Phase::ended;) {
    const Time began = executor.now();
    const Duration interval = core_.heartbeat_interval();
    if (core_.has_heartbeat())
      co_await beat(due, interval);
    else if (!core_.is_resuming())
      environment_.fencer.keep_alive();
    // On a saturated disk each heartbeat is overdue, and an upgrade needs a moment without one (is_idle()).
    if (executor.now() >= began + interval) co_await executor.sleep_for(std::chrono::milliseconds(1));
    due = executor.now();
    while (due < began + std::min(interval, core_.heartbeat_interval())) {
      due = std::min(due + core_.timing().heartbeat_interval, began + interval);
      co_await executor.sleep_until(due);
    }
  }
}

Task<void> Membership::beat(Time due, Duration interval) {
  co_await look_first();
  const Mutex::Guard guard = co_await own_slot_.lock();
  const Time began = environment_.executor.now();
  std::optional<Slot> slot = core_.next_heartbeat();
  if (!slot) co_return;
  const Member written = slot->member();
  slot->key = environment_.fencer.key_of(written);
  // The kernel's timeouts rely on what the previous heartbeat has announced, so this one must not undercut it.
  const Duration latency = latency_.latest();
  const Duration announced = std::max(interval, Timing::interval_for_silence(exit_unnoticed_until_ - began, latency));
  slot->interval_ms = slot_milliseconds(announced);
  slot->cycle_ms = slot_milliseconds(latency);
  slot->recent_worst_ms = slot_milliseconds(latency_.recent_worst());
  slot->worst_ms = slot_milliseconds(latency_.worst());
  slot->wall_ms = milliseconds_of(environment_.executor.clock().wall());
  slot->disk_bytes = environment_.area.device().geometry().size_bytes;
  // A watchdog gets a longer timeout only after that is published, and a shorter one is published only after it has it.
  const std::chrono::seconds wanted = core_.timing().watchdog;
  const std::chrono::seconds watchdog = environment_.fencer.watchdog_timeout().value_or(wanted);
  slot->settings.timeout_ms = std::clamp(slot_milliseconds(watchdog), slot->settings.timeout_ms, kMostFailureTimeoutMs);
  slot->settings.watchdog_differs = watchdog != wanted;
  const Result<> result = co_await environment_.area.write_slot(*std::move(slot));
  const Time ended = environment_.executor.now();
  latency_.add(due, ended);
  if (result) warnings_.heartbeat_took(latency_.latest());
  // Later heartbeats must keep this promise, so one stall of the disk must not prolong it much.
  if (result) exit_unnoticed_until_ = began + Timing::silence_of_exit(announced, std::min(latency, interval / 2));
  if (core_.self() == written) perform(core_.heartbeat_written(began, ended, result));
  if (!result && core_.phase() != MembershipCore::Phase::ended)
    warnings_.warn(fmt::format("membership cannot write this node's heartbeat: {}", result.error().describe()));
  if (result && core_.is_well(began, ended)) {
    if (watchdog != wanted) environment_.fencer.set_watchdog_timeout(wanted);
    environment_.fencer.keep_alive();
  }
  environment_.user.lease_renewed();
}

/// Whether to give up joining. A disk that replies with the same error again and again would block the mount for ever.
bool Membership::is_final(const Error& not_admitted) {
  const int code = not_admitted.code();
  if (code == EUSERS || code == EOPNOTSUPP || code == EACCES || code == EPERM || code == EPROTO || code == EROFS)
    return true;
  if (code != EIO && code != EBUSY) {
    not_admitted_since_.reset();
    return false;
  }
  const Time now = environment_.executor.now();
  if (!not_admitted_since_) not_admitted_since_ = now;
  return now - *not_admitted_since_ > 3 * core_.timing().failure_timeout;
}

Task<Result<>> Membership::write_claim(ClaimSlot action) {
  Mutex::Guard guard = co_await own_slot_.lock();
  if (Result<> admitted = co_await environment_.fencer.admit(action.slot.member()); !admitted) {
    admission_refused_ = is_final(admitted.error());
    if (admission_refused_)
      co_return std::unexpected(admitted.error().within("this node cannot register with the disk"));
    co_return admitted;
  }
  if (action.victim)
    CO_TRY_VOID(co_await environment_.fencer.fence(*action.victim, silence_of(core_.monitor(), *action.victim)));
  // That may have taken long. A node that has claimed the slot meanwhile keeps it: no node knows of a life that is
  // written over and then falls silent, and none would fence it.
  CO_TRY(const FoundSlot now, co_await environment_.area.read_slot(action.slot.id));
  const bool in_use = now.slot && now.slot->state != SlotState::free && now.slot->member() != action.victim;
  if (in_use || (now.slot && now.slot->incarnation >= action.slot.incarnation))
    co_return fail(EAGAIN, "another node has claimed slot {} meanwhile", action.slot.id.value);
  action.slot.key = environment_.fencer.key_of(action.slot.member());
  const Result<> written = co_await environment_.area.write_slot(action.slot);
  // While the disk is reserved, tgt reports its write protection only by refusing a write.
  admission_refused_ = !written && is_final(written.error());
  if (admission_refused_)
    co_return std::unexpected(written.error().within("the disk refuses this node's writes; check it at the storage"));
  co_return written;
}

Task<void> Membership::carry_out(ClaimSlot action) {
  const Result<> result = co_await write_claim(std::move(action));
  // EAGAIN: another node was quicker, and this one goes on to the next slot.
  if (!result && result.error().code() != EAGAIN && !admission_refused_)
    warnings_.warn(fmt::format("membership cannot claim a slot: {}", result.error().describe()));
  perform(core_.claimed(environment_.executor.now(), result));
  if (admission_refused_) perform(core_.refuse(result.error()));
}

/// A host that sees less of the disk than another one does looks at it again.
void Membership::note_disk_size() {
  if (looks_at_size_ || !is_smaller_here(core_.monitor(), environment_.area.device().geometry().size_bytes)) return;
  looks_at_size_ = true;
  scope_.spawn(look_at_size());
}

Task<void> Membership::look_at_size() {
  // Where it fails, the slot goes on to tell the old size, which says enough to the node that wants to grow.
  static_cast<void>(co_await environment_.area.device().refresh_size());
  looks_at_size_ = false;
}

Task<void> Membership::carry_out(FenceNode action) {
  const auto fenced = co_await fencing_.fence(action.victim);
  if (!fenced)
    warnings_.warn(fmt::format("membership cannot fence {}: {}", core_.monitor().describe(action.victim),
                               fenced.error().describe()));
  else if (*fenced)
    environment_.user.fenced(action.victim, **fenced);
  const Result<> result = fenced ? Result<>{} : std::unexpected(fenced.error());
  perform(core_.fenced(environment_.executor.now(), action.victim, result));
}

Task<void> Membership::carry_out(RecordView action) {
  const Mutex::Guard guard = co_await view_record_.lock();
  co_await look_first();
  if (core_.phase() == MembershipCore::Phase::ended) co_return;
  const Result<ViewRecord> result = co_await environment_.area.write_view(std::move(action.record));
  if (!result) warnings_.warn(fmt::format("membership cannot record a view: {}", result.error().describe()));
  perform(core_.recorded(environment_.executor.now(), result));
}

Task<Result<>> Membership::free_slot(FreeSlot action) {
  const Member member = action.member;
  Mutex::Guard healing;
  if (member.node != core_.self().node) healing = co_await healing_.lock();
  Mutex::Guard guard = co_await own_slot_.lock();
  CO_TRY(FoundSlot found, co_await environment_.area.read_slot(member.node));
  // A later life's slot is not touched. One that was freed late for an earlier life, over this one's, is put right.
  const bool freed_for_earlier =
      found.slot && found.slot->state == SlotState::free && found.slot->incarnation < member.incarnation;
  if (found.slot && found.slot->incarnation != member.incarnation && !freed_for_earlier) co_return Result<>{};
  CO_TRY(Header header, co_await environment_.area.read_header());
  Slot slot{.id = member.node, .cluster = header.cluster, .incarnation = member.incarnation};
  if (found.slot) slot.name = found.slot->name;
  // With these, a later mount can tell whether it has a copy of the disk (access/clone_detector.h, device_change.h).
  if (found.slot && found.slot->state != SlotState::joining && !found.slot->alone) {
    slot.port = found.slot->port;
    slot.addresses = found.slot->addresses;
    slot.device = found.slot->device;
  }
  if (found.slot && found.slot->fenced == FencedLife::earlier)
    slot.fenced = FencedLife::earlier;
  else if (action.may_write)
    slot.fenced = FencedLife::last;
  // After a standstill what was read may be out of date.
  if (stood_still(core_.last_heartbeat())) co_return fail(EAGAIN, "this node was paused meanwhile");
  co_return co_await environment_.area.write_slot(slot);
}

Task<void> Membership::carry_out(FreeSlot action) {
  const Result<> result = co_await free_slot(action);
  if (!result)
    warnings_.warn(fmt::format("membership cannot free the slot of {}: {}", core_.monitor().describe(action.member),
                               result.error().describe()));
  core_.recoveries().slot_freed(action.member, result);
  // That it is free tells that the node is recovered.
  look_again_.set();
}

/// The peers are all incarnations that have a slot and whose protocol this node speaks, without this one. A joiner
/// that is too old is connected only to be refused: release 9e45c2e would otherwise blame the network.
void Membership::update_peers() {
  if (link_ == nullptr) return;
  std::vector<Peer> peers;
  for (const Slot* slot : core_.monitor().occupied()) {
    if (slot->member() == core_.self()) continue;
    if (const auto version = core_.node().version_with(slot->id)) {
      peers.push_back({slot->member(), slot->addresses, slot->port, *version, slot->name});
      continue;
    }
    warnings_.note_foreigner(*slot);
    const Speaker self = core_.node().speaker();
    const bool is_joiner = slot->state != SlotState::member && !core_.view().contains(slot->member());
    if (!core_.node().is_member() || !is_joiner || slot->protocol_version > self.versions.newest) continue;
    const MembershipMessage refusal{.type = MembershipMessage::Type::refuse,
                                    .text = no_common_version({slot->name, slot->protocols()}, self)};
    peers.push_back({slot->member(), slot->addresses, slot->port, slot->protocol_version, slot->name, encode(refusal)});
  }
  if (peers == peers_) return;
  peers_ = peers;
  environment_.links.set_peers(std::move(peers));
}

}  // namespace corral::cluster
