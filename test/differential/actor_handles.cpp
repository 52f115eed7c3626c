// An actor's descriptors, their positions and their mappings.
#include <utility>

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "test/differential/actor.h"

namespace differential {
namespace {

std::string describe_flags(int flags) {
  const int access = flags & O_ACCMODE;
  std::string text = access == O_RDONLY ? "O_RDONLY" : access == O_WRONLY ? "O_WRONLY" : "O_RDWR";
  for (const auto& [flag, name] :
       {std::pair{O_APPEND, "|O_APPEND"}, std::pair{O_DIRECT, "|O_DIRECT"}, std::pair{O_DSYNC, "|O_DSYNC"},
        std::pair{O_TRUNC, "|O_TRUNC"}, std::pair{O_CREAT, "|O_CREAT"}}) {
    if ((flags & flag) != 0) text += name;
  }
  return text;
}

}  // namespace

void Actor::create(uint64_t size) {
  for (const char* name : {"", "below"}) {
    call([&] { return mkdir(round_.path(node_, name).c_str(), 0775); }, "mkdir({})", name);
  }
  Handle& handle = open_into(handles_[0], Access::write, O_CREAT);
  if (size > 0) write(Kind::pwrite, handle, {0, (size + handle.unit() - 1) / handle.unit() * handle.unit()}, 0);
}

Actor::Handle& Actor::handle_for(Access access) {
  const size_t first = random_.below(handles_.size());
  if (handles_[first].fd < 0) return open_into(handles_[first], access);
  for (size_t number = 0; number < handles_.size(); ++number) {
    Handle& handle = handles_[(first + number) % handles_.size()];
    const bool reads = handle.readable() || access == Access::any || access == Access::write;
    const bool writes = handle.writable() || access == Access::any || access == Access::read;
    if (handle.fd >= 0 && reads && writes) return handle;
  }
  // Without reopening, a descriptor that serves everything is the last one that the slot gets.
  return open_into(handles_[first], may(Kind::reopen) || role_ == Role::reader ? access : Access::both);
}

Actor::Handle& Actor::open_into(Handle& slot, Access access, int extra_flags, bool may_be_direct) {
  close(slot);
  int flags = O_RDWR;
  if (access == Access::any) flags = random_.pick({O_RDONLY, O_RDWR, O_RDWR, O_WRONLY});
  if (access == Access::read) flags = random_.pick({O_RDONLY, O_RDWR});
  if (access == Access::write) flags = random_.pick({O_WRONLY, O_RDWR, O_RDWR});
  if (role_ == Role::reader) flags = O_RDONLY;
  if (flags != O_RDONLY) {
    if (role_ != Role::striper && sometimes(Kind::append, 3)) flags |= O_APPEND;
    if (sometimes(Kind::dsync, 16)) flags |= O_DSYNC;
    if (random_.one_in(4)) flags |= O_CREAT;
  }
  if (sometimes(Kind::direct, 4) && may_be_direct) flags |= O_DIRECT;
  if (round_.pattern == Pattern::image && role_ == Role::striper && round_.options.kinds.has(Kind::direct))
    flags |= O_DIRECT;
  flags |= extra_flags;
  std::unique_lock names(board_.names, std::defer_lock);
  if (role_ == Role::owner && random_.one_in(2)) names.lock();
  const std::string path = names ? any_path() : path_;
  slot.fd = static_cast<int>(call([&] { return open(path.c_str(), flags, kFirstMode); }, "open({}, {})",
                                  path.substr(path.rfind('/') + 1), describe_flags(flags)));
  slot.flags = slot.opened_with = flags;
  return slot;
}

void Actor::close(Handle& handle) {
  if (handle.fd < 0) return;
  const auto close_descriptor = [&] {
    if (pinned_) return to_close_.push_back(handle.fd);
    call([&] { return ::close(handle.fd); }, "close({})", handle.fd);
  };
  const bool descriptor_first = random_.one_in(2);
  if (descriptor_first) close_descriptor();
  unmap(handle);
  if (!descriptor_first) close_descriptor();
  handle = {};
}

void Actor::unmap(Handle& handle) {
  for (uint8_t* mapped : {std::exchange(handle.shared, nullptr), std::exchange(handle.copy_on_write, nullptr)}) {
    if (mapped != nullptr) call([&] { return munmap(mapped, round_.capacity); }, "munmap({})", handle.fd);
  }
}

void Actor::unmap_all() {
  for (Handle& handle : handles_) {
    unmap(handle);
  }
}

void Actor::reopen() {
  Handle& slot = handles_[random_.below(handles_.size())];
  if (random_.one_in(2)) {
    open_into(slot, Access::any);
  } else {
    close(slot);
  }
}

void Actor::close_writable() {
  for (Handle& handle : handles_) {
    if (handle.writable()) close(handle);
  }
}

int Actor::pin() {
  const int fd = handle_for(Access::write).fd;
  pinned_ = true;
  return fd;
}

void Actor::unpin() {
  pinned_ = false;
  for (const int fd : to_close_) {
    call([&] { return ::close(fd); }, "close({})", fd);
  }
  to_close_.clear();
}

void Actor::toggle_flag() {
  const auto kind = choose({Kind::append, Kind::direct});
  if (!kind || (kind == Kind::append && role_ == Role::striper)) return;
  Handle& handle = handle_for(Access::any);
  handle.flags ^= kind == Kind::append ? O_APPEND : O_DIRECT;
  call([&] { return fcntl(handle.fd, F_SETFL, handle.flags); }, "fcntl({}, F_SETFL, {})", handle.fd,
       describe_flags(handle.flags & (O_ACCMODE | O_APPEND | O_DIRECT)));
}

uint8_t* Actor::map(Handle& handle, bool shared) {
  uint8_t*& mapped = shared ? handle.shared : handle.copy_on_write;
  if (mapped != nullptr) return mapped;
  const int protection = PROT_READ | (handle.writable() || !shared ? PROT_WRITE : 0);
  void* memory = nullptr;
  const auto make = [&] {
    memory = mmap(nullptr, round_.capacity, protection, shared ? MAP_SHARED : MAP_PRIVATE, handle.fd, 0);
    return memory == MAP_FAILED ? -1 : 0;
  };
  const int64_t result = attempt(make, "mmap({}, {})", handle.fd, shared ? "MAP_SHARED" : "MAP_PRIVATE");
  const bool excused =
      shared && !round_.options.direct_handles_map && (handle.opened_with & (O_APPEND | O_DIRECT)) != 0;
  if (result == -ENODEV && excused) return nullptr;
  if (result < 0) {
    fail("mmap of a descriptor opened with {} failed with {}", describe_flags(handle.opened_with),
         describe_result(result));
  }
  return mapped = static_cast<uint8_t*>(memory);
}

void Actor::seek(Handle& handle, uint64_t offset) {
  // These never reach the filesystem, and a trace is clearer without them.
  const bool relative = role_ != Role::racer && random_.one_in(2);
  const auto distance = static_cast<off_t>(offset - (relative ? handle.position : 0));
  const off_t position = lseek(handle.fd, distance, relative ? SEEK_CUR : SEEK_SET);
  if (position != static_cast<off_t>(offset)) fail("lseek({}) to {} returned {}", handle.fd, offset, position);
  handle.position = offset;
}

void Actor::check_position(Handle& handle, uint64_t expected) {
  const off_t position = lseek(handle.fd, 0, SEEK_CUR);
  if (position != static_cast<off_t>(expected)) {
    fail("the position of descriptor {} is {}; expected {}", handle.fd, position, expected);
  }
  handle.position = expected;
}

}  // namespace differential
