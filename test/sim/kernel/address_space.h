/// The modelled kernel's page cache of one file (mm/filemap.c, mm/truncate.c, fs/fuse/file.c). Each function names the
/// one in Linux that it follows. All processes of a host share one set of page table entries.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "test/sim/kernel/kernel_inode.h"

namespace corral::sim {

class AddressSpace {
 public:
  explicit AddressSpace(KernelInode& inode) : inode_(inode), changed_(inode.threads.executor) {}

  /// filemap_read() and filemap_splice_read()
  Task<Result<std::string>> read(Thread& thread, FileRef file, std::uint64_t offset, std::size_t length);
  /// POSIX_FADV_WILLNEED does this too.
  Task<void> read_ahead(Thread& thread, FileRef file, std::uint64_t index);
  /// One round of fuse_perform_write(). Returns how many bytes it took.
  Task<Result<std::size_t>> write_some(Thread& thread, FileRef file, std::uint64_t offset, std::string bytes);
  /// Accesses to one page of a mapping. EFAULT stands for SIGBUS.
  Task<Result<std::string>> load(Thread& thread, FileRef file, std::uint64_t offset, std::size_t length);
  Task<Result<>> store(Thread& thread, FileRef file, std::uint64_t offset, std::string bytes);

  /// invalidate_inode_pages2_range()
  Task<void> invalidate(Thread& thread, ByteRange range);
  /// truncate_pagecache() and truncate_pagecache_range()
  Task<void> truncate(Thread& thread, ByteRange range);
  /// filemap_write_and_wait_range(), which does not wait for copies.
  Task<void> write_and_wait(Thread& thread, ByteRange range);
  /// fuse_set_nowrite() and fuse_release_nowrite(), under the inode lock.
  Task<void> stop_write_back(Thread& thread);
  void resume_write_back();
  /// fuse_sync_writes()
  Task<void> sync_writes(Thread& thread);
  bool has_write_back(ByteRange range) const;
  /// The second part of fuse_notify_store(), when the copy fails.
  Task<void> touch_page(Thread& thread, std::uint64_t offset);
  bool is_uptodate(std::uint64_t offset) const;
  bool is_present(std::uint64_t offset) const { return find(offset / kPageBytes) != nullptr; }
  bool is_mapped(std::uint64_t offset) const;
  /// POSIX_FADV_DONTNEED for whole pages (generic_fadvise())
  Task<void> advise_dont_need(Thread& thread, ByteRange range);
  /// Drops the page if it is clean and nothing but a page table refers to it.
  void reclaim(std::uint64_t index);
  void clear() { pages_.clear(); }
  std::string describe() const;

  /// fi->write_files
  std::vector<FileRef> write_files;
  /// The first error of a write-back.
  int error = 0;

 private:
  struct Page {
    std::uint64_t index = 0;
    std::string bytes = std::string(kPageBytes, '\0');
    bool attached = true;
    bool uptodate = false;
    bool locked = false;
    bool dirty = false;
    bool being_copied = false;  ///< for write-back
    bool mapped = false;
    bool writable = false;  ///< a store causes no fault
    std::uint64_t offset() const { return index * kPageBytes; }
  };
  using PageRef = std::shared_ptr<Page>;
  struct WriteBack {
    PageRef page;  ///< or a copy of it
    FileRef file;
    std::uint64_t length = kPageBytes;
  };

  PageRef find(std::uint64_t index) const;
  PageRef find_or_add(std::uint64_t index);
  std::vector<PageRef> pages_in(ByteRange range) const;
  Task<void> lock(Thread& thread, PageRef page);
  Task<PageRef> grab(Thread& thread, std::uint64_t index);
  void unlock(Page& page);
  void remove(Page& page, std::string_view why);
  Task<void> wait_for_write_back(Thread& thread, std::uint64_t index);
  Task<void> wait_for_flag(Thread& thread, std::uint64_t index);

  Connection::Call read_call(const OpenFile& file, const std::vector<PageRef>& pages) const;
  void fill(const std::vector<PageRef>& pages, const Connection::Reply& reply, std::uint64_t version);
  bool may_be_growing() const;
  Task<Result<PageRef>> lock_uptodate(Thread& thread, FileRef file, std::uint64_t index);
  Task<Result<PageRef>> fault(Thread& thread, FileRef file, std::uint64_t index);
  Task<void> start_write_back(Thread& thread, PageRef page);
  Task<void> start_write_backs(Thread& thread, ByteRange range);
  void send_write_backs();
  void end_write_back(const WriteBack& write);
  Task<void> zero_part(Thread& thread, std::uint64_t index, ByteRange range);

  KernelInode& inode_;
  std::map<std::uint64_t, PageRef> pages_;
  std::multiset<std::uint64_t> writing_;  ///< the indices under write-back
  std::deque<WriteBack> queued_writes_;
  std::uint32_t sent_writes_ = 0;
  bool no_write_ = false;
  Signal changed_;
};

}  // namespace corral::sim
