/// What the kernel may answer by itself, and how it is made to forget that where other nodes share the volume.
///
/// Where no other node changes the volume everything stays valid for good. On a cluster mount names, attributes and
/// pages stay valid until the glock that they were read under comes down (GlockTable::on_invalidate):
///
/// - Attributes: INVAL_INODE without a range, which waits for nothing. See KernelSide.
/// - The size of an open file: kernel_ends.h.
/// - Names: the epoch of all names of the mount, which waits for nothing. INVAL_ENTRY would wait for requests in the
///   directory, and they perhaps for the glock that is to be given up. Names that are dropped take what is
///   mounted on them along, so while anything is mounted in a Corral mount no name may be kept, and those that the
///   kernel has are waited for: they are valid for some seconds only.
/// - Names before Linux 6.18, which has no epoch, or one that the first releases with it were faulty with:
///   promised_names.h.
/// - Pages: kernel_pages.h.
///
/// Where the node is not certain of its locks any more, or has lost them, the glocks do not come down one by one: then
/// all that the kernel may remember is dropped at once (drop_all()).
///
/// Of an open file that other nodes have just wanted the kernel is told no attributes to remember, which need no
/// invalidation later, and a process that opens such a file for reading reads past the pages
/// (FileRequests::cache_flags). One that is reading through pages when others want the file for the first time is let
/// finish (docs/LOCKING.md).
///
/// A reply may be remembered by the kernel if it is sent before the glock comes down, that is, if nothing was awaited
/// since the operation returned, or a Stamp taken then is still fresh.
#pragma once

#include <cstdint>

#include "base/event_loop.h"
#include "base/sync.h"
#include "base/task.h"
#include "fs/filesystem.h"
#include "fuse/channel.h"
#include "fuse/kernel_ends.h"
#include "fuse/kernel_pages.h"
#include "fuse/kernel_side.h"
#include "fuse/promised_names.h"
#include "fuse/submounts.h"
#include "fuse/wanted_files.h"

namespace corral {

class KernelCaches {
 public:
  /// Loop and channel outlive it; the filesystem until stop() or detach().
  KernelCaches(EventLoop& loop, Channel& channel, Filesystem& filesystem);
  KernelCaches(const KernelCaches&) = delete;
  KernelCaches& operator=(const KernelCaches&) = delete;
  ~KernelCaches();

  /// The kernel speaks this minor version of the protocol; before the first answer that may be remembered.
  void agree(std::uint32_t minor);
  /// The kernel has let go of the mount. Glocks may still be coming down.
  void stop();
  /// The filesystem may go, and another life of it comes. Returns when nothing here uses it.
  Task<void> detach();
  void attach(Filesystem& filesystem);

  /// Has the kernel drop all that it may answer by itself, except pages that READs wait for; what is dirty of the pages
  /// it writes first. Names and attributes are dropped first, which waits for nothing. What is answered meanwhile may
  /// be remembered.
  Task<void> drop_all();

  /// Other nodes share the volume.
  bool shared() const { return side_.shared; }
  KernelEnds& ends() { return ends_; }
  KernelPages& pages() { return pages_; }
  PromisedNames& promises() { return promises_; }

  /// A moment at which something was read.
  class Stamp {
   private:
    friend class KernelCaches;
    explicit Stamp(std::uint64_t invalidations) : invalidations_(invalidations) {}
    std::uint64_t invalidations_;
  };
  Stamp now() const;
  bool fresh(Stamp stamp) const;

  // Before each answer: how long it may be remembered. It is counted as remembered.
  /// `asked_at`: when the request came.
  std::uint64_t attributes_seconds(BlockNo inode, Time asked_at);
  std::uint64_t names_seconds(BlockNo directory);
  /// The same for the answer to a LOOKUP. `inode`: 0 where there is no such name.
  std::uint64_t lookup_seconds(BlockNo directory, const std::string& name, BlockNo inode);
  /// The kernel takes the attributes in an answer to SETATTR or MKDIR in whatever it was told since. True if it must
  /// not remember those, as promised names depend on its asking again.
  bool must_ask_again(const Attributes& attributes) const;
  /// KernelEnds::size_to_tell() of a size that was read at that moment.
  std::uint64_t size_to_tell(BlockNo inode, std::uint64_t size, Stamp read_at);
  /// A process that reads the file through pages is answered now, and may not be done with its read(2) yet.
  void told_reader(BlockNo inode);

  /// Other nodes have just wanted the file.
  bool contended(BlockNo inode) const;
  /// An overlayfs uses the mount: from now on names are not dropped all at once (submounts.h).
  void note_overlay() { submounts_.note_overlay(); }

 private:
  void watch_glocks();
  Task<void> forget(Glock& glock, GlockMode to);
  Task<void> let_readers_finish(Glock& glock, InodeRef inode);
  Task<void> serve_if_stuck(Glock& glock, Event& done);
  Task<void> forget_names();
  Task<void> drop_pages_and_size(InodeRef inode);

  KernelSide side_;
  KernelEnds ends_;
  KernelPages pages_;
  PromisedNames promises_;
  WantedFiles wanted_;
  bool names_may_stay_ = true;  ///< the kernel can be told to forget them
  Time names_expire_{};         ///< by then the kernel asks again for every name that it was told
  Submounts submounts_;
  Scope work_;
};

}  // namespace corral
