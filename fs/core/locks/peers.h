/// The interface through which a node notifies the other nodes that have a file open.
///
/// A demote invalidates a cache once. The kernel's i_size cannot be invalidated, only overwritten, so a node that
/// resizes a file sends a notice to the other nodes and waits for their acknowledgements (docs/internals/COHERENCE.md).
#pragma once

#include <cstdint>
#include <functional>

#include "base/async/task.h"
#include "fs/core/locks/lock_space.h"

namespace corral {

/// One bit for each slot of the cluster area.
using NodeSet = std::uint64_t;

struct FileNotice {
  enum class Kind : std::uint8_t {
    grown = 1,       ///< the file has grown to `size`
    truncated = 2,   ///< the file has a new size, which may be smaller
    write_back = 3,  ///< the sender is about to read the file, so dirty mmap pages must be written back
    lowered = 4,     ///< the sender waits until the receiver's kernel has cut its last page (remote_lowerings.h)
  };
  Kind kind = Kind::grown;
  std::uint64_t inode = 0;
  std::uint64_t size = 0;
  /// With `truncated`: the sender is about to shrink the file, and sends the notice again without this afterwards.
  bool in_advance = false;
};

/// Which further notices of a file their receiver needs.
enum class Interest : std::uint8_t {
  none,
  all,
  /// It has a pending write that reads the size under the inode glock, so it needs no growth notice until then.
  all_but_growth,
};

class PeerListener {
 public:
  virtual ~PeerListener() = default;
  using Acknowledge = std::function<void(Interest)>;
  /// Notices from one sender arrive in order, and the last one may be duplicated. `acknowledge` is called at most once.
  virtual void noticed(NodeSet sender, const FileNotice& notice, Acknowledge acknowledge) = 0;
  /// A node has left or died, so files may have changed without a notice. `gone` are the nodes that have left.
  virtual void notices_missed(NodeSet gone) = 0;
};

class Peers {
 public:
  virtual ~Peers() = default;
  virtual void set_listener(PeerListener* listener) = 0;
  /// Returns a superset of the other nodes whose lock conflicts with `mode`. Sends no blocking callback. The caller
  /// must hold the inode's iopen glock.
  virtual Task<NodeSet> holders(GlockName name, GlockMode mode) = 0;
  /// Waits until each of the nodes has acknowledged the notice or left the view, or until this node has left the view.
  /// Returns the nodes that have an interest.
  Task<NodeSet> notify(NodeSet nodes, FileNotice notice) { co_return (co_await poll(nodes, notice)).interested; }
  struct Replies {
    NodeSet interested = 0;
    NodeSet deferring = 0;  ///< of those, the ones with Interest::all_but_growth
    void add(NodeSet node, Interest interest) {
      if (interest != Interest::none) interested |= node;
      if (interest == Interest::all_but_growth) deferring |= node;
    }
  };
  /// notify(), with the details of the replies.
  virtual Task<Replies> poll(NodeSet nodes, FileNotice notice) = 0;
};

}  // namespace corral
