// slow_disk IMAGE FILE MILLISECONDS IOPS: mounts IMAGE on the regular file FILE, as a disk with that latency and rate.
// A loop device with direct I/O on FILE keeps its queue depth. The disk has no volatile cache. It runs until FILE is
// unmounted.
#define FUSE_USE_VERSION 31

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <deque>
#include <vector>

#include <fcntl.h>
#include <fuse_lowlevel.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

namespace {

using Clock = std::chrono::steady_clock;

struct Command {
  fuse_req_t request;
  bool reads;
  std::size_t bytes;
  off_t offset;
  Clock::time_point due{};
};

struct Disk {
  int image = -1;
  std::chrono::nanoseconds latency{};
  std::chrono::nanoseconds spacing{};
  Clock::time_point free_at;
  std::deque<Command> queue;
  std::vector<char> buffer;

  void add(Command command) {
    free_at = std::max(free_at + spacing, Clock::now());
    command.due = free_at + latency;
    queue.push_back(command);
  }

  int complete(const Command& command) {
    if (!command.reads) return fuse_reply_write(command.request, command.bytes);
    buffer.resize(std::max(buffer.size(), command.bytes));
    const ssize_t length = pread(image, buffer.data(), command.bytes, command.offset);
    if (length < 0) return fuse_reply_err(command.request, errno);
    return fuse_reply_buf(command.request, buffer.data(), static_cast<std::size_t>(length));
  }
} disk;

fuse_lowlevel_ops operations() {
  fuse_lowlevel_ops served{};
  served.init = [](void*, fuse_conn_info* connection) {
    connection->max_background = connection->congestion_threshold = 1024;
  };
  served.getattr = [](fuse_req_t request, fuse_ino_t, fuse_file_info*) {
    struct stat status{};
    fstat(disk.image, &status);
    fuse_reply_attr(request, &status, 86400);
  };
  served.read = [](fuse_req_t request, fuse_ino_t, std::size_t bytes, off_t offset, fuse_file_info*) {
    disk.add({request, true, bytes, offset});
  };
  served.write = [](fuse_req_t request, fuse_ino_t, const char* data, std::size_t bytes, off_t offset,
                    fuse_file_info*) {
    if (pwrite(disk.image, data, bytes, offset) == static_cast<ssize_t>(bytes))
      disk.add({request, false, bytes, offset});
    else
      fuse_reply_err(request, EIO);
  };
  return served;
}

void serve(fuse_session* session) {
  fuse_buf request{};
  while (fuse_session_exited(session) == 0) {
    const Clock::time_point now = Clock::now();
    for (; !disk.queue.empty() && disk.queue.front().due <= now; disk.queue.pop_front())
      disk.complete(disk.queue.front());
    const auto wait = disk.queue.empty() ? std::chrono::seconds(1) : disk.queue.front().due - now;
    const timespec timeout{wait / std::chrono::seconds(1), (wait % std::chrono::seconds(1)).count()};
    pollfd channel{fuse_session_fd(session), POLLIN, 0};
    if (ppoll(&channel, 1, &timeout, nullptr) > 0 && fuse_session_receive_buf(session, &request) > 0)
      fuse_session_process_buf(session, &request);
  }
}

}  // namespace

int main(int count, char** words) {
  if (count != 5 || std::atof(words[4]) <= 0) {
    std::fputs("usage: slow_disk IMAGE FILE MILLISECONDS IOPS\n", stderr);
    return 2;
  }
  disk.image = open(words[1], O_RDWR | O_CLOEXEC);
  if (disk.image < 0) {
    std::perror(words[1]);
    return 1;
  }
  disk.latency = std::chrono::nanoseconds(static_cast<long>(std::atof(words[3]) * 1e6));
  disk.spacing = std::chrono::nanoseconds(static_cast<long>(1e9 / std::atof(words[4])));
  prctl(PR_SET_TIMERSLACK, 1);
  fuse_args arguments = FUSE_ARGS_INIT(1, words);
  const fuse_lowlevel_ops served = operations();
  fuse_session* session = fuse_session_new(&arguments, &served, sizeof(served), nullptr);
  if (session == nullptr || fuse_session_mount(session, words[2]) != 0 || fuse_daemonize(0) != 0) return 1;
  serve(session);
}
