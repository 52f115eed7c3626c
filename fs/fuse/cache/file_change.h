/// A request that changes a regular file, from its arrival to its reply.
///
/// The steps are: begin() takes the data glock; the caller carries the change out and reports it with resized(); one of
/// the finish functions tells the other nodes, and records what the reply will do to the kernel. The caller replies
/// right after that, without suspending. Without CacheContext::tracks_files only the handling of pages remains.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>

#include "fs/core/operations/file_operations.h"
#include "fs/fuse/cache/cached_file.h"

namespace corral {

class FileChange {
 public:
  /// `holder` is empty for a request that may not hold the inode lock.
  FileChange(std::shared_ptr<CachedFile> file, std::optional<InodeLock::Holder> holder);
  ~FileChange();
  FileChange(const FileChange&) = delete;
  FileChange& operator=(const FileChange&) = delete;

  CachedFile& file() const { return *file_; }
  /// Waits for the end of a freeze first, so that a frozen writer keeps no reader from the data glock.
  Task<Result<>> begin();
  /// begin(), which also returns the file's size.
  Task<Result<std::uint64_t>> begin_with_size();
  /// begin_with_size() for a truncate. If the size changes, the other nodes are prepared first (shrinks.h).
  Task<Result<std::uint64_t>> begin_truncate(std::uint64_t size);
  void resized(std::uint64_t before, std::uint64_t after);
  void release_data() { data_.release(); }
  /// Returns when the other nodes have the new size, and the kernel has any growth by other nodes.
  Task<void> publish();

  /// The reply will raise i_size to `end`, which is 0 after a failure. See KernelSize::will_raise().
  Task<void> finish(std::uint64_t end, bool guarded, bool truncates_pages);
  /// For a reply that carries attributes. Returns them.
  Task<Result<Attributes>> finish_with_attributes();
  /// Those attributes have the size from before another node's truncate, so the kernel must not cache them.
  bool tells_former_size() const { return tells_former_size_; }

 protected:
  InodeLock::Pin pin_self() { return holder_ ? InodeLock::Pin(file_->lock(), holder_) : InodeLock::Pin(); }
  void enter(InodeLock::Holder holder) { holder_ = file_->lock().enter(holder); }
  /// The reply will leave i_size below the file's size.
  void note_grown_elsewhere() { grown_elsewhere_ = true; }
  bool holds_lock() const { return holder_ != nullptr; }

 private:
  Task<Result<>> prepare_others(std::uint64_t size);
  Task<void> undo_preparation();

  std::shared_ptr<CachedFile> file_;
  OwnDescriptors::Hold descriptors_ = file_->descriptors().hold();
  std::shared_ptr<InodeLock::Holder> holder_;
  GlockHolder data_;
  std::uint32_t data_demotions_ = 0;  ///< when the data glock was taken
  std::optional<std::uint64_t> new_size_;
  bool truncates_ = false;
  PageCache::Span gate_;          ///< of a truncate that yields
  NodeSet prepared_ = 0;          ///< the nodes that wait for the truncate's notice
  bool grown_elsewhere_ = false;  ///< the file was longer than i_size
  bool tells_former_size_ = false;
};

/// A WRITE that an application has sent, as opposed to the write-back of dirty pages.
class FileWrite final : public FileChange, public FileOperations::Writer {
 public:
  struct What {
    std::uint64_t unique = 0;
    std::uint32_t thread = 0;
    std::uint64_t offset = 0;
    std::uint32_t bytes = 0;
    bool buffered = false;  ///< the kernel has copied the bytes into its pages
    bool o_direct = false;
    bool appends = false;  ///< O_APPEND
  };
  FileWrite(std::shared_ptr<CachedFile> file, What what);
  ~FileWrite() override;

  Task<Result<>> begin_write();
  /// For a cancelled write. Returns false if some of its bytes may be in the file. The caller must then carry it out,
  /// because a killed write leaves a prefix of its bytes, and these need not be one.
  Task<bool> take_back();
  /// True if nothing is left to do once the bytes are on the disk.
  bool may_reply_early() const;
  /// The lower of i_size and the file's size before this write.
  std::uint64_t former_eof() const { return former_eof_; }
  bool has_appended() const { return what_.appends && placed_at_.has_value(); }
  /// `replied`: the number of bytes in the reply, or 0 after a failure.
  Task<void> finish_write(std::size_t replied);

  bool keeps_offset(std::uint64_t size) override;
  void queued() override { file().pages().remove(part_); }
  void written(std::uint64_t offset, std::size_t bytes, std::uint64_t size_before) override;

 private:
  InodeLock::Holder as_holder(bool within_size) const;
  bool may_lock_eof_page() const;
  bool is_irrevocable() const;
  Task<Result<>> begin_direct();
  Task<void> keep_growth(bool has_failed);

  const What what_;
  PageCache::Span span_;  ///< a buffered write, or the gate of a direct one
  PageCache::Span part_;  ///< of a direct write: until no later part can overtake it
  std::optional<std::uint64_t> placed_at_;
  std::uint64_t former_eof_ = ByteRange::kNoEnd;
};

}  // namespace corral
