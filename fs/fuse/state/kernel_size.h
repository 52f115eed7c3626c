/// What the server knows of the kernel's i_size for one file, as a state machine without I/O.
///
/// The kernel applies a reply when the requesting thread next runs, which may be at any later time. The server
/// therefore knows bounds, and narrows them only on evidence: a later request under the inode lock, or a read-back.
/// The state is these bounds and one value each of Trust, Reply and Call. Only the events change it, and SizeSync
/// carries out the plans. docs/internals/COHERENCE.md has the table of transitions.
#pragma once

#include <cstdint>

namespace corral {

class KernelSize {
 public:
  /// How far expected() can be relied on.
  enum class Trust : std::uint8_t {
    guarded,  ///< i_size is expected(), or the kernel discards attribute replies until it is
    exposed,  ///< i_size may not be expected() yet, and the kernel accepts attribute replies meanwhile
    lost,     ///< only the bounds hold
  };
  /// What the last reply under the inode lock may still do, apart from raising i_size.
  enum class Reply : std::uint8_t {
    none,
    drops_pages,  ///< it makes the kernel drop or zero pages
    repeats,      ///< it sets i_size unconditionally, to the size that it had
    resizes,      ///< it sets i_size unconditionally, and drops pages
    lowers,       ///< the same, and i_size may still be higher
  };
  /// The server's own change of i_size. There is one at a time.
  enum class Call : std::uint8_t { none, preparing_raise, raising, lowering };

  explicit KernelSize(std::uint64_t size = 0) : low_(size), expected_(size), high_(size) {}

  /// i_size is at least this, now and after the replies in flight.
  std::uint64_t low() const { return low_; }
  /// i_size after the replies in flight.
  std::uint64_t expected() const { return expected_; }
  /// i_size is at most this, now and after the requests and replies in flight.
  std::uint64_t high() const { return high_; }
  Trust trust() const { return trust_; }
  Reply reply() const { return reply_; }
  Call call() const { return call_; }

  bool is_lost() const { return trust_ == Trust::lost; }
  bool is_exact() const { return !is_lost() && low_ == high_; }
  /// i_size will be this size, and nothing higher is in flight.
  bool is_heading_for(std::uint64_t size) const { return !is_lost() && expected_ == size && high_ == size; }
  /// A call of the server may change i_size at any moment.
  bool is_changing() const { return call_ == Call::raising || call_ == Call::lowering; }
  /// No reply may raise i_size meanwhile.
  bool is_raising() const { return call_ == Call::preparing_raise || call_ == Call::raising; }
  bool reply_sets_size() const { return reply_ >= Reply::repeats; }
  bool reply_drops_pages() const { return reply_ != Reply::none && reply_ != Reply::repeats; }
  bool reply_lowers() const { return reply_ == Reply::lowers; }
  /// An attribute reply with this size cannot change i_size. A reply that does change it is followed by
  /// truncate_pagecache() at an unknown later time (fuse_change_attributes()), which destroys whatever lies past that
  /// size by then.
  bool is_harmless(std::uint64_t size) const { return size == expected_ && trust_ == Trust::guarded && !is_changing(); }

  // Events: requests and replies.

  /// A request that holds the inode lock has arrived, so the previous holder has applied its reply. A WRITE may
  /// continue the previous holder's system call, which raises i_size only at its end.
  void lock_was_taken(bool by_write);
  /// A pending request may raise i_size that far.
  void may_reach(std::uint64_t size);
  /// The reply to a WRITE, FALLOCATE or COPY_FILE_RANGE raises i_size to `end`. `guarded`: the kernel discards
  /// attribute replies until then (FUSE_I_SIZE_UNSTABLE), which it does for all but direct writes.
  void will_raise(std::uint64_t end, bool guarded, bool drops_pages);
  /// The reply to a SETATTR or LINK sets i_size, whatever the kernel is told in between.
  void will_overwrite(std::uint64_t size, bool guarded);
  /// i_size has been read back.
  void saw(std::uint64_t size);
  /// The kernel may or may not have taken this size.
  void lose_track(std::uint64_t size);
  /// The kernel has no such inode, and the next reply that names it gives it this size.
  void will_instantiate(std::uint64_t size) { start_over(size); }

  // Events: the server's own calls.

  void prepare_raise(std::uint64_t size);
  void begin_raise();
  void end_raise(std::uint64_t size);
  void begin_lowering(std::uint64_t size);
  /// i_size has been read back as `size`, and the call still waits for pages.
  void saw_lowered(std::uint64_t size);
  /// `applied` is false if the kernel has discarded the reply.
  void end_lowering(std::uint64_t size, bool applied);

  // Plans.

  enum class Goal : std::uint8_t {
    /// i_size is not below the size. This never waits for a request that is itself waiting for other nodes.
    at_least,
    exact,
  };
  /// Who could hold the inode lock, or come to hold it.
  struct Writers {
    bool any = false;
    bool buffered = false;
    bool dirty_pages = false;     ///< a cached page may be dirty
    bool truncate = false;        ///< is pending, which needs no handle
    bool beside_readers = false;  ///< a chmod or link, whose reply may wait for a reader's page
  };
  struct Plan {
    enum class Step : std::uint8_t { none, raise, lower };
    Step step = Step::none;
    bool needs_pin = false;
  };
  /// What brings i_size to the file's size.
  Plan plan(std::uint64_t size, Goal goal, Writers writers) const;
  /// True if a read-back may show that a reply in flight has already done that.
  bool may_be_settled_by_reply(std::uint64_t size, Goal goal) const;

  /// The form in which an upgrade hands the state over. Releases share it, so it keeps their flags.
  struct Saved {
    std::uint64_t low = 0;
    std::uint64_t expected = 0;
    std::uint64_t high = 0;
    bool exposed = false;
    bool lowering = false;
    bool overwritten = false;
    bool truncates_pages = false;
    bool unsure = false;
  };
  Saved save() const;
  static KernelSize restore(const Saved& saved);

 private:
  void start_over(std::uint64_t size);
  void check() const;

  std::uint64_t low_;
  std::uint64_t expected_;
  std::uint64_t high_;
  Trust trust_ = Trust::guarded;
  Reply reply_ = Reply::none;
  Call call_ = Call::none;
};

}  // namespace corral
