// An actor is an application on one node. It has a few descriptors and mappings of the round's file, makes random calls
// on them, and tells a judge what it changed and what it saw.
#pragma once

#include <optional>

#include "test/differential/round.h"
#include "test/differential/transfers.h"

namespace differential {

constexpr std::string_view kFileName = "file";
constexpr unsigned kFirstMode = 0664;
/// Linux 6.9 has added RWF_NOAPPEND.
constexpr int kNoAppend = 0x20;

class Actor {
 public:
  enum class Role {
    /// It opens the file for reading only.
    reader,
    /// It may open the file for writing, but another process has the turn.
    waiting,
    /// No other process changes the file now, so every result is known exactly.
    owner,
    /// Other processes write anywhere at the same time.
    racer,
    /// Other processes write to other stripes at the same time.
    striper
  };

  Actor(const Round& round, size_t node, uint64_t seed, LogJudge& log);

  void become(Role role, Judge* judge = nullptr);
  void own_stripes(size_t number) { stripes_ = number; }

  /// Makes the round's directory and file, and keeps the descriptor.
  void create(uint64_t size);
  /// One call of any kind that the role allows.
  void step();
  /// At most one call that changes the data or the size.
  void change();
  /// At most one call that reads the data or the size.
  void observe();
  /// One call of a bystander.
  void repeat(Kind kind);
  void read_whole_file();
  /// As tail -f does: one buffered descriptor, which reads up to the EOF again and again.
  void open_to_poll();
  void poll();
  /// Opens the file without O_DIRECT, reads or loads some bytes, and closes it.
  void visit();
  void unmap_all();
  void truncate_to(uint64_t size);
  /// An exception of docs/reference/races.md: after a race the server may still wait for the inode lock to lower
  /// i_size. This waits for that without sending a request, so a server that never does it counts as hung.
  void await_lowering();
  void reopen();
  void close_writable();

  /// A descriptor for a file lock. No descriptor is closed until unpin(), because that would release fcntl locks.
  int pin();
  void unpin();

 private:
  struct Handle {
    int fd = -1;
    int flags = 0, opened_with = 0;
    uint64_t position = 0;
    uint8_t *shared = nullptr, *copy_on_write = nullptr;

    bool readable() const { return (flags & O_ACCMODE) != O_WRONLY; }
    bool writable() const { return (flags & O_ACCMODE) != O_RDONLY; }
    bool appends() const { return (flags & O_APPEND) != 0; }
    bool direct() const { return (flags & O_DIRECT) != 0; }
    uint64_t unit() const { return direct() ? kSector : 1; }
  };
  struct Range {
    uint64_t offset, length;
  };
  enum class Access { any, read, write, both };

  bool may(Kind kind) const { return round_.kinds.has(kind); }
  bool sometimes(Kind kind, uint64_t one_in) { return random_.one_in(one_in) && may(kind); }
  /// One of the kinds that the round has, if any.
  std::optional<Kind> choose(std::initializer_list<Kind> kinds);
  uint64_t choose_offset();
  Range choose_range(uint64_t unit);
  Range choose_range_to_write(uint64_t unit);

  // Descriptors and mappings (actor_handles.cpp).
  Handle& handle_for(Access access);
  Handle& open_into(Handle& slot, Access access, int extra_flags = 0, bool may_be_direct = true);
  void close(Handle& handle);
  void unmap(Handle& handle);
  void toggle_flag();
  uint8_t* map(Handle& handle, bool shared);
  void seek(Handle& handle, uint64_t offset);
  void check_position(Handle& handle, uint64_t expected);

  // Data (actor.cpp).
  Transfer prepare(Kind way, const Handle& handle, Range range, std::optional<uint64_t> stamp);
  void read(Kind way);
  void read(Kind way, Handle& handle, Range range);
  void write(Kind way);
  void write(Kind way, Handle& handle, Range range, int flags);
  void load(bool shared);
  void store();
  void store_privately();
  void resize(Kind way, uint64_t size);
  void allocate(Kind way);
  void flush(Kind way);
  void begin_change(const Change& change);

  // Sizes, attributes and names (actor_attributes.cpp).
  void seek_end(Handle& handle);
  void seek_hole();
  void count_unread();
  void stat(Kind way, bool with_names);
  void chmod(bool with_names);
  void set_times();
  void change_names(Kind way);
  std::string alias_path(uint64_t number) const;
  /// One of the file's names. The caller holds Board::names.
  std::string any_path();

  const Round& round_;
  Board& board_;
  size_t node_;
  Random random_;
  LogJudge& log_;
  Judge* judge_;
  Role role_ = Role::reader;
  size_t stripes_ = 0;
  std::string path_;
  std::vector<Handle> handles_;
  bool pinned_ = false;
  std::vector<int> to_close_;
  Buffer& buffer_;
  Transfers transfers_;
};

}  // namespace differential
