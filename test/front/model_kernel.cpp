#include "test/front/model_kernel.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <semaphore>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/check.h"

namespace corral::test {

using namespace std::chrono_literals;

namespace {
template <class T>
std::string bytes_of(const T& value) {
  if constexpr (std::is_empty_v<T>) return {};
  return {reinterpret_cast<const char*>(&value), sizeof(value)};
}
template <class T>
T value_of(std::string_view bytes) {
  T value;
  CHECK_INVARIANT(bytes.size() >= sizeof(value));
  std::ranges::copy(bytes.substr(0, sizeof(value)), reinterpret_cast<char*>(&value));
  return value;
}
}  // namespace

/// What the front has for /dev/fuse. Notifications that wait come from helper threads.
class ModelKernel::End final : public KernelEnd {
 public:
  explicit End(ModelKernel& kernel) : kernel_(&kernel), ready_(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)) {}

  void add(std::string request) {
    requests_.push_back(std::move(request));
    const std::uint64_t one = 1;
    CHECK_INVARIANT(::write(ready_.get(), &one, sizeof(one)) == sizeof(one));
  }

  int descriptor() const override { return ready_.get(); }

  ssize_t receive(std::span<const iovec> parts) const override {
    if (requests_.empty()) {
      std::uint64_t count = 0;
      static_cast<void>(::read(ready_.get(), &count, sizeof(count)));
      errno = EAGAIN;
      return -1;
    }
    const std::string request = std::move(requests_.front());
    requests_.pop_front();
    std::size_t taken = 0;
    for (const iovec& part : parts) {
      const std::size_t bytes = std::min(part.iov_len, request.size() - taken);
      std::memcpy(part.iov_base, request.data() + taken, bytes);
      taken += bytes;
    }
    return static_cast<ssize_t>(taken);
  }

  int send(std::span<const iovec> parts) const override {
    std::string all;
    for (const iovec& part : parts)
      all.append(static_cast<const char*>(part.iov_base), part.iov_len);
    const auto header = value_of<fuse_out_header>(all);
    all.erase(0, sizeof(header));
    if (header.unique == 0) return kernel_->take_notification(header.error, all);
    kernel_->note_answer(header.unique, -header.error, std::move(all));
    return 0;
  }

 private:
  ModelKernel* kernel_;
  FileDescriptor ready_;
  mutable std::deque<std::string> requests_;
};

/// What the front's process sees of this kernel by system calls of its own.
class ModelKernel::View final : public KernelView {
 public:
  explicit View(ModelKernel& kernel) : kernel_(kernel) {}
  std::unique_ptr<File> find(std::uint64_t, std::uint32_t) const override {
    return kernel_.rules_.answers_nobody ? nullptr : std::make_unique<Found>(kernel_);
  }
  /// Now and then the thread has yet to go to sleep.
  std::optional<bool> appends(std::uint32_t thread) const override {
    if (kernel_.random_.chance(1, 4)) return std::nullopt;
    return kernel_.appending_.contains(thread);
  }
  bool waits_for_page(std::uint32_t) const override { return kernel_.write_keeps_page_; }

 private:
  class Found final : public File {
   public:
    explicit Found(ModelKernel& kernel) : kernel_(kernel) {}
    void refresh() const override {
      const auto thread = static_cast<std::uint32_t>(gettid());
      kernel_.wait_for([this, thread](Done done) { return kernel_.refresh_for_server(thread, std::move(done)); });
    }
    std::uint64_t size() const override { return kernel_.size_; }

   private:
    ModelKernel& kernel_;
  };
  ModelKernel& kernel_;
};

std::shared_ptr<const KernelView> ModelKernel::view() {
  return std::make_shared<View>(*this);
}

/// utimensat(2) of the access time.
Task<void> ModelKernel::refresh_for_server(std::uint32_t thread, Done done) {
  fuse_setattr_in wanted{};
  wanted.valid = FATTR_ATIME | FATTR_ATIME_NOW;
  co_await change(wanted, thread);
  done->release();
}

ModelKernel::ModelKernel(EventLoop& loop, std::uint64_t seed, KernelRules rules)
    : loop_(loop),
      executor_(loop.executor()),
      random_(seed),
      rules_(rules),
      end_(std::make_shared<End>(*this)),
      inode_lock_(executor_),
      notifications_(executor_),
      writebacks_(executor_),
      reads_ahead_(executor_) {}

ModelKernel::~ModelKernel() = default;

std::shared_ptr<const KernelEnd> ModelKernel::end() const {
  return end_;
}

