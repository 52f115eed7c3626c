/// A model of the kernel's side of a mount, for one plain file: its own idea of the file's size, attributes and pages,
/// and system calls that act by them as fs/fuse and mm/filemap.c do. Between any two steps of a call others may run,
/// for a short or a long time, so that a seed finds orders of events that a real kernel shows once in a year, and rules
/// of kernels that this machine does not run.
///
/// Pages are filled one at a time, also those that are read ahead. What does not touch sizes and pages (names, rights,
/// locks) is not modelled.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <semaphore>
#include <set>
#include <string>
#include <vector>

#include "base/event_loop.h"
#include "base/random.h"
#include "base/sync.h"
#include "fuse/kernel_end.h"
#include "fuse/kernel_view.h"
#include "fuse/protocol.h"

namespace corral::test {

/// Where kernels differ (functions of fs/fuse/file.c).
struct KernelRules {
  const char* name;
  /// What a page holds behind the known end is zeroed when it is written (iomap_writepage_handle_eof(), Linux 6.17).
  bool zeroes_tail;
  /// splice(2) asks for attributes before it reads behind the known end, as read(2) does (generic_file_splice_read(),
  /// before Linux 6.5).
  bool splice_asks;
  /// Files that are read past pages can be mapped shared (FUSE_DIRECT_IO_ALLOW_MMAP, Linux 6.6).
  bool maps_past_pages;
  /// What is written of a page is copied first, and the page can be dropped before the copy has reached the server
  /// (fuse_writepage_locked(), before Linux 6.16).
  bool writes_copies;
  /// A fault put in: the kernel is not made to take files for endless, and goes by the sizes that it knows.
  bool keeps_old_sizes = false;
  /// The server cannot have the kernel ask for sizes, as on a host that is too busy for it.
  bool answers_nobody = false;
};
inline constexpr KernelRules kKernelRules[] = {
    {"5.10", false, true, false, true}, {"6.12", false, false, true, true}, {"7.3", true, false, true, false}};

class ModelKernel {
 public:
  ModelKernel(EventLoop& loop, std::uint64_t seed, KernelRules rules);
  ~ModelKernel();
  ModelKernel(const ModelKernel&) = delete;
  ModelKernel& operator=(const ModelKernel&) = delete;

  /// For the front.
  std::shared_ptr<const KernelEnd> end() const;
  std::shared_ptr<const KernelView> view();

  /// Agrees on the protocol, finds the file in the root directory or makes it.
  Task<void> mount(std::string name);
  /// All files are closed.
  Task<void> unmount();

  struct File {
    std::uint64_t handle = 0;
    std::uint32_t flags = 0;
    bool direct = false;  ///< FOPEN_DIRECT_IO
  };
  // System calls. Negative results are errno values.
  Task<File> open(std::uint32_t flags);
  Task<void> close(File file);
  Task<std::string> read(File file, std::uint64_t offset, std::size_t bytes);
  Task<std::string> splice(File file, std::uint64_t offset, std::size_t bytes);
  /// `append`: RWF_APPEND; the offset does not count then, nor with O_APPEND.
  Task<long> write(File file, std::uint64_t offset, std::string bytes, bool append = false);
  Task<long> cut(File file, std::uint64_t size);
  /// futimens(2).
  Task<long> touch(File file);
  Task<std::uint64_t> size(File file);
  Task<void> fsync(File file);
  /// The kernel begins to write what is dirty, as it does by itself after a while.
  Task<void> write_back();
  /// Through a shared mapping; nothing and false stand for SIGBUS.
  Task<std::optional<char>> load(File file, std::uint64_t offset);
  Task<bool> store(File file, std::uint64_t offset, char byte);

  /// The next write(2) through pages waits for `go_on` if it lets go of its page, as if it had lost its processor.
  void hold_next_write(Event& go_on) { holds_write_ = &go_on; }

  /// The test is over: helper threads of the server wait for nothing any more.
  void abandon() { over_ = true; }
  /// What the kernel takes for the size, and what waits: to explain a failure.
  std::string describe() const;

