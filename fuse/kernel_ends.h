/// Where the kernel takes files to end, and how it learns the truth.
///
/// The kernel has a size of its own for each open file and goes by it without asking: where a mapping ends, what of a
/// mapped page is written, where RWF_APPEND writes, how far sendfile, splice and copy_file_range read, where a file is
/// cut off after a failed O_DIRECT write. So when the glock goes to a node that may change the size, the kernel is made
/// to take the file for endless (Channel::make_endless()). Then it asks us in all these cases, or names an offset
/// behind every real end, which can only mean the end. It learns the real one from the next answer that tells it. After
/// such an answer the kernel clears what its pages show behind the end (fuse_change_attributes(),
/// truncate_pagecache()), at any later moment, and so perhaps what a process has just written there. So of a file that
/// processes here may write to only those questions are answered with another size than the kernel has that it asks
/// while it keeps the inode's lock, as write(2) does, until it has cleared the pages: SETATTR, and lseek(2) to the end.
/// This process asks one itself when the end is needed (settle_size()): before attributes are told, and before a READ
/// comes back short, as zeros would be read behind the end otherwise. What a process stores behind the end is not
/// written, so it never matters that the kernel takes a file for too long (FileOperations::write()).
///
/// A log is left out: a file that processes of this node write to only by appending (O_WRONLY with O_APPEND). Each
/// append moves the end that the kernel knows, so on a busy host readers of the log would see zeros behind the real
/// one. Nothing of the above can harm such a file; at worst sendfile or a mapping ends at an older end.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>

#include "base/helper_threads.h"
#include "fuse/kernel_side.h"
#include "fuse/kernel_view.h"

namespace corral {

class KernelPages;

class KernelEnds {
 public:
  explicit KernelEnds(KernelSide& side);

  /// Without one the kernel is not helped to learn the end of a file that it takes for endless.
  void set_view(std::shared_ptr<const KernelView> view) { view_ = std::move(view); }
  const KernelView* view() const { return view_.get(); }

  // What answers say of the size.
  /// The size for an answer to SETATTR, CREATE or LINK. The kernel takes that in whatever it was told since
  /// (fuse_do_setattr(), and fuse_iget() without a version). `stays_true`: no other node wants the file.
  std::uint64_t size_to_tell(BlockNo inode, std::uint64_t size, bool stays_true);
  /// The size for an answer that gives the kernel a name of such a file that may_mistake_end(). Processes are not shown
  /// it if the attributes may not be remembered.
  std::uint64_t unknown_size(BlockNo inode);
  /// A READ that fills pages is answered up to the end of the file, which its reader looks at afterwards.
  void told_end(BlockNo inode, std::uint32_t thread);

  /// The kernel must not go by an old size of it: a file is about to be opened. Of one that `is_new` it has none.
  void open_size(BlockNo inode, bool is_new = false);
  /// A process has opened the file only to append to it, and has closed it.
  void add_appender(BlockNo inode);
  void remove_appender(BlockNo inode);
  /// Before the answer to an append at an end that the kernel does not know: it will take the file for endless again.
  void note_append(BlockNo inode);
  /// The kernel took its own idea of the file's end for the place of what was appended, and is to ask again.
  void correct_size(BlockNo inode);

  bool may_be_endless(BlockNo inode) const;
  /// The same of a file that processes of this node may write to. An answer to LOOKUP or GETATTR must then not tell the
  /// kernel where it ends. Other files lose nothing by it, and their readers must not wait for the end in vain.
  bool may_mistake_end(BlockNo inode) const;
  /// What waits until the kernel knows where a file ends: an answer that tells attributes, a READ that fills pages and
  /// keeps them locked meanwhile, or the answer to a process that has got a lock on the file.
  enum class Waiting { attributes, page, lock };
  /// Returns when the kernel knows where the file ends, or when another node has the glock: look again whether the
  /// file may_be_endless(). False if the kernel cannot ask now, because a process writes. `generation`: as the kernel
  /// was told.
  Task<bool> settle_size(BlockNo inode, std::uint32_t generation, Waiting waiting);
  bool is_settling_any() const { return !settling_.empty(); }
  /// When the kernel asks because of KernelView::File::refresh(), and before it is answered.
  void asked_for_size(BlockNo inode);
  void tell_size(BlockNo inode);
  /// Returns when nothing here keeps the mount in use for the file.
  Task<void> let_go(BlockNo inode);

  // While the file's glock comes down, in this order.
  Task<void> let_size_be_taken_in(BlockNo inode);
  Task<void> let_size_be_cleared(Glock& glock, BlockNo inode, const KernelPages& pages);
  /// When the pages are dropped.
  Task<void> let_readers_run(InodeRef inode);
  Task<void> forget_size(InodeRef inode);
  /// The kernel has been told where the file ends, and may not have cleared all pages behind that.
  bool is_taking_in(BlockNo inode) const;

 private:
  struct Settling;
  static Duration longest_wait(Waiting waiting, const Inode& inode, const Settling& settling);
  void note_told_size(BlockNo inode, bool in_any_case);
  InodeRef find_open(BlockNo inode) const;
  Task<void> make_endless_again(BlockNo inode);
  static bool note_if_settled(Inode& inode, const Settling& settling);
  Task<void> refresh_size(InodeRef inode, std::uint32_t generation, std::shared_ptr<Settling> settling);

  KernelSide& side_;
  std::shared_ptr<const KernelView> view_;
  /// An answer with a size that its thread may not have taken in yet.
  struct ToldSize {
    Time at;
    BlockNo inode;
    bool in_any_case;  ///< taken in although the kernel has been told otherwise since
  };
  std::deque<ToldSize> told_sizes_;                ///< of KernelSide::kRepeatAfter
  std::map<BlockNo, std::uint32_t> last_readers_;  ///< of open files: the thread that was given the last page
  std::map<BlockNo, std::shared_ptr<Settling>> settling_;
  /// What they ask waits for glocks, perhaps, which must not keep others from coming down.
  HelperThreads threads_;
};

}  // namespace corral