/// What the scheduler does to a thread: mostly nothing.
Task<void> ModelKernel::pause() {
  const std::uint64_t fate = random_.below(40);
  if (fate < 28) co_return;
  if (fate < 37) co_return co_await executor_.yield();
  co_await executor_.sleep_for(std::chrono::microseconds(random_.between(1, fate == 39 ? 800 : 100)));
}

template <class T>
Task<ModelKernel::Answer> ModelKernel::call(fuse_opcode opcode, std::uint64_t node, T arguments, std::string rest,
                                            AtOnce at_once, std::uint32_t thread) {
  auto waiting = std::make_shared<Waiting>(executor_);
  waiting->opcode = opcode;
  waiting->at_once = std::move(at_once);
  fuse_in_header header{};
  header.opcode = opcode;
  header.nodeid = node;
  header.unique = last_request_ += 2;
  header.pid = thread;
  std::string request = bytes_of(header) + bytes_of(arguments) + rest;
  const auto length = static_cast<std::uint32_t>(request.size());
  std::memcpy(request.data(), &length, sizeof(length));
  waiting_[header.unique] = waiting;
  end_->add(std::move(request));
  co_await waiting->answered.wait();
  co_return std::move(waiting->answer);
}

void ModelKernel::note_answer(std::uint64_t unique, int error, std::string bytes) {
  const auto found = waiting_.extract(unique);
  CHECK_INVARIANT(!found.empty());
  Waiting& waiting = *found.mapped();
  waiting.answer = {error, std::move(bytes)};
  if (waiting.at_once) waiting.at_once(waiting.answer);
  waiting.answered.set();
}

/// Called on a helper thread of the server: the loop's thread does the work, unless the test is over.
void ModelKernel::wait_for(std::function<Task<void>(Done)> work) {
  auto done = std::make_shared<std::binary_semaphore>(0);
  loop_.post([this, work = std::move(work), done] { notifications_.spawn(work(done)); });
  while (!done->try_acquire_for(10ms) && !over_) {
  }
}

/// fuse_reverse_inval_inode() and fuse_notify_store().
int ModelKernel::take_notification(int code, const std::string& bytes) {
  if (code == FUSE_NOTIFY_STORE) {
    const auto stored = value_of<fuse_notify_store_out>(bytes);
    if (node_ != stored.nodeid) return ENOENT;
    if (rules_.keeps_old_sizes) return 0;
    if (stored.offset + stored.size > size_) {
      size_version_ = ++version_;
      if (stored.size != 0) size_ = stored.offset + stored.size;
    }
    attributes_valid_ = false;
    return 0;
  }
  if (code != FUSE_NOTIFY_INVAL_INODE) return 0;
  const auto dropped = value_of<fuse_notify_inval_inode_out>(bytes);
  if (dropped.ino == FUSE_ROOT_ID) return 0;
  if (dropped.off < 0) {
    if (node_ != dropped.ino) return ENOENT;
    size_version_ = ++version_;
    attributes_valid_ = false;
    return 0;
  }
  const auto first = static_cast<std::uint64_t>(dropped.off) / kPageBytes;
  const std::uint64_t last =
      dropped.len <= 0 ? UINT64_MAX : static_cast<std::uint64_t>(dropped.off + dropped.len - 1) / kPageBytes;
  wait_for([this, first, last](Done done) { return drop_for_server(first, last, std::move(done)); });
  return 0;
}

Task<void> ModelKernel::drop_for_server(std::uint64_t first, std::uint64_t last, Done done) {
  size_version_ = ++version_;
  attributes_valid_ = false;
  co_await drop(first, last);
  done->release();
}

Task<void> ModelKernel::mount(std::string name) {
  fuse_init_in init{};
  init.major = protocol::kMajor;
  init.minor = 46;
  init.flags = 0xffffffff;
  init.flags2 = 0xffffffff;
  if (!rules_.maps_past_pages) init.flags2 &= ~static_cast<std::uint32_t>(protocol::kDirectIoAllowMmap >> 32);
  co_await call(FUSE_INIT, 0, init);
  for (;;) {
    Answer found = co_await call(FUSE_LOOKUP, FUSE_ROOT_ID, Nothing{}, name + '\0');
    const auto entry = found.error == 0 ? value_of<fuse_entry_out>(found.bytes) : fuse_entry_out{};
    if (entry.nodeid != 0) {
      node_ = entry.nodeid;
      size_ = entry.attr.size;
      size_version_ = ++version_;
      co_return;
    }
    fuse_mknod_in make{};
    make.mode = S_IFREG | 0644;
    co_await call(FUSE_MKNOD, FUSE_ROOT_ID, make, name + '\0');
  }
}