 private:
  class End;
  class View;
  static constexpr std::size_t kPageBytes = 4096;
  struct Page {
    explicit Page(Executor& executor) : bytes(kPageBytes, '\0'), lock(executor), written(executor) {}
    std::string bytes;
    bool uptodate = false;
    bool dirty = false;
    bool writing = false;  ///< a WRITE of it is under way
    bool in_file = true;   ///< false: it was dropped
    Mutex lock;
    Signal written;
  };
  using PageRef = std::shared_ptr<Page>;
  struct LockedPage {
    PageRef page;
    Mutex::Guard lock;
  };
  struct Answer {
    int error = 0;
    std::string bytes;
  };
  using AtOnce = std::function<void(const Answer&)>;
  struct Nothing {};
  struct Waiting {
    explicit Waiting(Executor& executor) : answered(executor) {}
    std::uint32_t opcode = 0;
    AtOnce at_once;  ///< done at the moment of the answer
    Answer answer;
    Event answered;
  };

  Task<void> pause();
  template <class T>
  Task<Answer> call(fuse_opcode opcode, std::uint64_t node, T arguments, std::string rest = {}, AtOnce at_once = {},
                    std::uint32_t thread = 1);
  void note_answer(std::uint64_t unique, int error, std::string bytes);
  using Done = std::shared_ptr<std::binary_semaphore>;
  void wait_for(std::function<Task<void>(Done)> work);
  int take_notification(int code, const std::string& bytes);
  Task<void> refresh_for_server(std::uint32_t thread, Done done);
  Task<void> drop_for_server(std::uint64_t first, std::uint64_t last, Done done);
  Task<void> drop(std::uint64_t first, std::uint64_t last);

  Task<LockedPage> lock_page(std::uint64_t index);
  Task<std::optional<LockedPage>> lock_next(std::uint64_t& index, std::uint64_t last = UINT64_MAX);
  Task<bool> fill(PageRef page, std::uint64_t index, File file);
  Task<void> read_ahead(std::uint64_t index, File file);
  Task<std::string> read_pages(File file, std::uint64_t offset, std::size_t bytes);
  Task<void> write_page(PageRef page, std::uint64_t index);
  Task<void> let_be_written(PageRef page);
  Task<void> write_pages();
  Task<void> forget_behind(std::uint64_t size);
  void take_short_read(std::uint64_t end, std::uint64_t asked_at);
  Task<long> change(fuse_setattr_in wanted, std::uint32_t thread = 1);
  Task<std::optional<std::uint64_t>> refresh(std::uint64_t handle);
  Task<long> write_through_pages(File file, std::uint64_t offset, std::string bytes, std::uint32_t thread);
  Task<long> write_past_pages(File file, std::uint64_t offset, std::string bytes, std::uint32_t thread);
  Task<std::optional<LockedPage>> fault(File file, std::uint64_t offset);
  void note_written(std::uint64_t end, bool any);

  EventLoop& loop_;
  Executor& executor_;
  Random random_;
  const KernelRules rules_;
  std::shared_ptr<End> end_;
  std::map<std::uint64_t, std::shared_ptr<Waiting>> waiting_;
  std::uint64_t last_request_ = 0;
  std::set<std::uint32_t> appending_;  ///< threads within pwritev2(2) with RWF_APPEND
  std::uint32_t last_thread_ = 1;
  Event* holds_write_ = nullptr;
  bool write_keeps_page_ = false;       ///< locked, until its WRITE is answered
  std::uint64_t node_ = 0;              ///< of the file
  std::vector<std::uint64_t> writers_;  ///< handles that can write pages

  // struct fuse_conn and fuse_inode
  std::uint64_t version_ = 1;
  std::uint64_t size_version_ = 0;
  std::uint64_t size_ = 0;
  bool attributes_valid_ = false;
  bool size_unstable_ = false;
  Mutex inode_lock_;
  std::map<std::uint64_t, PageRef> pages_;
  std::atomic<bool> over_ = false;
  Scope notifications_;
  Scope writebacks_;
  Scope reads_ahead_;
};

}  // namespace corral::test
