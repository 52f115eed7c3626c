#include "fs/node/node_handover.h"

#include <algorithm>

namespace corral {

namespace {
/// For speed only. A running request may depend on one that is held back, or on a node that waits for this one. So a
/// pause that does not lead to rest is given up, and the next one may last longer.
constexpr Duration kFirstPatience = std::chrono::milliseconds(50);
constexpr Duration kLongestPatience = std::chrono::milliseconds(400);
constexpr Duration kBetweenPauses = std::chrono::milliseconds(20);
constexpr Duration kRestPoll = std::chrono::microseconds(500);

class Handover {
 public:
  Handover(Filesystem& filesystem, ClusterNode* node, HandoverUser& user)
      : fs_(filesystem), executor_(filesystem.volume().executor), node_(node), user_(user) {}

  Task<Result<>> run(Duration limit) {
    const Time give_up = executor_.now() + limit;
    for (Duration patience = kFirstPatience;;) {
      CO_TRY_VOID(user_.check_still_wanted());
      // The bulk is written while the applications still run.
      if (fs_.volume().withdrawn || user_.lasting_obstacle().empty()) CO_TRY_VOID(co_await write_everything());
      obstacle_ = lasting_obstacle();
      if (obstacle_.empty()) {
        set_paused(true);
        const Result<bool> handed_over = co_await try_once(patience);
        if (handed_over == true) co_return Result<>{};
        set_paused(false);
        CO_TRY_VOID(handed_over);
        patience = std::min(2 * patience, kLongestPatience);
      }
      if (executor_.now() >= give_up) co_return fail(EBUSY, "{}", obstacle_);
      co_await executor_.sleep_for(kBetweenPauses);
    }
  }

 private:
  void set_paused(bool paused) {
    if (node_ != nullptr) node_->set_paused(paused);
    user_.set_paused(paused);
  }

  /// What a pause would not end.
  std::string lasting_obstacle() const {
    if (fs_.freezer().frozen()) return "the volume is frozen";
    if (std::string found = user_.lasting_obstacle(); !found.empty()) return found;
    return node_ != nullptr ? node_->lasting_obstacle_to_handover() : "";
  }

  std::string obstacle() const {
    std::string found = lasting_obstacle();
    if (found.empty()) found = user_.obstacle();
    if (found.empty() && fs_.freezer().is_pausing_for_peer()) found = "another node is taking a snapshot";
    if (found.empty() && node_ != nullptr && !node_->is_idle()) found = "a lock or a heartbeat is waiting for a reply";
    return found;
  }

  Task<bool> comes_to_rest(Duration patience) {
    const Time due = executor_.now() + patience;
    while (!(obstacle_ = obstacle()).empty() && executor_.now() < due)
      co_await executor_.sleep_for(kRestPoll);
    co_return obstacle_.empty();
  }

  Task<Result<>> write_everything() {
    if (fs_.volume().withdrawn) co_return fail(EIO, "the mount has withdrawn: {}", fs_.volume().withdraw_reason);
    CO_TRY_VOID(co_await fs_.operations().sync());
    if (fs_.journal() == nullptr) co_return Result<>{};
    co_return co_await fs_.journal()->empty_log();
  }

  std::uint64_t transactions() const { return fs_.journal() != nullptr ? fs_.journal()->counters().transactions : 0; }

  /// The next process mounts before it can give up an inherited glock. It must not wait for these two, because their
  /// holder on another node may be waiting for such a glock.
  Task<Result<std::array<GlockHolder, 2>>> hold_glocks_of_mount(Duration patience) {
    CancellationToken token(executor_);
    Scope timer(executor_);
    timer.spawn(cancel_after(token, patience));
    const CancellationScope cancellable(token);
    std::array<GlockHolder, 2> holders;
    if (fs_.journal() != nullptr) {
      CO_TRY(holders[0], co_await fs_.volume().change());
    }
    const GlockRef root = fs_.glocks().get(GlockType::inode, fs_.root().value);
    CO_TRY(holders[1], co_await root->acquire(GlockMode::shared));
    co_return std::move(holders);
  }

  Task<void> cancel_after(CancellationToken& token, Duration time) {
    co_await executor_.sleep_for(time);
    token.cancel();
  }

  Task<Result<bool>> try_once(Duration patience) {
    if (!co_await comes_to_rest(patience)) co_return false;
    const auto holders = co_await hold_glocks_of_mount(patience);
    obstacle_ = "another node holds the root directory's glock, or is freezing the volume";
    if (!holders) co_return false;
    // Background work, such as freeing inodes, may continue to change the volume.
    for (const Time due = executor_.now() + patience; executor_.now() < due;) {
      const std::uint64_t before = transactions();
      CO_TRY_VOID(co_await write_everything());
      if (!co_await comes_to_rest(patience)) co_return false;
      obstacle_ = "background work is still changing the volume";
      if (transactions() != before || fs_.volume().withdrawn) continue;
      CO_TRY_VOID(user_.hand_over(node_ != nullptr ? std::optional(save()) : std::nullopt));
      co_return true;
    }
    co_return false;
  }

  SavedNode save() {
    return node_->save([this](GlockName name) {
      if (name == kFreezeGlock || name.type == GlockType::journal || name.type == GlockType::flock) return true;
      if (name.type != GlockType::inode && name.type != GlockType::data && name.type != GlockType::iopen) return false;
      const InodeRef inode = fs_.inodes().find(BlockNo(name.number));
      if (inode == nullptr || (inode->lookups == 0 && inode->address() != fs_.root())) return false;
      return name.type != GlockType::iopen || inode->iopen.held();
    });
  }

  Filesystem& fs_;
  Executor& executor_;
  ClusterNode* node_;
  HandoverUser& user_;
  std::string obstacle_;
};

/// An inode glock is claimed shared, which covers the kernel's attributes. A stronger request could queue behind the
/// mount's own use of it, and then wait for other nodes.
Task<void> claim_glock(Filesystem& filesystem, SavedGlock saved, Result<>& outcome) {
  Result<> claimed;
  if (saved.name.type == GlockType::iopen) {
    if (InodeRef inode = filesystem.inodes().find(BlockNo(saved.name.number)))
      claimed = co_await filesystem.inodes().pin(std::move(inode));
  } else if (const GlockRef glock = filesystem.glocks().get(saved.name.type, saved.name.number);
             glock->node_mode() == GlockMode::unlocked) {
    const auto holder = co_await glock->acquire(saved.name.type == GlockType::inode ? GlockMode::shared : saved.mode);
    if (!holder) claimed = std::unexpected(holder.error());
  }
  if (!claimed) outcome = claimed;
}
}  // namespace

Task<Result<>> hand_over_when_at_rest(Filesystem& filesystem, ClusterNode* node, HandoverUser& user, Duration limit) {
  co_return co_await Handover(filesystem, node, user).run(limit);
}

Task<Result<>> claim_inherited_glocks(Filesystem& filesystem, const SavedNode& saved) {
  Result<> outcome;
  Scope claims(filesystem.volume().executor);
  for (const SavedGlock& glock : saved.glocks)
    claims.spawn(claim_glock(filesystem, glock, outcome));
  co_await claims.join();
  co_return outcome;
}

}  // namespace corral