Task<void> ModelKernel::unmount() {
  co_await writebacks_.join();
  co_await drop(0, UINT64_MAX);
  const fuse_forget_in forget{.nlookup = 1000};
  fuse_in_header header{};
  header.len = sizeof(header) + sizeof(forget);
  header.opcode = FUSE_FORGET;
  header.nodeid = node_;
  end_->add(bytes_of(header) + bytes_of(forget));
  fuse_in_header destroy{};
  destroy.len = sizeof(destroy);
  destroy.opcode = FUSE_DESTROY;
  destroy.unique = last_request_ += 2;
  waiting_[destroy.unique] = std::make_shared<Waiting>(executor_);
  end_->add(bytes_of(destroy));
}

Task<ModelKernel::File> ModelKernel::open(std::uint32_t flags) {
  // The rights are looked at first (fuse_permission()).
  co_await refresh(0);
  const Answer answer = co_await call(FUSE_OPEN, node_, fuse_open_in{.flags = flags, .open_flags = 0});
  CHECK_INVARIANT(answer.error == 0);
  const auto opened = value_of<fuse_open_out>(answer.bytes);
  co_await pause();
  if ((opened.open_flags & FOPEN_KEEP_CACHE) == 0) co_await drop(0, UINT64_MAX);
  if ((flags & O_ACCMODE) != O_RDONLY) writers_.push_back(opened.fh);
  co_return File{opened.fh, flags, (opened.open_flags & FOPEN_DIRECT_IO) != 0};
}

Task<void> ModelKernel::close(File file) {
  co_await write_pages();
  co_await writebacks_.join();
  co_await reads_ahead_.join();
  std::erase(writers_, file.handle);
  fuse_release_in release{};
  release.fh = file.handle;
  release.flags = file.flags;
  co_await call(FUSE_RELEASE, node_, release);
}

// Pages

Task<ModelKernel::LockedPage> ModelKernel::lock_page(std::uint64_t index) {
  for (;;) {
    PageRef& place = pages_[index];
    if (place == nullptr) place = std::make_shared<Page>(executor_);
    PageRef page = place;
    Mutex::Guard lock = co_await page->lock.lock();
    if (page->in_file) co_return LockedPage{std::move(page), std::move(lock)};
  }
}

/// The first page from `index` on, which becomes that page's.
Task<std::optional<ModelKernel::LockedPage>> ModelKernel::lock_next(std::uint64_t& index, std::uint64_t last) {
  for (;; ++index) {
    const auto found = pages_.lower_bound(index);
    if (found == pages_.end() || found->first > last) co_return std::nullopt;
    index = found->first;
    PageRef page = found->second;
    Mutex::Guard lock = co_await page->lock.lock();
    if (page->in_file) co_return LockedPage{std::move(page), std::move(lock)};
  }
}

/// fuse_read_update_size(), by which the end of what is read becomes the file's.
void ModelKernel::take_short_read(std::uint64_t end, std::uint64_t asked_at) {
  if (asked_at < size_version_ || end >= size_ || size_unstable_) return;
  size_version_ = ++version_;
  size_ = end;
}

/// Of a locked page. The answer counts at once if the page is read ahead, else when the reader runs again.
Task<bool> ModelKernel::fill(PageRef page, std::uint64_t index, File file) {
  const std::uint64_t asked_at = version_;
  const std::uint64_t offset = index * kPageBytes;
  auto take = [this, asked_at, offset](const Answer& answer) {
    if (answer.error == 0 && answer.bytes.size() < kPageBytes) take_short_read(offset + answer.bytes.size(), asked_at);
  };
  const bool ahead = random_.chance(1, 2);
  fuse_read_in read{};
  read.fh = file.handle;
  read.offset = offset;
  read.size = kPageBytes;
  read.flags = file.flags;
  co_await pause();
  Answer answer = co_await call(FUSE_READ, node_, read, {}, ahead ? AtOnce(take) : AtOnce());
  co_await pause();
  if (!ahead) take(answer);
  if (answer.error != 0) co_return false;
  answer.bytes.resize(kPageBytes, '\0');
  page->bytes = std::move(answer.bytes);
  page->uptodate = true;
  co_return true;
}

