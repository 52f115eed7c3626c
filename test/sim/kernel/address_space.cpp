#include "test/sim/kernel/address_space.h"

namespace corral::sim {

namespace {
constexpr std::uint64_t kMostPagesAhead = 4;

constexpr std::uint64_t pages_for(std::uint64_t bytes) {
  return (bytes + kPageBytes - 1) / kPageBytes;
}
}  // namespace

AddressSpace::PageRef AddressSpace::find(std::uint64_t index) const {
  const auto found = pages_.find(index);
  return found != pages_.end() ? found->second : nullptr;
}

AddressSpace::PageRef AddressSpace::find_or_add(std::uint64_t index) {
  PageRef& page = pages_[index];
  if (!page) page = std::make_shared<Page>(Page{.index = index});
  return page;
}

std::vector<AddressSpace::PageRef> AddressSpace::pages_in(ByteRange range) const {
  std::vector<PageRef> found;
  for (const auto& [index, page] : pages_)
    if (range.overlaps({page->offset(), page->offset() + kPageBytes})) found.push_back(page);
  return found;
}

Task<void> AddressSpace::lock(Thread& thread, PageRef page) {
  co_await thread.step("lock a page");
  while (page->locked)
    co_await changed_.wait();
  page->locked = true;
  co_await thread.step("use the locked page");
}

/// filemap_grab_folio()
Task<AddressSpace::PageRef> AddressSpace::grab(Thread& thread, std::uint64_t index) {
  for (;;) {
    const PageRef page = find_or_add(index);
    co_await lock(thread, page);
    if (page->attached) co_return page;
    unlock(*page);
  }
}

void AddressSpace::unlock(Page& page) {
  page.locked = false;
  changed_.notify_all();
}

void AddressSpace::remove(Page& page, std::string_view why) {
  inode_.threads.trace.line(inode_.threads.host, "page", "{} is {}{}", page.index, why, page.dirty ? " dirty" : "");
  page.attached = page.mapped = page.writable = page.dirty = false;
  pages_.erase(page.index);
}

/// fuse_wait_on_page_writeback(), or folio_wait_writeback() where there are no copies.
Task<void> AddressSpace::wait_for_write_back(Thread& thread, std::uint64_t index) {
  thread.where = "wait for a write-back";
  while (writing_.contains(index))
    co_await changed_.wait();
}

/// folio_wait_writeback(): a page loses the flag when its copy is queued.
Task<void> AddressSpace::wait_for_flag(Thread& thread, std::uint64_t index) {
  if (!inode_.rules.writes_back_copies) co_await wait_for_write_back(thread, index);
  for (const PageRef page = find(index); page && page->being_copied;)
    co_await changed_.wait();
}

Connection::Call AddressSpace::read_call(const OpenFile& file, const std::vector<PageRef>& pages) const {
  fuse_read_in in{};
  in.fh = file.handle;
  in.offset = pages.front()->offset();
  in.size = static_cast<std::uint32_t>(pages.size() * kPageBytes);
  in.flags = file.flags;
  return {.opcode = FUSE_READ, .node = inode_.node, .arguments = wire(in)};
}

/// fuse_readpages_end(), and the end of fuse_do_readfolio()
void AddressSpace::fill(const std::vector<PageRef>& pages, const Connection::Reply& reply, std::uint64_t version) {
  inode_.stale |= KernelInode::kTimes;
  if (reply.error != 0) return;
  if (reply.bytes.size() < pages.size() * kPageBytes)
    inode_.note_short_read(pages.front()->offset() + reply.bytes.size(), version);
  std::string bytes = reply.bytes;
  bytes.resize(pages.size() * kPageBytes);
  for (const PageRef& page : pages) {
    page->bytes = bytes.substr(page->offset() - pages.front()->offset(), kPageBytes);
    page->uptodate = true;
  }
}

/// page_cache_ra_unbounded() and fuse_readahead(). The window is random.
Task<void> AddressSpace::read_ahead(Thread& thread, FileRef file, std::uint64_t index) {
  const std::uint64_t end = std::min(pages_for(inode_.size), index + thread.random.below(kMostPagesAhead + 1));
  co_await thread.step("add pages to read ahead");
  std::vector<PageRef> pages;
  for (; index < end && !find(index); ++index) {
    pages.push_back(find_or_add(index));
    pages.back()->locked = true;
  }
  if (pages.empty()) co_return;
  for (const PageRef& page : pages)
    co_await wait_for_write_back(thread, page->index);
  Connection::Call call = read_call(*file, pages);
  call.background = true;
  call.thread = thread.id;
  call.end = [this, file, pages, version = inode_.last_version](const Connection::Reply& reply) {
    fill(pages, reply, version);
    for (const PageRef& page : pages)
      unlock(*page);
    inode_.put(file);
  };
  ++file->references;
  if (!co_await inode_.connection.wait_for_slot(thread)) co_return call.end({.error = EINTR, .bytes = {}});
  co_await thread.step("read ahead");
  inode_.connection.submit(std::move(call));
}

/// docs/reference/races.md: a reader that stalls from before a shrink into the next growth can leave zeros in view.
bool AddressSpace::may_be_growing() const {
  const auto is_servers = [](const auto& living) { return living.second->origin != Thread::Origin::application; };
  return inode_.is_locked() || std::ranges::any_of(inode_.threads.living, is_servers);
}

/// filemap_update_page()
Task<Result<AddressSpace::PageRef>> AddressSpace::lock_uptodate(Thread& thread, FileRef file, std::uint64_t index) {
  if (!find(index)) co_await read_ahead(thread, file, index);
  const std::vector<PageRef> pages{co_await grab(thread, index)};
  if (pages.front()->uptodate) co_return pages.front();
  if (inode_.rules.reads_by_iomap && pages.front()->offset() >= inode_.size && !may_be_growing()) {
    thread.note("fills page {} with zeros", index);
    pages.front()->bytes.assign(kPageBytes, '\0');
    pages.front()->uptodate = true;
    co_return pages.front();
  }
  co_await wait_for_write_back(thread, index);
  const std::uint64_t version = inode_.last_version;
  const Connection::Reply reply = co_await inode_.connection.call(thread, read_call(*file, pages));
  fill(pages, reply, version);
  if (reply.error == 0) co_return pages.front();
  unlock(*pages.front());
  co_return fail(reply.error);
}

Task<Result<std::string>> AddressSpace::read(Thread& thread, FileRef file, std::uint64_t offset, std::size_t length) {
  std::string bytes;
  while (bytes.size() < length) {
    co_await thread.step("find a page");
    const std::uint64_t at = offset + bytes.size();
    if (at >= inode_.size) break;
    const std::uint64_t index = at / kPageBytes;
    if (find(index) && thread.random.chance(1, 4)) co_await read_ahead(thread, file, index + 1);
    PageRef page = find(index);
    if (!page || !page->uptodate) {
      CO_TRY(page, co_await lock_uptodate(thread, file, index));
      unlock(*page);
    }
    // Linux can be preempted between finding the page, reading i_size and copying. The model is not: zeros can be
    // read then on any filesystem, if the page is dropped before the file grows, or zeroed by a truncate.
    if (at >= inode_.size) break;
    bytes += page->bytes.substr(at % kPageBytes, std::min(length - bytes.size(), inode_.size - at));
    if (offset + bytes.size() >= inode_.size) break;
  }
  co_return bytes;
}

/// fuse_fill_write_pages() and fuse_send_write_pages()
Task<Result<std::size_t>> AddressSpace::write_some(Thread& thread, FileRef file, std::uint64_t offset,
                                                   std::string bytes) {
  std::vector<PageRef> pages;
  std::size_t copied = 0;
  bool keeps_lock = false;
  const std::uint64_t size = inode_.size;
  while (copied < bytes.size() && !keeps_lock) {
    const PageRef page = co_await grab(thread, (offset + copied) / kPageBytes);
    const std::size_t within = (offset + copied) % kPageBytes;
    const std::size_t part = bytes.copy(&page->bytes[within], kPageBytes - within, copied);
    thread.note("copies {} bytes into page {}, up to date: {}", part, page->index, page->uptodate);
    copied += part;
    page->uptodate |= part == kPageBytes;
    keeps_lock = !page->uptodate || (inode_.rules.locks_eof_page && page->offset() < size && offset + copied > size);
    if (!keeps_lock) unlock(*page);
    pages.push_back(page);
  }
  for (const PageRef& page : pages)
    co_await wait_for_write_back(thread, page->index);
  fuse_write_in in{};
  in.fh = file->handle;
  in.offset = offset;
  in.size = static_cast<std::uint32_t>(copied);
  in.flags = file->flags;
  const auto payload = [pages, offset, copied] {
    std::string all;
    for (const PageRef& page : pages)
      all += page->bytes;
    return all.substr(offset % kPageBytes, copied);
  };
  const Connection::Reply reply = co_await inode_.connection.call(
      thread, {.opcode = FUSE_WRITE, .node = inode_.node, .arguments = wire(in), .payload = payload});
  if (reply.error != 0 && !inode_.rules.keeps_failed_write)
    for (const PageRef& page : pages)
      page->uptodate = false;
  if (reply.error == 0 && inode_.rules.locks_eof_page) inode_.note_write(offset + reply.as<fuse_write_out>().size);
  if (keeps_lock) unlock(*pages.back());
  if (reply.error != 0 || reply.as<fuse_write_out>().size != copied)
    co_return fail(reply.error != 0 ? reply.error : EIO);
  co_return copied;
}

/// filemap_fault(). Returns the page, mapped.
Task<Result<AddressSpace::PageRef>> AddressSpace::fault(Thread& thread, FileRef file, std::uint64_t index) {
  co_await thread.step("access the mapping");
  if (PageRef page = find(index); page && page->mapped) co_return page;
  if (index >= pages_for(inode_.size)) co_return fail(EFAULT);
  const Result<PageRef> page = co_await lock_uptodate(thread, file, index);
  if (!page) co_return fail(EFAULT);
  unlock(**page);
  if (index >= pages_for(inode_.size)) co_return fail(EFAULT);
  (*page)->mapped = true;
  co_return page;
}

Task<Result<std::string>> AddressSpace::load(Thread& thread, FileRef file, std::uint64_t offset, std::size_t length) {
  CO_TRY(const PageRef page, co_await fault(thread, file, offset / kPageBytes));
  co_return page->bytes.substr(offset % kPageBytes, length);
}

Task<Result<>> AddressSpace::store(Thread& thread, FileRef file, std::uint64_t offset, std::string bytes) {
  for (;;) {
    CO_TRY(const PageRef page, co_await fault(thread, file, offset / kPageBytes));
    if (!page->writable) {
      // fuse_page_mkwrite()
      co_await lock(thread, page);
      if (page->attached) co_await wait_for_write_back(thread, page->index);
      page->dirty = page->mapped = page->writable = page->attached;
      unlock(*page);
      if (!page->attached || thread.random.chance(1, 2)) continue;
    }
    thread.note("stores into page {}", page->index);
    page->bytes.replace(offset % kPageBytes, bytes.size(), bytes);
    co_return Result<>{};
  }
}

/// fuse_writepage_locked() or iomap_writeback_folio(), for a locked and dirty page.
Task<void> AddressSpace::start_write_back(Thread& thread, PageRef page) {
  page->dirty = page->writable = false;
  CHECK_INVARIANT(!write_files.empty());
  const FileRef file = write_files.back();
  if (!inode_.rules.writes_back_copies && inode_.size < page->offset() + kPageBytes) {
    if (inode_.size <= page->offset()) co_return;
    // This destroys the bytes of a buffered write that has yet to raise i_size, on any FUSE filesystem. No server can
    // keep the flusher or an application from causing that, so the model does it for the server's own calls only.
    if (inode_.rules.zeroes_appends || !inode_.size_unstable || thread.origin != Thread::Origin::application) {
      thread.note("zeroes page {} from i_size {} on for its write-back", page->index, inode_.size);
      std::fill(page->bytes.begin() + static_cast<std::ptrdiff_t>(inode_.size % kPageBytes), page->bytes.end(), '\0');
    }
  }
  const bool is_whole = inode_.rules.writes_back_copies || inode_.rules.zeroes_appends;
  const std::uint64_t length = is_whole ? kPageBytes : std::min(kPageBytes, inode_.size - page->offset());
  ++file->references;
  writing_.insert(page->index);
  page->being_copied = inode_.rules.writes_back_copies;
  co_await thread.step("queue a write-back");
  page->being_copied = false;
  changed_.notify_all();
  queued_writes_.push_back({inode_.rules.writes_back_copies ? std::make_shared<Page>(*page) : page, file, length});
  send_write_backs();
}

/// fuse_flush_writepages() and fuse_send_writepage()
void AddressSpace::send_write_backs() {
  while (!no_write_ && !queued_writes_.empty()) {
    const WriteBack write = std::move(queued_writes_.front());
    queued_writes_.pop_front();
    if (write.page->offset() >= inode_.size) {
      inode_.threads.trace.line(inode_.threads.host, "page", "{} lies past i_size and is not sent", write.page->index);
      end_write_back(write);
      continue;
    }
    fuse_write_in in{};
    in.fh = write.file->handle;
    in.offset = write.page->offset();
    in.size = static_cast<std::uint32_t>(std::min(write.length, inode_.size - in.offset));
    in.write_flags = FUSE_WRITE_CACHE;
    ++sent_writes_;
    inode_.connection.submit({.opcode = FUSE_WRITE,
                              .node = inode_.node,
                              .arguments = wire(in),
                              .payload = [page = write.page, size = in.size] { return page->bytes.substr(0, size); },
                              .background = true,
                              .end =
                                  [this, write](const Connection::Reply& reply) {
                                    if (error == 0) error = reply.error;
                                    inode_.stale |= KernelInode::kTimes;
                                    --sent_writes_;
                                    end_write_back(write);
                                  }});
  }
}

void AddressSpace::end_write_back(const WriteBack& write) {
  writing_.erase(writing_.find(write.page->index));
  changed_.notify_all();
  inode_.put(write.file);
}

Task<void> AddressSpace::start_write_backs(Thread& thread, ByteRange range) {
  for (const PageRef& page : pages_in(range)) {
    if (!page->dirty) continue;
    co_await lock(thread, page);
    if (page->dirty) co_await start_write_back(thread, page);
    unlock(*page);
  }
}

Task<void> AddressSpace::write_and_wait(Thread& thread, ByteRange range) {
  co_await start_write_backs(thread, range);
  for (const PageRef& page : pages_in(range))
    co_await wait_for_flag(thread, page->index);
}

Task<void> AddressSpace::stop_write_back(Thread& thread) {
  no_write_ = true;
  thread.where = "wait for all write-backs";
  while (sent_writes_ != 0)
    co_await changed_.wait();
}

void AddressSpace::resume_write_back() {
  no_write_ = false;
  send_write_backs();
}

Task<void> AddressSpace::sync_writes(Thread& thread) {
  co_await stop_write_back(thread);
  resume_write_back();
}

bool AddressSpace::has_write_back(ByteRange range) const {
  const auto first = writing_.lower_bound(range.begin / kPageBytes);
  if (first != writing_.end() && *first * kPageBytes < range.end) return true;
  // filemap_range_has_writeback() counts these too.
  return !inode_.rules.writes_back_copies &&
         std::ranges::any_of(pages_in(range), [](const PageRef& page) { return page->dirty || page->locked; });
}

Task<void> AddressSpace::invalidate(Thread& thread, ByteRange range) {
  for (std::vector<PageRef> batch; !(batch = pages_in(range)).empty() && range.begin < range.end;) {
    for (const PageRef& page : batch) {
      range.begin = page->offset() + kPageBytes;
      co_await lock(thread, page);
      if (page->attached) {
        co_await wait_for_flag(thread, page->index);
        page->mapped = page->writable = false;
        if (page->dirty) {
          // fuse_launder_folio()
          co_await start_write_back(thread, page);
          co_await wait_for_write_back(thread, page->index);
          co_await thread.step("drop the laundered page");
        }
        remove(*page, "invalidated");
      }
      unlock(*page);
    }
  }
}

/// truncate_inode_partial_folio()
Task<void> AddressSpace::zero_part(Thread& thread, std::uint64_t index, ByteRange range) {
  for (PageRef page = find(index); page; page = page->attached ? nullptr : find(index)) {
    co_await lock(thread, page);
    if (page->attached) {
      co_await wait_for_flag(thread, index);
      const std::uint64_t begin = std::max(range.begin, page->offset());
      const std::uint64_t length = std::min(range.end, page->offset() + kPageBytes) - begin;
      thread.note("zeroes {}+{} in the cache", begin, length);
      page->bytes.replace(begin % kPageBytes, length, length, '\0');
    }
    unlock(*page);
  }
}

Task<void> AddressSpace::truncate(Thread& thread, ByteRange range) {
  co_await thread.step("truncate the page cache");
  const bool ends_within = range.end != ByteRange::kNoEnd && range.end % kPageBytes != 0;
  const ByteRange whole{pages_for(range.begin) * kPageBytes,
                        ends_within ? range.end / kPageBytes * kPageBytes : range.end};
  const auto whole_pages = [&] { return whole.begin < whole.end ? pages_in(whole) : std::vector<PageRef>(); };
  // The first pass leaves out what it would have to wait for.
  for (const PageRef& page : whole_pages()) {
    page->mapped = page->writable = false;
    if (!page->locked && !writing_.contains(page->index)) remove(*page, "truncated");
  }
  if (range.begin != whole.begin) co_await zero_part(thread, range.begin / kPageBytes, range);
  if (ends_within && whole.begin <= whole.end) co_await zero_part(thread, range.end / kPageBytes, range);
  for (std::vector<PageRef> left; !(left = whole_pages()).empty();) {
    const PageRef& page = left.front();
    co_await lock(thread, page);
    if (page->attached) co_await wait_for_flag(thread, page->index);
    if (page->attached) remove(*page, "truncated");
    unlock(*page);
  }
}

Task<void> AddressSpace::touch_page(Thread& thread, std::uint64_t offset) {
  unlock(*co_await grab(thread, offset / kPageBytes));
}

bool AddressSpace::is_uptodate(std::uint64_t offset) const {
  const PageRef page = find(offset / kPageBytes);
  return page && page->uptodate;
}

bool AddressSpace::is_mapped(std::uint64_t offset) const {
  const PageRef page = find(offset / kPageBytes);
  return page && page->mapped;
}

Task<void> AddressSpace::advise_dont_need(Thread& thread, ByteRange range) {
  co_await start_write_backs(thread, range);
  co_await thread.step("drop the pages that are unused");
  std::vector<std::uint64_t> unmapped;
  for (const PageRef& page : pages_in(range))
    if (!page->mapped) unmapped.push_back(page->index);
  for (const std::uint64_t index : unmapped)
    reclaim(index);
}

void AddressSpace::reclaim(std::uint64_t index) {
  const auto found = pages_.find(index);
  if (found == pages_.end() || found->second.use_count() != 1 || found->second->dirty) return;
  const PageRef page = found->second;
  remove(*page, "reclaimed");
}

std::string AddressSpace::describe() const {
  std::string text = no_write_ ? ", write-back stopped" : "";
  for (const auto& [index, page] : pages_)
    text += fmt::format(", page {}{}{}{}{}", index, page->uptodate ? "" : " empty", page->locked ? " locked" : "",
                        page->dirty ? " dirty" : "", writing_.contains(index) ? " under write-back" : "");
  return text;
}

}  // namespace corral::sim
