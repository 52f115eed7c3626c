/// One node's links over a SimulatedNetwork. What arrives goes through the node's own executor: it waits while the node
/// is held up.
#pragma once

#include <array>
#include <deque>
#include <functional>
#include <map>
#include <set>
#include <utility>
#include <vector>

#include "base/async/sync.h"
#include "dlm/cluster/membership.h"
#include "test/support/simulated_network.h"

namespace corral::test {

class SimulatedLinks final : public cluster::LinkProvider, private Link {
 public:
  /// Of all providers, those that have an end at the network. There is one for each slot.
  using Ends = std::map<NodeId, SimulatedLinks*>;

  SimulatedLinks(Executor& node, SimulatedNetwork& network, Ends& ends)
      : network_(network), ends_(ends), arrived_(node), scope_(node) {
    for (std::size_t channel = 0; channel < kChannels; ++channel)
      receivers_[channel].links = this;
    scope_.spawn(pump());
  }
  ~SimulatedLinks() override { drop(false); }

  Link& open(Member self) override {
    drop(false);
    self_ = self;
    if (const auto other = ends_.find(self.node); other != ends_.end()) {
      // Of the nodes that claim one slot, the latest incarnation is connected. The others take over in turn, because
      // any of them may have won the slot.
      if (other->second->self_.incarnation > self.incarnation) {
        replaced_by_ = other->second;
        replaced_ = std::exchange(replaced_by_->replaced_, this);
        if (replaced_ != nullptr) replaced_->replaced_by_ = this;
        return *this;
      }
      replaced_ = other->second;
      replaced_->be_replaced(*this);
    }
    take_slot();
    return *this;
  }
  /// A peer that would only get a refusal is not connected.
  void set_peers(std::vector<cluster::Peer> peers) override {
    peers_.clear();
    for (const cluster::Peer& peer : peers)
      if (peer.refusal.empty()) peers_.insert(peer.member);
    if (end_ != nullptr) network_.set_peers(self_, peers_);
  }
  void close() override { drop(false); }
  std::uint32_t packet_bytes(Member) const override { return 1500; }
  cluster::LinkQuality quality(Member peer) override { return network_.quality(self_.node, peer.node); }
  /// The process is gone or, `silent`, its host.
  void drop(bool silent) {
    for (Receiver& receiver : receivers_)
      receiver.user = nullptr;
    queue_.clear();
    if (replaced_by_ != nullptr) {
      replaced_by_->replaced_ = replaced_;
      if (replaced_ != nullptr) replaced_->replaced_by_ = replaced_by_;
      replaced_by_ = replaced_ = nullptr;
    }
    if (end_ == nullptr) return;
    for (std::size_t channel = 0; channel < kChannels; ++channel)
      end_->attach(static_cast<LinkChannel>(channel), nullptr);
    end_ = nullptr;
    connected_.clear();
    network_.kill(self_, silent);
    ends_.erase(self_.node);
    SimulatedLinks* const back = std::exchange(replaced_, nullptr);
    if (back == nullptr) return;
    back->replaced_by_ = nullptr;
    back->take_slot();
  }

 private:
  /// The network's side of a channel.
  struct Receiver final : LinkUser {
    SimulatedLinks* links = nullptr;
    LinkUser* user = nullptr;
    void received(Member from, std::span<const std::byte> message) override {
      if (user == nullptr) return;
      links->enqueue([this, from, bytes = std::vector(message.begin(), message.end())] {
        if (user != nullptr) user->received(from, bytes);
      });
    }
    void connected(Member peer) override {
      links->connected_.insert(peer);
      links->enqueue([this, peer] {
        if (user != nullptr) user->connected(peer);
      });
    }
    void disconnected(Member peer) override {
      links->connected_.erase(peer);
      links->enqueue([this, peer] {
        if (user != nullptr) user->disconnected(peer);
      });
    }
    void refused(Member peer) override {
      links->enqueue([this, peer] {
        if (user != nullptr) user->refused(peer);
      });
    }
  };

  Member self() const override { return self_; }
  void attach(LinkChannel channel, LinkUser* user) override {
    receivers_[static_cast<std::size_t>(channel)].user = user;
  }
  bool send(Member to, LinkChannel channel, std::vector<std::byte> message) override {
    return end_ != nullptr && end_->send(to, channel, std::move(message));
  }
  std::uint32_t version_with(Member peer) const override { return end_ != nullptr ? end_->version_with(peer) : 0; }
  void take_slot() {
    ends_[self_.node] = this;
    end_ = &network_.add(self_);
    network_.set_peers(self_, peers_);
    for (std::size_t channel = 0; channel < kChannels; ++channel)
      end_->attach(static_cast<LinkChannel>(channel), &receivers_[channel]);
  }
  void be_replaced(SimulatedLinks& by) {
    replaced_by_ = &by;
    const std::set<Member> lost = std::exchange(connected_, {});
    for (std::size_t channel = 0; channel < kChannels; ++channel) {
      end_->attach(static_cast<LinkChannel>(channel), nullptr);
      for (const Member& peer : lost)
        receivers_[channel].disconnected(peer);
    }
    end_ = nullptr;
    network_.kill(self_, false);
  }
  void enqueue(std::function<void()> event) {
    queue_.push_back(std::move(event));
    arrived_.notify_all();
  }
  Task<void> pump() {
    for (;;) {
      while (!queue_.empty()) {
        const auto event = std::move(queue_.front());
        queue_.pop_front();
        event();
      }
      co_await arrived_.wait();
    }
  }

  SimulatedNetwork& network_;
  Ends& ends_;
  Member self_{};
  Link* end_ = nullptr;
  SimulatedLinks* replaced_ = nullptr;     ///< the provider that had the slot before, and still lives
  SimulatedLinks* replaced_by_ = nullptr;  ///< the provider that has it now
  std::set<Member> peers_;
  std::set<Member> connected_;
  std::array<Receiver, kChannels> receivers_{};
  std::deque<std::function<void()>> queue_;
  Signal arrived_;
  Scope scope_;
};

}  // namespace corral::test