/// page_cache_ra_unbounded(): up to where the kernel takes the end to be.
Task<void> ModelKernel::read_ahead(std::uint64_t index, File file) {
  if (index * kPageBytes >= size_) co_return;
  const LockedPage locked = co_await lock_page(index);
  if (!locked.page->uptodate) co_await fill(locked.page, index, file);
}

/// filemap_read().
Task<std::string> ModelKernel::read_pages(File file, std::uint64_t offset, std::size_t bytes) {
  std::string text;
  while (text.size() < bytes) {
    const std::uint64_t at = offset + text.size();
    const std::uint64_t index = at / kPageBytes;
    PageRef page;
    if (const auto found = pages_.find(index); found != pages_.end() && found->second->uptodate) page = found->second;
    if (page == nullptr) {
      const LockedPage locked = co_await lock_page(index);
      if (!locked.page->uptodate && random_.chance(1, 4))
        reads_ahead_.spawn(read_ahead(index + random_.between(1, 4), file));
      if (!locked.page->uptodate && !co_await fill(locked.page, index, file)) break;
      page = locked.page;
    }
    // No other coroutine runs in between. Else the reader of the page would find the size of a later moment, when other
    // processes of this node have appended past the pages: docs/LOCKING.md tells of that.
    if (at >= size_) break;
    const std::uint64_t in_page = at % kPageBytes;
    const std::uint64_t count = std::min({kPageBytes - in_page, size_ - at, bytes - text.size()});
    text += page->bytes.substr(in_page, count);
  }
  co_return text;
}

Task<void> ModelKernel::let_be_written(PageRef page) {
  while (page->writing)
    co_await page->written.wait();
}

/// Of a page that is not being written.
Task<void> ModelKernel::write_page(PageRef page, std::uint64_t index) {
  const std::uint64_t offset = index * kPageBytes;
  page->dirty = false;
  if (offset >= size_) co_return;
  const std::uint64_t bytes = std::min(kPageBytes, size_ - offset);
  if (rules_.zeroes_tail) std::fill(page->bytes.begin() + static_cast<std::ptrdiff_t>(bytes), page->bytes.end(), '\0');
  CHECK_INVARIANT(!writers_.empty());
  page->writing = true;
  fuse_write_in write{};
  write.fh = writers_.front();
  write.offset = offset;
  write.size = static_cast<std::uint32_t>(bytes);
  write.write_flags = FUSE_WRITE_CACHE;
  co_await call(FUSE_WRITE, node_, write, page->bytes.substr(0, bytes));
  co_await pause();
  attributes_valid_ = false;
  page->writing = false;
  page->written.notify_all();
}

Task<void> ModelKernel::write_pages() {
  for (std::uint64_t index = 0; const auto locked = co_await lock_next(index); ++index) {
    const PageRef& page = locked->page;
    co_await let_be_written(page);
    if (page->dirty) co_await write_page(page, index);
  }
}

/// The page's lock is held only until its WRITE is on its way.
Task<void> ModelKernel::write_back() {
  for (std::uint64_t index = 0; const auto locked = co_await lock_next(index); ++index) {
    const PageRef& page = locked->page;
    co_await let_be_written(page);
    if (page->dirty) writebacks_.spawn(write_page(page, index));
  }
}

/// invalidate_inode_pages2_range().
Task<void> ModelKernel::drop(std::uint64_t first, std::uint64_t last) {
  for (std::uint64_t index = first; const auto locked = co_await lock_next(index, last); ++index) {
    const PageRef& page = locked->page;
    if (!rules_.writes_copies) co_await let_be_written(page);
    while (page->dirty) {
      co_await let_be_written(page);
      co_await write_page(page, index);
    }
    page->in_file = false;
    pages_.erase(index);
  }
}

/// truncate_pagecache().
Task<void> ModelKernel::forget_behind(std::uint64_t size) {
  for (std::uint64_t index = size / kPageBytes; const auto locked = co_await lock_next(index); ++index) {
    const PageRef& page = locked->page;
    if (index * kPageBytes < size) {
      std::fill(page->bytes.begin() + static_cast<std::ptrdiff_t>(size % kPageBytes), page->bytes.end(), '\0');
      continue;
    }
    page->in_file = false;
    pages_.erase(index);
  }
}

// Attributes

