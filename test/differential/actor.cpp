#include "test/differential/actor.h"

#include <fcntl.h>
#include <sys/uio.h>
#include <unistd.h>

namespace differential {
namespace {

/// A little more than the largest FUSE request.
constexpr uint64_t kLongestTransfer = 1300 << 10;

bool is_asynchronous(Kind way) {
  return way == Kind::aio || way == Kind::uring;
}

bool is_spliced(Kind way) {
  return way == Kind::sendfile || way == Kind::splice || way == Kind::copy;
}

}  // namespace

Actor::Actor(const Round& round, size_t node, uint64_t seed, LogJudge& log)
    : round_(round),
      board_(*round.board),
      node_(node),
      random_(seed),
      log_(log),
      judge_(&log),
      path_(round.path(node, kFileName)),
      handles_(random_.between(1, 3)),
      buffer_(*new Buffer(round.capacity + 2 * kPage)),
      transfers_(round.path(node, fmt::format("scratch-{:x}", seed))) {}

void Actor::become(Role role, Judge* judge) {
  role_ = role;
  judge_ = judge != nullptr ? judge : &log_;
  Trace::on_node(node_);
}

std::optional<Kind> Actor::choose(std::initializer_list<Kind> kinds) {
  std::vector<Kind> allowed;
  std::ranges::copy_if(kinds, std::back_inserter(allowed), [&](Kind kind) { return may(kind); });
  if (allowed.empty()) return std::nullopt;
  return allowed[random_.below(allowed.size())];
}

uint64_t Actor::choose_offset() {
  const uint64_t size = std::min(log_.contents().size, round_.limit - 1);
  const uint64_t near = random_.magnitude(2 * kPage), anywhere = random_.below(round_.limit);
  const uint64_t offset = random_.pick<uint64_t>({0, size, size, size - std::min(size, near), size + near, anywhere,
                                                  anywhere % (size + 1), anywhere % (size + 1) / kPage * kPage});
  return std::min(offset, round_.limit - 1);
}

Actor::Range Actor::choose_range(uint64_t unit) {
  const uint64_t offset = choose_offset() / unit * unit;
  const uint64_t most = std::min(round_.limit - offset, kLongestTransfer);
  const uint64_t length =
      random_.pick<uint64_t>({random_.magnitude(most), random_.magnitude(most), random_.between(1, most), kPage});
  return {offset, (std::min(length, most) + unit - 1) / unit * unit};
}

Actor::Range Actor::choose_range_to_write(uint64_t unit) {
  if (role_ != Role::striper) return choose_range(unit);
  const uint64_t row = random_.below(round_.limit / (round_.stripe * round_.writers));
  if (round_.pattern == Pattern::image) return {(row * round_.writers + stripes_) * round_.stripe, round_.stripe};
  const uint64_t skipped = random_.one_in(2) ? 0 : random_.below(round_.stripe);
  return {(row * round_.writers + stripes_) * round_.stripe + skipped, random_.between(1, round_.stripe - skipped)};
}

void Actor::step() {
  const uint64_t lot = random_.below(100);
  const bool owner = role_ == Role::owner;
  if (lot < 40 && (owner || role_ == Role::striper)) return change();
  if (lot < 80) return observe();
  if (lot < 88) {
    if (may(Kind::reopen)) reopen();
    return;
  }
  const auto kind = choose({Kind::chmod, Kind::utimens, Kind::link, Kind::rename, Kind::fsync, Kind::fadvise,
                            Kind::setfl, Kind::seek_hole, Kind::private_map, Kind::pause});
  if (kind == Kind::chmod) chmod(true);
  if (kind == Kind::link || kind == Kind::rename) change_names(*kind);
  if (kind == Kind::fsync || kind == Kind::fadvise) flush(*kind);
  if (kind == Kind::setfl) toggle_flag();
  if (kind == Kind::utimens && owner) set_times();
  if (kind == Kind::seek_hole && owner) seek_hole();
  if (kind == Kind::private_map && owner) store_privately();
  if (kind == Kind::pause && random_.one_in(4)) {
    const auto delay = random_.delay(round_.options);
    std::this_thread::sleep_for(delay);
  }
}

void Actor::change() {
  const bool owner = role_ == Role::owner;
  const uint64_t lot = random_.below(10);
  if (lot < 2 && role_ != Role::striper) {
    if (const auto way = choose({Kind::ftruncate, Kind::ftruncate, Kind::truncate, Kind::open_trunc})) {
      return resize(*way, way == Kind::open_trunc ? 0 : choose_offset());
    }
  }
  if (lot == 2 && owner) {
    if (const auto way = choose({Kind::allocate, Kind::punch, Kind::zero_range})) return allocate(*way);
  }
  if (lot < 5 && role_ != Role::racer && may(Kind::store)) return store();
  // Spliced data arrives in several writes, which need not be atomic together.
  const auto way = role_ == Role::racer
                       ? choose({Kind::write, Kind::pwrite, Kind::writev, Kind::aio, Kind::uring})
                       : choose({Kind::write, Kind::write, Kind::pwrite, Kind::pwrite, Kind::writev, Kind::writev,
                                 Kind::aio, Kind::uring, Kind::sendfile, Kind::splice, Kind::copy});
  write(way.value_or(Kind::pwrite));
}

void Actor::observe() {
  // A mapping and the cached size of a file that is being resized are not guaranteed in a race.
  const auto kind = role_ == Role::racer
                        ? choose({Kind::read, Kind::pread, Kind::pread, Kind::readv, Kind::aio, Kind::uring,
                                  Kind::sendfile, Kind::splice, Kind::copy, Kind::seek_end, Kind::fstat, Kind::stat})
                        : choose({Kind::read, Kind::pread, Kind::pread, Kind::readv, Kind::aio, Kind::uring,
                                  Kind::sendfile, Kind::splice, Kind::copy, Kind::load, Kind::load, Kind::private_map,
                                  Kind::seek_end, Kind::fstat, Kind::stat, Kind::fionread});
  if (kind == Kind::fstat || kind == Kind::stat) return stat(*kind, role_ != Role::racer && random_.one_in(2));
  repeat(kind.value_or(Kind::pread));
}

void Actor::repeat(Kind kind) {
  switch (kind) {
    case Kind::load:
    case Kind::private_map:
      return load(kind == Kind::load);
    case Kind::seek_end:
      return seek_end(handle_for(Access::any));
    case Kind::fstat:
    case Kind::stat:
      return stat(kind, false);
    case Kind::fionread:
      return count_unread();
    case Kind::chmod:
      return chmod(false);
    default:
      return read(kind);
  }
}

Transfer Actor::prepare(Kind way, const Handle& handle, Range range, std::optional<uint64_t> stamp) {
  const uint64_t misalignment = handle.direct() || random_.one_in(2) ? 0 : random_.below(kPage);
  Transfer transfer{way, handle.fd, range.offset, buffer_.at(misalignment, range.length)};
  transfer.unit = handle.unit();
  transfer.parts = role_ == Role::racer && is_asynchronous(way) ? 1 : random_.between(1, 4);
  if (stamp) {
    generate(*stamp, 0, transfer.bytes);
    transfer.note = fmt::format(" #{}", *stamp);
  } else {
    std::ranges::fill(transfer.bytes, 0xee);
  }
  if (handle.direct()) transfer.note += " direct";
  // fuse_perform_write() sends what it has copied before a fault in a request of its own.
  const bool would_split = stamp && role_ == Role::racer && !handle.direct() && (handle.opened_with & O_APPEND) == 0;
  if (sometimes(Kind::slow_fault, stamp ? 12 : 40) && !is_spliced(way) && (!would_split || may(Kind::split_write))) {
    const uint64_t byte = random_.below(range.length);
    buffer_.evict(&transfer.bytes[byte], random_.delay(round_.options));
    transfer.note += fmt::format(" slow at byte {}", byte);
  }
  return transfer;
}

void Actor::read(Kind way) {
  Handle& handle = handle_for(Access::read);
  // copy_file_range(2) cuts its length at EOF, and ext4 then refuses the direct read as unaligned.
  if (way == Kind::copy && handle.direct()) way = Kind::pread;
  Range range = choose_range(handle.unit());
  if (way == Kind::read) {
    if (random_.one_in(2) && handle.position % handle.unit() == 0 && handle.position < round_.limit) {
      range.offset = handle.position;
    } else {
      seek(handle, range.offset);
    }
  }
  read(way, handle, range);
}

void Actor::read(Kind way, Handle& handle, Range range) {
  const Transfer transfer = prepare(way, handle, range, std::nullopt);
  // ext4 holds the inode's lock only while it submits an asynchronous read.
  const bool atomic =
      role_ == Role::racer && handle.direct() && !is_spliced(way) && !(is_asynchronous(way) && round_.options.local);
  const bool is_direct_handle =
      (handle.opened_with & O_DIRECT) != 0 && (!handle.writable() || round_.options.direct_handles_map);
  const bool may_continue_cached = !is_asynchronous(way) && !is_direct_handle;
  judge_->begin_observation();
  const uint64_t count = transfers_.read(transfer);
  buffer_.restore();
  judge_->end_observation({atomic ? Observation::Type::atomic_read : Observation::Type::read, range.offset,
                           range.length, transfer.bytes.first(count), may_continue_cached});
  if (way == Kind::read) check_position(handle, range.offset + count);
}

void Actor::read_whole_file() {
  read(Kind::pread, handle_for(Access::read), {0, round_.capacity});
}

void Actor::open_to_poll() {
  open_into(handles_[0], Access::read, 0, false);
}

void Actor::poll() {
  read(Kind::pread, handles_[0], {0, round_.capacity});
}

void Actor::visit() {
  open_into(handles_[0], Access::both, 0, false);
  if (sometimes(Kind::load, 4)) {
    load(random_.one_in(2));
  } else {
    poll();
  }
  for (Handle& handle : handles_) {
    close(handle);
  }
}

void Actor::write(Kind way) {
  Handle& handle = handle_for(Access::write);
  if (is_spliced(way) && (handle.appends() || handle.direct())) way = Kind::pwrite;
  int flags = 0;
  if (role_ == Role::owner && (way == Kind::writev || is_asynchronous(way))) {
    if (handle.appends() && sometimes(Kind::rwf_noappend, 4)) flags = kNoAppend;
    if (!handle.appends() && sometimes(Kind::rwf_append, 4)) flags = RWF_APPEND;
  }
  Range range = choose_range_to_write(handle.unit());
  if ((handle.appends() && flags == 0) || flags == RWF_APPEND) {
    const uint64_t size = log_.contents().size;
    // An append cannot be aligned for direct I/O unless the size is known and aligned.
    if (handle.direct() && (role_ == Role::racer || size % kSector != 0)) return;
    // O_APPEND from F_SETFL leaves a cached handle cached, and this append may start anywhere within a page.
    if (role_ == Role::racer && (handle.opened_with & O_APPEND) == 0 && !may(Kind::split_write)) return;
    if (role_ == Role::owner && size + range.length > round_.capacity) return;
  }
  // ext4 lets direct overwrites run side by side and beside direct reads (ext4_dio_write_checks).
  if (handle.direct() && role_ != Role::owner && round_.options.local) return;
  if (handle.direct() && round_.pattern == Pattern::one_page) return;
  write(way, handle, range, flags);
}

void Actor::write(Kind way, Handle& handle, Range range, int flags) {
  const bool append = (handle.appends() && flags == 0) || flags == RWF_APPEND;
  const bool at_position = way == Kind::write || way == Kind::sendfile || (way == Kind::writev && random_.one_in(2));
  if (at_position) {
    const bool fits = handle.position % handle.unit() == 0 && handle.position + range.length <= round_.limit;
    if (role_ != Role::striper && fits && !random_.one_in(3)) {
      range.offset = handle.position;
    } else if (!append) {
      seek(handle, range.offset);
    }
  }
  // fuse_perform_write() may send the first page of an unaligned buffered write in a request of its own.
  if (role_ == Role::racer && !append && !handle.direct() && range.offset % kPage != 0 && !may(Kind::split_write)) {
    range.length = std::min(range.length, kPage - range.offset % kPage);
  }
  const uint64_t stamp = ++board_.stamps;
  const uint64_t end = (append ? log_.contents().size : range.offset) + range.length;
  Transfer transfer = prepare(way, handle, range, stamp);
  transfer.flags = flags;
  transfer.at_position = at_position;
  if (append) transfer.note += flags == 0 ? " O_APPEND" : " RWF_APPEND";
  if (flags == kNoAppend) transfer.note += " RWF_NOAPPEND";
  if (is_asynchronous(way)) {
    if (append) transfer.parts = 1;
    if (role_ == Role::owner && sometimes(Kind::seek_end, 2)) transfer.meanwhile = [&] { seek_end(handle); };
  }
  // ext4 raises i_size after a direct write before it drops the cached page at the old EOF (iomap_dio_complete).
  const bool unordered = (is_asynchronous(way) && transfer.parts > 1) || (handle.direct() && round_.options.local);
  begin_change({Change::Fill::data, Change::Size::grow, append, unordered, end - range.length, range.length, stamp});
  const uint64_t count = transfers_.write(transfer);
  if (count != range.length) fail("{} of {} bytes were written", count, range.length);
  judge_->end_change();
  buffer_.restore();
  if (append && role_ == Role::racer) {
    seek(handle, 0);
  } else {
    check_position(handle, at_position ? end : handle.position);
  }
}

void Actor::begin_change(const Change& change) {
  if (role_ == Role::owner) {
    board_.written_since_utimens = true;
    // POSIX does not ask a new mtime of every truncate and fallocate.
    if (change.fill != Change::Fill::data || board_.ever_stored) board_.mtime = 0;
  }
  judge_->begin_change(change);
}

void Actor::load(bool shared) {
  Handle& handle = handle_for(Access::read);
  uint8_t* mapped = map(handle, shared);
  if (mapped == nullptr) return;
  const Range range = choose_range(1);
  const std::span<uint8_t> bytes = buffer_.at(0, range.length);
  judge_->begin_observation();
  const uint64_t count = call([&] { return copy_mapped(mapped + range.offset, bytes, false); }, "load({} {}, {}, {})",
                              shared ? "shared" : "private", handle.fd, range.length, range.offset);
  judge_->end_observation({Observation::Type::load, range.offset, range.length, bytes.first(count)});
}

void Actor::store() {
  const uint64_t size = log_.contents().size;
  if (size == 0) return;
  Handle& handle = handle_for(Access::both);
  uint8_t* mapped = map(handle, true);
  if (mapped == nullptr) return;
  Range range = choose_range_to_write(1);
  if (range.offset >= size) range.offset = size - std::min(size, range.length);
  range.length = std::min(range.length, size - range.offset);
  const uint64_t stamp = ++board_.stamps;
  const std::span<uint8_t> bytes = buffer_.at(0, range.length);
  generate(stamp, 0, bytes);
  if (role_ == Role::owner) board_.ever_stored = true;
  begin_change({Change::Fill::data, Change::Size::keep, false, false, range.offset, range.length, stamp});
  const uint64_t count = call([&] { return copy_mapped(mapped + range.offset, bytes, true); }, "store({}, {}, {}) #{}",
                              handle.fd, range.length, range.offset, stamp);
  if (count != range.length) fail("SIGBUS at offset {} of a file of {} bytes", range.offset + count, size);
  if (random_.one_in(8) || !may(Kind::unsynced_store)) {
    call([&] { return msync(mapped, round_.capacity, MS_SYNC); }, "msync({})", handle.fd);
  }
  judge_->end_change();
}

void Actor::store_privately() {
  const uint64_t size = log_.contents().size;
  if (size == 0) return;
  Handle& handle = handle_for(Access::read);
  uint8_t* mapped = map(handle, false);
  const uint64_t offset = random_.below(size), page = offset / kPage * kPage;
  uint8_t changed = ~log_.contents().bytes[offset];
  const std::span<uint8_t> bytes = buffer_.at(0, kPage);
  const auto store_and_load = [&] {
    return copy_mapped(mapped + offset, {&changed, 1}, true) == 1 ? copy_mapped(mapped + page, bytes, false) : 0;
  };
  judge_->begin_observation();
  const uint64_t count = call(store_and_load, "store(private {}, 1, {}) and load its page", handle.fd, offset);
  if (count > 0 && bytes[offset - page] != changed) fail("a private store at offset {} is lost", offset);
  bytes[offset - page] = ~changed;
  judge_->end_observation({Observation::Type::load, page, kPage, bytes.first(count)});
  call([&] { return madvise(mapped + page, kPage, MADV_DONTNEED); }, "madvise(private {}, DONTNEED)", handle.fd);
}

void Actor::truncate_to(uint64_t size) {
  resize(Kind::ftruncate, size);
}

void Actor::resize(Kind way, uint64_t size) {
  Handle& handle = way == Kind::ftruncate ? handle_for(Access::write) : handles_[random_.below(handles_.size())];
  if (way == Kind::open_trunc) close(handle);
  const auto length = static_cast<off_t>(size);
  begin_change(Change::resize(size));
  if (way == Kind::ftruncate) {
    call([&] { return ftruncate(handle.fd, length); }, "ftruncate({}, {})", handle.fd, size);
  } else if (way == Kind::truncate) {
    call([&] { return ::truncate(path_.c_str(), length); }, "truncate({})", size);
  } else {
    open_into(handle, Access::write, O_TRUNC);
  }
  judge_->end_change();
}

void Actor::allocate(Kind way) {
  const Handle& handle = handle_for(Access::write);
  const Range range = choose_range(random_.pick<uint64_t>({1, kPage}));
  const bool keep_size = way == Kind::punch || random_.one_in(2);
  const int mode = (keep_size ? FALLOC_FL_KEEP_SIZE : 0) | (way == Kind::punch ? FALLOC_FL_PUNCH_HOLE : 0) |
                   (way == Kind::zero_range ? FALLOC_FL_ZERO_RANGE : 0);
  begin_change({way == Kind::allocate ? Change::Fill::nothing : Change::Fill::zeros,
                keep_size ? Change::Size::keep : Change::Size::grow, false, false, range.offset, range.length, 0});
  call([&] { return fallocate(handle.fd, mode, static_cast<off_t>(range.offset), static_cast<off_t>(range.length)); },
       "fallocate({}, {}{}, {}, {})", handle.fd, name_of(way), keep_size ? " keep-size" : "", range.length,
       range.offset);
  judge_->end_change();
}

void Actor::flush(Kind way) {
  const int fd = handle_for(Access::any).fd;
  if (way == Kind::fadvise) {
    call([&] { return (errno = posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED)) == 0 ? 0 : -1; }, "fadvise({}, DONTNEED)",
         fd);
  } else if (random_.one_in(2)) {
    call([&] { return fsync(fd); }, "fsync({})", fd);
  } else {
    call([&] { return fdatasync(fd); }, "fdatasync({})", fd);
  }
}

}  // namespace differential
