/// What the server knows of the kernel's i_size for one file.
///
/// The kernel applies a reply when the requesting thread next runs, which may be at any later time. The server
/// therefore knows bounds, and narrows them only on evidence: a later request under the inode lock, or a read-back.
#pragma once

#include <algorithm>
#include <cstdint>

namespace corral {

struct KernelSize {
  explicit KernelSize(std::uint64_t size = 0) : low(size), expected(size), high(size) {}

  /// An attribute reply with this size cannot change i_size. A reply that does change it is followed by
  /// truncate_pagecache() at an unknown later time (fuse_change_attributes()), which destroys whatever lies past that
  /// size by then.
  bool is_harmless(std::uint64_t size) const { return size == expected && !exposed && !unsure && !changing; }
  /// No reply that the kernel has yet to apply can change i_size or the pages.
  bool is_quiet() const { return !overwritten && !truncates_pages; }

  /// A request that holds the inode lock has arrived, so the previous holder has applied its reply. A WRITE may
  /// continue the previous holder's system call, which raises i_size only at its end.
  void lock_was_taken(bool by_write) {
    if (lowering && !unsure) high = expected;
    if (!unsure && (overwritten || !by_write)) {
      low = expected;
      exposed = false;
    }
    lowering = overwritten = truncates_pages = false;
  }

  /// The reply to a WRITE, FALLOCATE or COPY_FILE_RANGE raises i_size to `end`. `guarded`: the kernel discards
  /// attribute replies until then (FUSE_I_SIZE_UNSTABLE), which it does for all but direct writes.
  void will_raise(std::uint64_t end, bool guarded) {
    high = std::max(high, end);
    if (end <= expected) return;
    expected = end;
    exposed |= !guarded;
  }

  /// The reply to a SETATTR or LINK sets i_size, whatever the kernel is told in between.
  void will_overwrite(std::uint64_t size, bool guarded) {
    const bool changes = low != size || high != size;
    lowering = high > size;
    exposed = changes && !guarded;
    truncates_pages = changes;
    overwritten = true;
    unsure = false;
    low = std::min(low, size);
    high = std::max(high, size);
    expected = size;
  }

  /// i_size has been read back.
  void saw(std::uint64_t size) {
    if (unsure || size != expected) return;
    if (lowering) high = expected;
    low = expected;
    lowering = exposed = false;
  }

  /// The kernel may or may not have taken this size.
  void lose_track(std::uint64_t size) {
    low = std::min(low, size);
    high = std::max(high, size);
    unsure = true;
    lowering = false;
  }

  std::uint64_t low;         ///< i_size is at least this, now and after the replies in flight
  std::uint64_t expected;    ///< i_size after the replies in flight
  std::uint64_t high;        ///< i_size is at most this, now and after the requests and replies in flight
  bool exposed = false;      ///< i_size may not be `expected` yet, and the kernel accepts attribute replies meanwhile
  bool lowering = false;     ///< a reply in flight lowers i_size
  bool overwritten = false;  ///< a reply in flight sets i_size unconditionally
  bool truncates_pages = false;  ///< a reply in flight makes the kernel drop or zero pages
  bool changing = false;         ///< the server itself is changing i_size
  bool unsure = false;           ///< only the bounds hold
};

}  // namespace corral
