/// WRITEs from their arrival to their answer, and what the kernel's pages must not miss of them.
///
/// write(2) puts its bytes into a page of the kernel, lets go of the page, and then sends them
/// (fuse_fill_write_pages()). If the page is dropped before the WRITE is carried out, and filled anew, it lacks the
/// bytes from then on. Processes of this node would read old data. Once a process stores to the page through a mapping,
/// the kernel would write the old bytes back as well. So a READ that fills a page is also given the bytes that are
/// still on their way to the file.
///
/// A page may also be filled before the WRITE arrives (refilled_pages.h). It is dropped before the answer, and until
/// then the bytes are added to what the kernel writes of it.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <span>

#include "base/aligned_buffer.h"
#include "base/sync.h"
#include "fs/operations.h"
#include "fuse/kernel_view.h"
#include "fuse/refilled_pages.h"

namespace corral {

class WritesUnderWay {
 public:
  explicit WritesUnderWay(Executor& executor) : executor_(executor), changed_(executor) {}

  class Write final : public FileOperations::Writer {
   public:
    struct What {
      BlockNo inode;
      std::uint64_t offset;
      std::span<const std::byte> data;
      std::uint32_t thread;
      bool appends;     ///< the offset does not count
      bool from_pages;  ///< sent by the kernel, not by a process that writes
      bool locks_page;  ///< the kernel may keep a page locked until the answer
      std::optional<RefilledPages::Suspects> suspects;
    };
    /// Where `view` is null it is not found out whether a write appends without saying so.
    Write(WritesUnderWay& all, const What& what, const KernelView* view);
    Write(const Write&) = delete;
    Write& operator=(const Write&) = delete;
    ~Write() override;

    /// What is to be written.
    std::span<const std::byte> data() const { return what_.data; }
    BlockNo inode() const { return what_.inode; }
    /// Pages that may lack the bytes, until they are dropped.
    const std::optional<RefilledPages::Suspects>& suspects() const { return what_.suspects; }

    Task<bool> appends() override;
    /// As far as was asked.
    bool has_appended() const { return what_.appends; }
    void carried_out(std::size_t bytes) override;
    /// A page was filled with bytes that were not in the file yet.
    bool was_shown() const { return shown_; }

   private:
    friend class WritesUnderWay;
    /// As far as its thread can be seen now.
    std::optional<bool> look();
    void add_missed_bytes(Write& earlier);
    WritesUnderWay& all_;
    What what_;
    const KernelView* view_;
    std::size_t done_ = 0;  ///< so many bytes are in the file
    AlignedBuffer mended_;  ///< the data, where the page has lacked something
    bool shown_ = false;
    std::multimap<BlockNo, Write*>::iterator place_;
  };

  /// `bytes` are of the file at `offset`; the first `length` of them are there. Adds what is on its way, and returns
  /// how many there are now.
  std::size_t add_to(BlockNo inode, std::uint64_t offset, std::span<std::byte> bytes, std::size_t length) const;
  /// All pages of the file that were filled before `begun` have been dropped, and their WRITEs have arrived.
  void note_gone(BlockNo inode, Time begun);
  bool any_with_suspects(BlockNo inode) const;
  bool any_with_locked_page(BlockNo inode) const;
  bool any_from_pages(BlockNo inode) const;
  /// One was carried out, or answered.
  Signal& changed() { return changed_; }

 private:
  Executor& executor_;
  std::multimap<BlockNo, Write*> writes_;  ///< of one file in order of arrival
  Signal changed_;
};

}  // namespace corral