/// fuse_update_attributes(); the size that was told, if it was asked for.
Task<std::optional<std::uint64_t>> ModelKernel::refresh(std::uint64_t handle) {
  if (attributes_valid_) co_return std::nullopt;
  const std::uint64_t asked_at = version_;
  fuse_getattr_in ask{};
  if (handle != 0) ask = {.getattr_flags = FUSE_GETATTR_FH, .dummy = 0, .fh = handle};
  const Answer answer = co_await call(FUSE_GETATTR, node_, ask);
  CHECK_INVARIANT(answer.error == 0);
  const auto told = value_of<fuse_attr_out>(answer.bytes);
  co_await pause();
  if (size_version_ > asked_at || size_unstable_) co_return told.attr.size;
  size_version_ = ++version_;
  attributes_valid_ = told.attr_valid != 0;
  if (std::exchange(size_, told.attr.size) != told.attr.size) {
    co_await pause();
    co_await forget_behind(told.attr.size);
  }
  co_return told.attr.size;
}

Task<std::uint64_t> ModelKernel::size(File file) {
  const std::optional<std::uint64_t> told = co_await refresh(0);
  static_cast<void>(file);
  co_return told.value_or(size_);
}

Task<long> ModelKernel::cut(File file, std::uint64_t size) {
  fuse_setattr_in wanted{};
  wanted.valid = FATTR_SIZE | FATTR_FH | FATTR_LOCKOWNER;
  wanted.fh = file.handle;
  wanted.size = size;
  return change(wanted);
}

Task<long> ModelKernel::touch(File file) {
  fuse_setattr_in wanted{};
  wanted.valid = FATTR_MTIME | FATTR_MTIME_NOW | FATTR_FH;
  wanted.fh = file.handle;
  return change(wanted);
}

/// fuse_do_setattr(), which takes the size in whatever was asked for.
Task<long> ModelKernel::change(fuse_setattr_in wanted, std::uint32_t thread) {
  const Mutex::Guard lock = co_await inode_lock_.lock();
  if ((wanted.valid & FATTR_SIZE) != 0) {
    co_await write_pages();
    size_unstable_ = true;
  }
  const std::uint64_t asked_at = version_;
  const Answer answer = co_await call(FUSE_SETATTR, node_, wanted, {}, {}, thread);
  co_await pause();
  if (answer.error != 0) {
    size_unstable_ = false;
    co_return -answer.error;
  }
  const auto told = value_of<fuse_attr_out>(answer.bytes);
  attributes_valid_ = told.attr_valid != 0 && size_version_ <= asked_at;
  size_version_ = ++version_;
  const std::uint64_t before = std::exchange(size_, told.attr.size);
  if (before != told.attr.size) {
    co_await forget_behind(std::min(before, told.attr.size));
    co_await drop(0, UINT64_MAX);
  }
  size_unstable_ = false;
  co_return 0;
}

/// fuse_write_update_attr().
void ModelKernel::note_written(std::uint64_t end, bool any) {
  size_version_ = ++version_;
  if (any) size_ = std::max(size_, end);
  attributes_valid_ = false;
}

// System calls

Task<std::string> ModelKernel::read(File file, std::uint64_t offset, std::size_t bytes) {
  if (!file.direct) {
    if (offset + bytes > size_) co_await refresh(file.handle);
    co_await pause();
    co_return co_await read_pages(file, offset, bytes);
  }
  co_await write_pages();
  fuse_read_in read{};
  read.fh = file.handle;
  read.offset = offset;
  read.size = static_cast<std::uint32_t>(bytes);
  read.read_flags = FUSE_READ_LOCKOWNER;
  read.flags = file.flags;
  co_return (co_await call(FUSE_READ, node_, read)).bytes;
}

Task<std::string> ModelKernel::splice(File file, std::uint64_t offset, std::size_t bytes) {
  if (file.direct || rules_.splice_asks) co_return co_await read(file, offset, bytes);
  if (offset >= size_) co_return std::string();
  co_return co_await read_pages(file, offset, bytes);
}

Task<long> ModelKernel::write(File file, std::uint64_t offset, std::string bytes, bool append) {
  const Mutex::Guard lock = co_await inode_lock_.lock();
  co_await pause();
  if (append || (file.flags & O_APPEND) != 0) offset = size_;
  const bool past_pages = file.direct || (file.flags & O_DIRECT) != 0;
  const std::uint32_t thread = ++last_thread_;
  if (append) appending_.insert(thread);
  const long written = past_pages ? co_await write_past_pages(file, offset, std::move(bytes), thread)
                                  : co_await write_through_pages(file, offset, std::move(bytes), thread);
  appending_.erase(thread);
  co_return written;
}

