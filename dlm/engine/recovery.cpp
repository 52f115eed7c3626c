#include "dlm/engine/recovery.h"

#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "base/check.h"

namespace corral::dlm {

void Recovery::enter_view(const View& view) {
  CHECK_INVARIANT(view.well_formed() && view.number > node_.view.number);
  if (!view.contains(node_.self)) return go_out();
  stop_for(view);
  for (const Member& member : view.members) {
    if (member == node_.self) continue;
    const auto early = early_hellos_.find(member);
    const bool has_greeted = early != early_hellos_.end() && early->second.view == view.number;
    peers_[member.node] = {.hello = has_greeted, .settled = has_greeted ? early->second.settled : ViewNumber()};
  }
  std::erase_if(early_hellos_, [&](const auto& early) { return early.second.view <= view.number; });
  steps_left_ = node_.limits.recovery_slice;
  step_on();
}

void Recovery::start_slice() {
  CHECK_INVARIANT(is_paused_);
  is_paused_ = false;
  steps_left_ = node_.limits.recovery_slice;
  step_on();
}

/// This node is no longer a member, so all waiting operations fail.
void Recovery::go_out() {
  node_.step = Step::out;
  begin(Pass::none);
  inbox_.forget_early();
  own_.fail_all(ESHUTDOWN);
  ranges_.fail_all(ESHUTDOWN);
}

/// Leaves the old view: records the dead nodes, and discards everything in flight.
void Recovery::stop_for(const View& view) {
  CHECK_INVARIANT(node_.own_messages.empty());
  for (const Member& member : view.members)
    node_.deaths.lives(member);
  for (const Member& member : view.unrecovered)
    node_.deaths.died(member);
  node_.step = Step::hello;
  node_.view = view;
  peers_.clear();
  finding_ = 0;
  inbox_.forget_early();
  ranges_.stop();
  own_.stop();
  mastered_.stop();
  resources_.recheck_blocked();
  // Unclaimed locks are dropped unless they are reported. Operations that ended without a reply are not listed.
  if (mastered_.has_unclaimed() || own_.expects_no_replies()) settled_ = {};
  announced_ = settled_;
  begin(Pass::drop_waiters);
}

std::size_t Recovery::stop_family(Family& family) {
  const std::size_t steps = family.lost ? family.resources.size() : 1;
  family.asking = false;
  if (family.master == node_.self && family.agreed) {
    // Not every node has reported the locks that it held from the previous master.
    if (!family.lost) return steps;
    resources_.doubt_the_dead(family);
    for (Resource& resource : family.resources) {
      resources_.suspect_the_dead(resource);
      resource.value_certain = false;
    }
  } else if (family.master == node_.self) {
    // The nodes had not agreed on this master yet. The next recovery elects one again, and again assumes that the dead
    // held locks.
    mastered_.abandon(family);
    family.master.reset();
  } else if (family.lost || !family.holds_granted()) {
    family.master.reset();
  } else if (!node_.view.contains(*family.master)) {
    family.master.reset();
    family.lost = true;
  }
  if (!family.master && !family.holds_granted()) family.lost = false;
  return steps;
}

void Recovery::connected(Member peer) {
  // Messages sent without a connection were lost, and resending is harmless.
  if (node_.step == Step::hello && pass_ == Pass::none && peer != node_.self && node_.view.contains(peer)) greet(peer);
}

void Recovery::greet(Member peer) {
  node_.post(peer, HelloSince{announced_});
}

bool Recovery::keeps_locks_with(Member peer) const {
  return announced_ && peers_.at(peer.node).settled == announced_;
}

std::vector<Member> Recovery::peers_where_kept(bool kept) const {
  std::vector<Member> peers = node_.view.members;
  std::erase_if(peers, [&](Member peer) { return peer == node_.self || keeps_locks_with(peer) != kept; });
  return peers;
}

/// No peer can be past the hello phase of a view that this node has not entered.
void Recovery::received_early(const FrameHeader& header, const std::vector<Message>& messages) {
  EarlyHello early{.view = header.view, .settled = {}};
  for (const Message& message : messages) {
    if (const auto* hello = std::get_if<HelloSince>(&message))
      early.settled = hello->settled;
    else if (!std::holds_alternative<Hello>(message))
      return node_.fault(header.from, "does not wait for this node to enter the view");
  }
  // Keep one entry per node, since an earlier incarnation sends nothing more.
  std::erase_if(early_hellos_, [&](const auto& other) { return other.first.node == header.from.node; });
  early_hellos_[header.from] = early;
}

void Recovery::handle(Member from, const Hello&) {
  handle(from, HelloSince{});
}

void Recovery::handle(Member from, const HelloSince& hello) {
  Peer& peer = peers_.at(from.node);
  if (!std::exchange(peer.hello, true)) peer.settled = hello.settled;
  step_on();
}

void Recovery::handle(Member from, const PhaseDone& done) {
  Peer& peer = peers_.at(from.node);
  (done.phase == Phase::registered ? peer.registered : peer.reported) = true;
  step_on();
}

void Recovery::handle(Member from, const MasterIs& reply) {
  Family* family = resources_.find_family(reply.family);
  const bool expected = node_.step == Step::finding && family != nullptr && family->asking;
  if (!expected || !node_.view.contains(reply.master))
    return node_.fault(from, "names a master that was not asked for");
  family->asking = false;
  if (reply.master == node_.self) {
    resources_.become_master(*family, false);
  } else {
    family->master = reply.master;
  }
  --finding_;
  step_on();
}

/// Advances as far as the peers and the slice allow. The messages that it delivers may call it again.
void Recovery::step_on() {
  if (std::exchange(is_stepping_, true)) return;
  while (steps_left_ != 0) {
    const std::size_t steps = advance();
    // Process this node's own messages before telling the others that the phase is done.
    inbox_.handle_own();
    if (steps == 0) break;
    steps_left_ -= std::min(steps, steps_left_);
  }
  is_stepping_ = false;
  if (steps_left_ == 0 && !std::exchange(is_paused_, true)) node_.act(PausedAction{});
}

/// Returns the steps that it has taken, or 0 if there is nothing to do.
std::size_t Recovery::advance() {
  if (inbox_.deliver_released() || unblock_next()) return 1;
  if (pass_ == Pass::none) return pass_barrier() ? 1 : 0;
  if (const std::size_t steps = continue_pass(); steps != 0) return steps;
  end_pass();
  return 1;
}

bool Recovery::pass_barrier() {
  if (node_.step == Step::hello && all_peers(&Peer::hello)) {
    for (const Member peer : peers_where_kept(false))
      mastered_.expect_reports(peer);
    begin(Pass::register_families);
  } else if (node_.step == Step::registering && all_peers(&Peer::registered)) {
    enter(Step::finding);
    begin(Pass::find_masters);
  } else if (node_.step == Step::finding && finding_ == 0) {
    enter(Step::reporting);
    begin(Pass::report_locks);
  } else if (node_.step == Step::reporting && all_peers(&Peer::reported)) {
    begin(Pass::drop_unclaimed);
  }
  return pass_ != Pass::none;
}

bool Recovery::all_peers(bool Peer::* flag) const {
  return std::ranges::all_of(peers_, [flag](const auto& entry) { return entry.second.*flag; });
}

void Recovery::enter(Step step) {
  node_.step = step;
  inbox_.release_early();
}

void Recovery::begin(Pass pass) {
  pass_ = pass;
  next_ = resources_.families().begin();
  inbox_.leave_trimming(pass == Pass::trim_unused);
}

/// Returns the steps that it has taken, or 0 at the end of the pass.
std::size_t Recovery::continue_pass() {
  switch (pass_) {
    case Pass::drop_waiters:
      return mastered_.drop_waiters() ? 1 : 0;
    case Pass::stop_families:
      return visit_next(&Recovery::stop_family);
    case Pass::drop_dead:
      return mastered_.drop_dead() ? 1 : 0;
    case Pass::clear_directory:
      return directory_.drop_entry() ? 1 : 0;
    case Pass::clear_ranges:
      return ranges_.forget_mastered_file();
    case Pass::register_families:
      return visit_next(&Recovery::register_family);
    case Pass::find_masters:
      return visit_next(&Recovery::find_master);
    case Pass::report_locks:
      return visit_next(&Recovery::report_locks);
    case Pass::report_ranges:
      return ranges_.report_next_file();
    case Pass::drop_unclaimed:
      return mastered_.drop_unclaimed() ? 1 : 0;
    case Pass::adopt_families:
      return visit_next(&Recovery::adopt_family);
    case Pass::settle_families:
      return visit_next(&Recovery::settle_family);
    case Pass::trim_unused:
      // A dead node may have left all its resources unused.
      if (!resources_.has_too_many_unused()) return 0;
      resources_.erase_oldest_unused();
      return 1;
    case Pass::none:
      break;
  }
  return 0;
}

std::size_t Recovery::visit_next(std::size_t (Recovery::*visit)(Family&)) {
  return next_ != resources_.families().end() ? (this->*visit)(*next_++) : 0;
}

void Recovery::end_pass() {
  switch (pass_) {
    case Pass::clear_ranges:
      for (const auto& [node, peer] : peers_)
        greet(*node_.view.find(node));
      return begin(Pass::none);
    case Pass::register_families:
      notify_peers(Phase::registered);
      enter(Step::registering);
      return begin(Pass::none);
    case Pass::report_locks:
      own_.report_in_flight(peers_where_kept(true));
      ranges_.begin_report();
      return begin(Pass::report_ranges);
    case Pass::report_ranges:
      notify_peers(Phase::reported);
      return begin(Pass::none);
    case Pass::adopt_families:
      // This comes first, because a new master that has missed this node's reports must not find it unsettled too.
      settled_ = node_.view.number;
      return begin(Pass::settle_families);
    case Pass::settle_families:
      begin(Pass::trim_unused);
      return start_running();
    case Pass::find_masters:
    case Pass::trim_unused:
    case Pass::none:
      return begin(Pass::none);
    case Pass::drop_waiters:
    case Pass::stop_families:
    case Pass::drop_dead:
    case Pass::clear_directory:
    case Pass::drop_unclaimed:
      return begin(static_cast<Pass>(std::to_underlying(pass_) + 1));
  }
}

std::size_t Recovery::register_family(Family& family) {
  if (family.master != node_.self) return 1;
  const ResourceName name = node_.family_of(family.resources.front().name);
  node_.post(directory_node(node_.view, name), Register{name});
  return 1;
}

std::size_t Recovery::find_master(Family& family) {
  if (!family.lost || family.master) return 1;
  family.asking = true;
  ++finding_;
  const ResourceName name = node_.family_of(family.resources.front().name);
  node_.post(directory_node(node_.view, name), FindMaster{name});
  return 1;
}

std::size_t Recovery::report_locks(Family& family) {
  family.agreed = family.master == node_.self;
  const bool is_known = !family.lost && (!family.master || family.agreed || keeps_locks_with(*family.master));
  if (is_known) return 1;
  for (Resource& resource : family.resources) {
    for (OwnLock& lock : resource.owned) {
      const bool known_here = mastered_.contains({node_.self, lock.id});
      if (lock.granted && !known_here) own_.report(lock);
    }
  }
  return family.resources.size();
}

std::size_t Recovery::adopt_family(Family& family) {
  if (!family.lost || family.master != node_.self) return 1;
  for (Resource& resource : family.resources)
    MasteredLocks::adopt(resource);
  family.lost = false;
  return family.resources.size();
}

// NOLINTNEXTLINE(readability-convert-member-functions-to-static): visit_next() takes a member.
std::size_t Recovery::settle_family(Family& family) {
  family.lost = false;
  return 1;
}

/// The deferred operations of a peer must precede its next message. There are at most Limits::operations_in_flight,
/// and one for each waiter for a file lock.
void Recovery::start_running() {
  node_.step = Step::running;
  node_.act(RunningAction{node_.view.number});
  own_.resume();
  ranges_.resume();
  inbox_.handle_own();
  inbox_.release_early();
  while (inbox_.deliver_released()) {
  }
}

void Recovery::notify_peers(Phase done) {
  for (const auto& [node, peer] : peers_)
    node_.post(*node_.view.find(node), PhaseDone{done});
}

void Recovery::recovered(Member member) {
  node_.deaths.recovered(member);
  resources_.recheck_blocked();
  if (is_paused_) return;
  steps_left_ = node_.limits.recovery_slice;
  step_on();
}

/// Before this node runs, nothing waits on the resource.
bool Recovery::unblock_next() {
  Resource* resource = resources_.unblock_next();
  if (resource == nullptr || !node_.running()) return resource != nullptr;
  mastered_.unblocked(*resource);
  ranges_.unblocked(resource->name);
  return true;
}

std::string Recovery::describe_state() const {
  if (pass_ != Pass::none && !node_.running()) return "recovering, working on this node's locks";
  switch (node_.step) {
    case Step::no_view:
      return "not a member yet";
    case Step::hello:
      return waiting_for(&Peer::hello, "the first message");
    case Step::registering:
      return waiting_for(&Peer::registered, "the registrations");
    case Step::finding:
      return fmt::format("recovering, waiting for the masters of {} resources", finding_);
    case Step::reporting:
      return waiting_for(&Peer::reported, "the reports");
    case Step::running:
      return "running";
    case Step::out:
      break;
  }
  return "out of the cluster";
}

std::string Recovery::waiting_for(bool Peer::* flag, std::string_view what) const {
  std::string text = fmt::format("recovering, waiting for {} of", what);
  for (const auto& [node, peer] : peers_) {
    if (!(peer.*flag)) text += fmt::format(" node {}", node.value);
  }
  return text;
}

}  // namespace corral::dlm
