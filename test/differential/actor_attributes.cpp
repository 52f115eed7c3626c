// An actor's calls about the size, the attributes and the names of the file.
#include <fcntl.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "test/differential/actor.h"

namespace differential {

void Actor::seek_end(Handle& handle) {
  const auto distance = static_cast<off_t>(random_.one_in(4) ? random_.below(100) : 0);
  judge_->begin_observation();
  handle.position =
      call([&] { return lseek(handle.fd, distance, SEEK_END); }, "lseek({}, {}, SEEK_END)", handle.fd, distance);
  judge_->end_observation({Observation::Type::size, handle.position - distance});
}

void Actor::await_lowering() {
  const auto open = std::ranges::find_if(handles_, [](const Handle& handle) { return handle.fd >= 0; });
  if (open == handles_.end()) return;
  const uint64_t size = log_.contents().size;
  const auto wait = [&] {
    for (struct statx found{};; usleep(100)) {
      const int result = statx(open->fd, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_SIZE, &found);
      if (result != 0 || found.stx_size <= size) return result;
    }
  };
  call(wait, "waiting for i_size of {} to fall to {}", open->fd, size);
}

void Actor::seek_hole() {
  Handle& handle = handle_for(Access::any);
  const uint64_t offset = choose_offset();
  const bool hole = random_.one_in(2);
  const int64_t result =
      attempt([&] { return lseek(handle.fd, static_cast<off_t>(offset), hole ? SEEK_HOLE : SEEK_DATA); },
              "lseek({}, {}, {})", handle.fd, offset, hole ? "SEEK_HOLE" : "SEEK_DATA");
  // A filesystem may call zeros data, but must never call data a hole.
  const Contents& file = log_.contents();
  const auto zeros_until = [&](uint64_t end) {
    return std::ranges::all_of(Bytes(file.bytes).subspan(offset, end - offset), [](uint8_t byte) { return byte == 0; });
  };
  const auto found = static_cast<uint64_t>(result);
  bool right = false;
  if (result == -ENXIO) {
    right = offset >= file.size || (!hole && zeros_until(file.size));
  } else if (result >= 0 && offset < file.size && offset <= found && found <= file.size) {
    right = hole ? found == file.size || file.bytes[found] == 0 : found < file.size && zeros_until(found);
    handle.position = found;
  }
  if (!right) fail("the result does not fit the data of the file, which has {} bytes", file.size);
}

void Actor::count_unread() {
  Handle& handle = handle_for(Access::any);
  seek(handle, 0);
  int count = 0;
  judge_->begin_observation();
  attempt([&] { return ioctl(handle.fd, FIONREAD, &count) == 0 ? count : count = -1; }, "ioctl({}, FIONREAD)",
          handle.fd);
  judge_->end_observation(
      {role_ == Role::owner ? Observation::Type::size : Observation::Type::cached_size, static_cast<uint64_t>(count)});
}

void Actor::stat(Kind way, bool with_names) {
  const int fd = way == Kind::fstat ? handle_for(Access::any).fd : -1;
  std::unique_lock names(board_.names, std::defer_lock);
  if (with_names) names.lock();
  const std::string path = with_names ? any_path() : path_;
  struct stat found = {};
  judge_->begin_observation();
  if (way == Kind::fstat) {
    call([&] { return fstat(fd, &found) == 0 ? found.st_size : -1; }, "fstat({})", fd);
  } else {
    call([&] { return ::stat(path.c_str(), &found) == 0 ? found.st_size : -1; }, "stat({})",
         path.substr(path.rfind('/') + 1));
  }
  judge_->end_observation({Observation::Type::size, static_cast<uint64_t>(found.st_size)});
  if (role_ == Role::owner && board_.mtime != 0 && (found.st_mtime == board_.mtime) == board_.written_since_utimens) {
    fail("the mtime is {}; utimens set {}, and {} write followed", found.st_mtime, board_.mtime,
         board_.written_since_utimens ? "a" : "no");
  }
  if (!with_names) return;
  if (round_.mode_is_known && found.st_mode != (S_IFREG | board_.mode)) {
    fail("the mode is {:o}; expected {:o}", found.st_mode, S_IFREG | board_.mode);
  }
  if (found.st_nlink != 1 + board_.alias % 2) fail("nlink is {}; expected {}", found.st_nlink, 1 + board_.alias % 2);
  if (board_.former_alias == 0) return;
  const std::string gone = alias_path(board_.former_alias);
  if (attempt([&] { return ::stat(gone.c_str(), &found); }, "stat(alias-{})", board_.former_alias % 6) != -ENOENT) {
    fail("a name that was removed must give ENOENT");
  }
}

void Actor::chmod(bool with_names) {
  const int fd = handle_for(Access::any).fd;
  const auto mode = static_cast<unsigned>(0660 | random_.below(0100));
  std::unique_lock names(board_.names, std::defer_lock);
  if (with_names) names.lock();
  call([&] { return fchmod(fd, mode); }, "fchmod({}, {:o})", fd, mode);
  if (with_names) board_.mode = mode;
}

void Actor::set_times() {
  const int fd = handle_for(Access::any).fd;
  const auto seconds = static_cast<time_t>(random_.between(1, 1'000'000'000));
  const timespec times[] = {{seconds, 0}, {seconds, 0}};
  call([&] { return futimens(fd, times); }, "futimens({}, {})", fd, seconds);
  board_.mtime = board_.ever_stored ? 0 : seconds;
  board_.written_since_utimens = false;
}

std::string Actor::alias_path(uint64_t number) const {
  // Names recur, so that both positive and negative dentries go stale.
  return round_.path(node_, fmt::format("{}alias-{}", number % 6 == 1 ? "below/" : "", number % 6));
}

std::string Actor::any_path() {
  return board_.alias % 2 == 1 && random_.one_in(2) ? alias_path(board_.alias) : path_;
}

void Actor::change_names(Kind way) {
  const std::lock_guard names(board_.names);
  const uint64_t alias = board_.alias;
  if (alias % 2 == 0) {
    call([&] { return link(path_.c_str(), alias_path(alias + 1).c_str()); }, "link(alias-{})", (alias + 1) % 6);
    board_.alias += 1;
    return;
  }
  if (way == Kind::rename) {
    call([&] { return rename(alias_path(alias).c_str(), alias_path(alias + 2).c_str()); }, "rename(alias-{}, alias-{})",
         alias % 6, (alias + 2) % 6);
  } else {
    call([&] { return unlink(alias_path(alias).c_str()); }, "unlink(alias-{})", alias % 6);
  }
  board_.former_alias = alias;
  board_.alias += way == Kind::rename ? 2 : 1;
}

}  // namespace differential
