/// Owns the descriptors that the server's system calls on one file leave open on its own mount.
///
/// They keep the superblock alive. An umount(2) beside them returns without DESTROY, and the mount process never exits
/// unless they are closed. So each call runs under a Hold, and the descriptors close when the last Hold ends. They stay
/// open for the next call only while the file has a handle whose close(2) sends FLUSH. That FLUSH closes them before
/// its reply. A mapping may outlive every descriptor, so the last RELEASE closes them too.
#pragma once

#include <array>
#include <set>

#include "fs/fuse/kernel/kernel_control.h"

namespace corral {

class CachedFile;

class OwnDescriptors {
  enum Use : std::uint8_t { kCalls, kCachedOpen, kOpenedAhead, kUses };
  struct EndHold {
    Use use;
    void operator()(OwnDescriptors* descriptors) const { descriptors->end_hold(use); }
  };

 public:
  explicit OwnDescriptors(CachedFile& file) : file_(file) {}

  /// It must not outlive the file.
  using Hold = std::unique_ptr<OwnDescriptors, EndHold>;
  /// Lets the calls of one operation share the descriptors. The next call reopens them if a reply has closed them.
  Hold hold() { return hold(kCalls); }
  /// An operation calls this before it takes a pin or the mutex of i_size. See KernelControl::open_ahead(). If the file
  /// has pages, it is opened, and no reply closes it while the result exists.
  Task<Hold> open_ahead();
  /// Ends the Hold of a request. The application may unmount after the reply, so this awaits the close.
  Task<void> end_before_reply(Hold hold);
  /// Runs a part of a request under such a Hold.
  template <class T>
  Task<T> during(Task<T> part) {
    Hold held = hold();
    T result = co_await part;
    co_await end_before_reply(std::move(held));
    co_return result;
  }

  struct Target : KernelControl::Target {
    Hold hold;
  };
  /// For the system calls of KernelControl that do not need the file to be open.
  Target target();
  /// For the others. They open the file directly beside parallel writes, unless the caller excludes those.
  Target target_to_open(bool excludes_writes = false);
  bool may_open_cached() const { return holds_[kCachedOpen] != 0; }
  bool are_open() const { return open_ != nullptr; }

  /// A handle that was flushed before this OPEN, and is not released, had a duplicate. That sends another FLUSH.
  void note_open() { flushed_.clear(); }
  /// Before the reply to a FLUSH. The application may unmount before the server has read the RELEASE.
  Task<void> flush(std::uint64_t handle);
  void note_release(std::uint64_t handle) { flushed_.erase(handle); }
  /// Starts the close. What the present Holds need or reopen is closed when the last Hold ends.
  void close();
  /// The server's cached handle would keep the writes serial (fuse_dio_wr_exclusive_lock()).
  void close_for_parallel_writes() { open_.reset(); }

 private:
  Hold hold(Use use);
  void end_hold(Use use);
  bool is_held() const { return holds_ != decltype(holds_){}; }
  bool may_stay_open() const;

  CachedFile& file_;
  std::unique_ptr<KernelControl::Descriptors> open_;
  std::array<std::uint32_t, kUses> holds_{};
  bool closes_after_holds_ = false;
  std::set<std::uint64_t> flushed_;  ///< the handles whose close(2) may have returned
};

}  // namespace corral
