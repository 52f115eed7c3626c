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
    auto early = early_hellos_.find(member);
    peers_[member.node].hello = early != early_hellos_.end() && early->second == view.number;
    node_.post(member, Hello{});
  }
  std::erase_if(early_hellos_, [&](const auto& early) { return early.second <= view.number; });
  step_on();
}

/// This node is no longer a member, so all waiting operations fail.
void Recovery::go_out() {
  node_.step = Step::out;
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
  directory_.clear();
  ranges_.stop();
  own_.stop();
  for (auto& [name, family] : resources_.families())
    stop_family(family);
  for (Resource& resource : resources_.in_order()) {
    if (resource.queue) mastered_.stop(resource);
    resource.value_certain = false;
    resources_.release_if_unused(resource);
  }
  resources_.erase_useless();
}

void Recovery::stop_family(Family& family) {
  family.asking = false;
  if (family.master == node_.self && family.agreed) {
    // Not every node has reported the locks that it held from the previous master.
    if (family.lost) resources_.doubt_the_dead(family);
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
}

void Recovery::connected(Member peer) {
  // Messages sent without a connection were lost, and resending is harmless.
  if (node_.step == Step::hello && peer != node_.self && node_.view.contains(peer)) node_.post(peer, Hello{});
}

/// No peer can be past the hello phase of a view that this node has not entered.
void Recovery::received_early(const FrameHeader& header, const std::vector<Message>& messages) {
  for (const Message& message : messages) {
    if (!std::holds_alternative<Hello>(message))
      return node_.fault(header.from, "does not wait for this node to enter the view");
  }
  // Keep one entry per node, since an earlier incarnation sends nothing more.
  std::erase_if(early_hellos_, [&](const auto& early) { return early.first.node == header.from.node; });
  early_hellos_[header.from] = header.view;
}

void Recovery::handle(Member from, const Hello&) {
  peers_.at(from.node).hello = true;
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
  if (from != node_.self) step_on();
}

/// Advances through the phases as far as the peers allow.
void Recovery::step_on() {
  for (;;) {
    // Process this node's own messages before telling the others that the phase is done.
    inbox_.handle_own();
    if (node_.step == Step::hello && all_peers(&Peer::hello)) {
      start_registering();
    } else if (node_.step == Step::registering && all_peers(&Peer::registered)) {
      start_finding();
    } else if (node_.step == Step::finding && finding_ == 0) {
      start_reporting();
    } else if (node_.step == Step::reporting && all_peers(&Peer::reported)) {
      start_running();
    } else {
      return;
    }
  }
}

bool Recovery::all_peers(bool Peer::* flag) const {
  return std::ranges::all_of(peers_, [flag](const auto& entry) { return entry.second.*flag; });
}

void Recovery::enter(Step step) {
  node_.step = step;
  inbox_.release_early();
}

void Recovery::start_registering() {
  unblock_recovered();
  for (const Resource& resource : resources_.in_order()) {
    if (!resource.queue || &resource != &resource.family->resources.front()) continue;
    const ResourceName family = node_.family_of(resource.name);
    node_.post(directory_node(node_.view, family), Register{family});
  }
  notify_peers(Phase::registered);
  enter(Step::registering);
}

void Recovery::start_finding() {
  for (const Resource& resource : resources_.in_order()) {
    if (!resource.family->lost || resource.family->master || std::exchange(resource.family->asking, true)) continue;
    ++finding_;
    const ResourceName family = node_.family_of(resource.name);
    node_.post(directory_node(node_.view, family), FindMaster{family});
  }
  enter(Step::finding);
}

void Recovery::start_reporting() {
  enter(Step::reporting);
  for (Resource& resource : resources_.in_order()) {
    resource.family->agreed = resource.queue != nullptr;
    for (OwnLock& lock : resource.owned) {
      const bool known_here = mastered_.contains({node_.self, lock.id});
      if (lock.granted && !known_here) own_.report(lock);
    }
  }
  ranges_.report();
  inbox_.handle_own();
  notify_peers(Phase::reported);
}

void Recovery::start_running() {
  for (Resource& resource : resources_.in_order()) {
    if (resource.queue) mastered_.resume(resource);
    resources_.release_if_unused(resource);
  }
  for (auto& [name, family] : resources_.families())
    family.lost = false;
  node_.step = Step::running;
  node_.act(RunningAction{node_.view.number});
  own_.resume();
  ranges_.resume();
  inbox_.handle_own();
  inbox_.release_early();
}

void Recovery::notify_peers(Phase done) {
  for (const auto& [node, peer] : peers_)
    node_.post(*node_.view.find(node), PhaseDone{done});
}

void Recovery::recovered(Member member) {
  node_.deaths.recovered(member);
  unblock_recovered();
}

void Recovery::unblock_recovered() {
  for (Resource& resource : resources_.in_order()) {
    if (resource.queue && mastered_.unblock_recovered(resource)) ranges_.unblocked(resource.name);
  }
}

std::string Recovery::describe_state() const {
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