/// fuse_perform_write().
Task<long> ModelKernel::write_through_pages(File file, std::uint64_t offset, std::string bytes, std::uint32_t thread) {
  if (offset > size_) co_await forget_behind(size_);
  if (size_ < offset + bytes.size()) size_unstable_ = true;
  long written = 0;
  int error = 0;
  while (error == 0 && static_cast<std::size_t>(written) < bytes.size()) {
    const std::uint64_t at = offset + static_cast<std::uint64_t>(written);
    const std::uint64_t in_page = at % kPageBytes;
    std::string part = bytes.substr(static_cast<std::size_t>(written), kPageBytes - in_page);
    LockedPage locked = co_await lock_page(at / kPageBytes);
    locked.page->bytes.replace(in_page, part.size(), part);
    if (part.size() == kPageBytes) locked.page->uptodate = true;
    const bool let_go = locked.page->uptodate;
    if (let_go) locked.lock.release();
    write_keeps_page_ = !let_go;
    // The server reads the page itself, and what others have done to it meanwhile.
    co_await let_be_written(locked.page);
    co_await pause();
    if (Event* go_on = std::exchange(holds_write_, nullptr); go_on != nullptr && let_go) co_await go_on->wait();
    part = locked.page->bytes.substr(in_page, part.size());
    fuse_write_in write{};
    write.fh = file.handle;
    write.offset = at;
    write.size = static_cast<std::uint32_t>(part.size());
    write.flags = file.flags;
    error = (co_await call(FUSE_WRITE, node_, write, part, {}, thread)).error;
    write_keeps_page_ = false;
    co_await pause();
    if (error != 0)
      locked.page->uptodate = false;
    else
      written += static_cast<long>(part.size());
  }
  note_written(offset + static_cast<std::uint64_t>(written), written != 0);
  size_unstable_ = false;
  co_return written != 0 ? written : -error;
}

/// fuse_direct_io().
Task<long> ModelKernel::write_past_pages(File file, std::uint64_t offset, std::string bytes, std::uint32_t thread) {
  const std::uint64_t first = offset / kPageBytes;
  const std::uint64_t last = (offset + bytes.size() - 1) / kPageBytes;
  co_await drop(first, last);
  co_await writebacks_.join();  // fuse_sync_writes()
  fuse_write_in write{};
  write.fh = file.handle;
  write.offset = offset;
  write.size = static_cast<std::uint32_t>(bytes.size());
  write.write_flags = FUSE_WRITE_LOCKOWNER;
  write.flags = file.flags;
  const Answer answer = co_await call(FUSE_WRITE, node_, write, bytes, {}, thread);
  co_await pause();
  const std::uint64_t end = offset + bytes.size();
  note_written(end, answer.error == 0);
  co_await drop(first, last);
  if (answer.error == 0) co_return static_cast<long>(bytes.size());
  co_return -answer.error;
}

Task<void> ModelKernel::fsync(File file) {
  co_await write_pages();
  co_await writebacks_.join();
  co_await call(FUSE_FSYNC, node_, fuse_fsync_in{.fh = file.handle, .fsync_flags = 0, .padding = 0});
}

/// filemap_fault(): a locked page, or nothing for SIGBUS.
Task<std::optional<ModelKernel::LockedPage>> ModelKernel::fault(File file, std::uint64_t offset) {
  const std::uint64_t index = offset / kPageBytes;
  auto is_behind = [this, index] { return index * kPageBytes >= size_; };
  if (is_behind()) co_return std::nullopt;
  LockedPage locked = co_await lock_page(index);
  if (!locked.page->uptodate && !co_await fill(locked.page, index, file)) co_return std::nullopt;
  if (is_behind()) co_return std::nullopt;
  co_return locked;
}

Task<std::optional<char>> ModelKernel::load(File file, std::uint64_t offset) {
  const auto locked = co_await fault(file, offset);
  if (!locked) co_return std::nullopt;
  co_return locked->page->bytes[offset % kPageBytes];
}

Task<bool> ModelKernel::store(File file, std::uint64_t offset, char byte) {
  const auto locked = co_await fault(file, offset);
  if (!locked) co_return false;
  locked->page->dirty = true;
  locked->page->bytes[offset % kPageBytes] = byte;
  co_return true;
}

std::string ModelKernel::describe() const {
  std::string text =
      fmt::format("size {:#x}{}, {} pages, waits for", size_, size_unstable_ ? " (being changed)" : "", pages_.size());
  for (const auto& [unique, waiting] : waiting_)
    text += fmt::format(" {}", protocol::opcode_name(waiting->opcode));
  return text;
}

}  // namespace corral::test
