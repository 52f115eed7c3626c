#include "fs/fuse/kernel/trial_server.h"

#include <algorithm>
#include <charconv>
#include <climits>
#include <cstring>
#include <span>
#include <string>
#include <vector>

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/file_descriptor.h"
#include "fs/fuse/kernel/caller_syscall.h"
#include "fs/fuse/kernel/handshake.h"

namespace corral {

namespace {
/// The state in this /proc/PID/stat, or 0.
char state_of(int stat) {
  std::array<char, 128> text{};
  const ssize_t length = pread(stat, text.data(), text.size(), 0);
  const std::string_view line(text.data(), static_cast<std::size_t>(std::max<ssize_t>(length, 0)));
  const std::size_t name_end = line.rfind(") ");
  return name_end != std::string_view::npos && name_end + 2 < line.size() ? line[name_end + 2] : '\0';
}

/// Whether the process sleeps uninterruptibly, as it does for a lock or for write-back.
bool is_blocked(int stat) {
  return state_of(stat) == 'D';
}

class TrialServer {
 public:
  TrialServer(int device, int caller_stat, TrialBoard& board)
      : device_(device), caller_stat_(caller_stat), board_(board) {}

  void run() {
    // The kernel refuses a buffer that could not hold the largest WRITE (fuse_dev_do_read()).
    std::vector<std::byte> buffer(kMaxFuseTransferBytes + FUSE_MIN_READ_BUFFER);
    for (;;) {
      const ssize_t length = read(device_, buffer.data(), buffer.size());
      if (length < 0 && (errno == EINTR || errno == ENOENT)) continue;
      if (length < static_cast<ssize_t>(sizeof(header_))) return;
      std::memcpy(&header_, buffer.data(), sizeof(header_));
      arguments_ = std::span(buffer).first(static_cast<std::size_t>(length)).subspan(sizeof(header_));
      if (header_.opcode < board_.requests.size()) ++board_.requests[header_.opcode];
      serve();
    }
  }

 private:
  static constexpr std::uint64_t kFile = 2;
  static constexpr std::uint64_t kDirectory = 3;
  static constexpr std::uint64_t kHour = 3600;

  template <class T>
  T argument() const {
    T value{};
    std::memcpy(&value, arguments_.data(), std::min(sizeof(value), arguments_.size()));
    return value;
  }

  void send(std::uint64_t unique, int error, iovec first = {}, iovec second = {}) const {
    fuse_out_header out{.len = static_cast<std::uint32_t>(sizeof(out) + first.iov_len + second.iov_len),
                        .error = error,
                        .unique = unique};
    const std::array<iovec, 3> parts{{{&out, sizeof(out)}, first, second}};
    // The caller judges by what the kernel does afterwards.
    std::ignore = writev(device_, parts.data(), parts.size());
  }
  void refuse(int error) const { send(header_.unique, -error); }
  template <class T>
  void reply(T value) const {
    send(header_.unique, 0, {&value, sizeof(value)});
  }

  fuse_attr attributes(std::uint64_t node) const {
    fuse_attr found{};
    found.ino = node;
    found.mode = (node == kFile ? S_IFREG : S_IFDIR) | 0700;
    found.size = node == kFile ? board_.size.load() : 0;
    found.nlink = 1;
    found.uid = geteuid();
    found.gid = getegid();
    return found;
  }

  void serve() {
    switch (header_.opcode) {
      case FUSE_INIT:
        return initialize();
      case FUSE_LOOKUP:
        return look_up();
      case FUSE_GETATTR:
      case FUSE_SETATTR:
        return tell_attributes();
      case FUSE_OPEN: {
        fuse_open_out out{};
        out.open_flags = FOPEN_KEEP_CACHE | ((argument<fuse_open_in>().flags & O_DIRECT) != 0 ? FOPEN_DIRECT_IO : 0);
        return reply(out);
      }
      case FUSE_READ:
        return read_file();
      case FUSE_WRITE:
        return write_file();
      case FUSE_COPY_FILE_RANGE:
        return reply(
            fuse_write_out{.size = static_cast<std::uint32_t>(argument<fuse_copy_file_range_in>().len), .padding = 0});
      case FUSE_MKDIR:
        board_.notifier_has_waited = notify_entry_and_see_it_wait(std::string(NAME_MAX + 1, '-'));
        return refuse(TrialBoard::kRefusal);
      case FUSE_GETXATTR:
        if (header_.nodeid == kDirectory && name(sizeof(fuse_getxattr_in)).starts_with("user.")) notify();
        return refuse(ENODATA);
      case FUSE_FORGET:
      case FUSE_BATCH_FORGET:
      case FUSE_INTERRUPT:
        return;
      default:
        return refuse(ENOSYS);
    }
  }

  std::string_view name(std::size_t offset) const {
    const std::string_view all(reinterpret_cast<const char*>(arguments_.data()), arguments_.size());
    const std::string_view rest = all.substr(std::min(offset, all.size()));
    return rest.substr(0, rest.find('\0'));
  }

  void initialize() {
    const Result<Agreement> agreement = agree(arguments_, wanted_flags({.acl = false}, true, false), 16);
    if (!agreement) return refuse(EPROTO);
    board_.minor = agreement->minor;
    reply(agreement->answer);
  }

  /// Only the directory gets a lease.
  void look_up() const {
    fuse_entry_out out{};
    if (name(0) == "f") out.nodeid = kFile;
    if (name(0) == "d") out.nodeid = kDirectory;
    out.entry_valid = out.nodeid == kDirectory && !board_.expires_dentry ? kHour : 0;
    if (board_.invalidates_before_reply) invalidate(out.nodeid, -1);
    out.attr_valid = kHour;
    out.attr = attributes(out.nodeid);
    reply(out);
  }

  void tell_attributes() const {
    if (header_.opcode == FUSE_SETATTR && (argument<fuse_setattr_in>().valid & FATTR_ATIME) != 0)
      return refuse(TrialBoard::kRefusal);
    if (board_.refuses_walk.exchange(false)) return refuse(ESTALE);
    if (board_.invalidates_before_reply) invalidate(header_.nodeid, -1);
    if (board_.inspects_caller) inspect_caller();
    fuse_attr_out out{};
    out.attr_valid = kHour;
    out.attr = attributes(header_.nodeid);
    reply(out);
  }

  void inspect_caller() const {
    while (state_of(caller_stat_) == 'R')
      usleep(20);
    if (sleeps_outside_fuse(header_.pid)) board_.misjudged_caller = true;
  }

  void read_file() const {
    const auto in = argument<fuse_read_in>();
    board_.had_lock_owner = (in.read_flags & FUSE_READ_LOCKOWNER) != 0;
    const std::uint64_t size = board_.size;
    std::string bytes(std::min<std::uint64_t>(in.size, size - std::min(size, in.offset)), board_.content);
    send(header_.unique, 0, {bytes.data(), bytes.size()});
  }

  void write_file() const {
    const auto in = argument<fuse_write_in>();
    board_.had_lock_owner = (in.write_flags & FUSE_WRITE_LOCKOWNER) != 0;
    if ((in.write_flags & FUSE_WRITE_CACHE) != 0 && caller_stat_ >= 0) {
      while (!board_.sync_has_returned && !is_blocked(caller_stat_))
        usleep(20);
      board_.sync_has_waited = !board_.sync_has_returned;
    }
    if ((in.write_flags & FUSE_WRITE_CACHE) == 0 && board_.holds_append) hold_append();
    reply(fuse_write_out{.size = in.size, .padding = 0});
  }

  /// The caller may also sleep briefly for memory. To take that for the page's lock would only cost speed.
  void hold_append() const {
    const int enough_looks = caller_stat_ >= 0 ? 200 : 5000;
    board_.append_is_pending = true;
    for (int looks = 0; board_.holds_append && looks < enough_looks; usleep(100))
      looks = caller_stat_ < 0 || is_blocked(caller_stat_) ? looks + 1 : 0;
    board_.append_has_blocked_caller = board_.holds_append.load();
  }

  void invalidate(std::uint64_t node, std::int64_t offset) const {
    fuse_notify_inval_inode_out out{.ino = node, .off = offset, .len = 0};
    send(0, FUSE_NOTIFY_INVAL_INODE, {&out, sizeof(out)});
  }

  void notify() {
    using Notification = TrialBoard::Notification;
    switch (board_.notification.load()) {
      case Notification::file_attributes:
        return invalidate(kFile, -1);
      case Notification::root_attributes:
        return invalidate(FUSE_ROOT_ID, -1);
      case Notification::pages:
        return invalidate(kFile, 0);
      case Notification::raise: {
        fuse_notify_store_out out{.nodeid = kFile, .offset = board_.size - 1, .size = 1, .padding = 0};
        return send(0, FUSE_NOTIFY_STORE, {&out, sizeof(out)}, {nullptr, 1});
      }
      case Notification::dentry:
        return notify_entry("d");
    }
  }

  /// A child sends the notification, because the kernel may wait for a lock or send a LOOKUP meanwhile.
  void notify_entry(std::string entry) {
    board_.notifier = 0;
    board_.is_notifying = true;
    const pid_t child = fork();
    if (child < 0) _exit(1);
    if (child > 0) return;
    std::array<char, 16> link{};
    std::uint32_t process = 0;
    if (readlink("/proc/self", link.data(), link.size() - 1) > 0) std::from_chars(link.begin(), link.end(), process);
    fuse_notify_inval_entry_out out{};
    out.parent = FUSE_ROOT_ID;
    out.namelen = static_cast<std::uint32_t>(entry.size());
    board_.notifier = process;
    send(0, FUSE_NOTIFY_INVAL_ENTRY, {&out, sizeof(out)}, {entry.data(), entry.size() + 1});
    board_.is_notifying = false;
    _exit(0);
  }

  bool notify_entry_and_see_it_wait(std::string entry) {
    notify_entry(std::move(entry));
    if (caller_stat_ < 0) return true;
    while (board_.is_notifying && board_.notifier == 0)
      usleep(20);
    const std::string path = "/proc/" + std::to_string(board_.notifier) + "/stat";
    const FileDescriptor stat(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    while (stat && board_.is_notifying && !is_blocked(stat.get()))
      usleep(20);
    return board_.is_notifying;
  }

  const int device_;
  const int caller_stat_;
  TrialBoard& board_;
  fuse_in_header header_{};
  std::span<const std::byte> arguments_;
};
}  // namespace

void serve_trial(int device, int caller_stat, TrialBoard& board) {
  TrialServer(device, caller_stat, board).run();
  while (wait(nullptr) > 0) {
  }
}

}  // namespace corral
