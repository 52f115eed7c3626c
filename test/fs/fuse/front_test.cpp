// What the front agrees on with kernels that this machine does not run. The kernel that it does run:
// test/fs/fuse/front.
#include "fs/fuse/front.h"

#include <array>
#include <cstring>

#include <fcntl.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#include "test/support/catch.h"
#include "test/support/mounted_volume.h"

using namespace corral;
using namespace corral::test;

namespace {

/// A front whose kernel is the test.
class FakeKernel {
 public:
  explicit FakeKernel(FrontSettings settings = {})
      : disk_(formatted_volume(4096, 24)),
        device_(loop_.executor(), disk_, 1),
        filesystem_(must(loop_.run_until_done(Filesystem::mount({loop_.executor(), device_, log_, 1}, {})))) {
    int ends[2];
    REQUIRE(socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) == 0);
    end_ = FileDescriptor(ends[0]);
    front_ = Front::on_device(loop_, std::make_shared<const FuseDevice>(loop_, FileDescriptor(ends[1])),
                              filesystem_.get(), VolumeFacts::of(*filesystem_), settings, Logger(log_));
    REQUIRE(front_->connection().start());
  }
  ~FakeKernel() {
    front_->connection().disconnect();
    loop_.run_until_done(front_->connection().ended());
    must(loop_.run_until_done(filesystem_->unmount()));
    filesystem_.reset();
  }

  Result<> begin(std::uint32_t minor, std::uint64_t flags) {
    fuse_init_in in{};
    in.major = FUSE_KERNEL_VERSION;
    in.minor = minor;
    in.flags = static_cast<std::uint32_t>(flags) | FUSE_INIT_EXT;
    in.flags2 = static_cast<std::uint32_t>(flags >> 32);
    send(FUSE_INIT, std::as_bytes(std::span(&in, 1)));
    return loop_.run_until_done(front_->connection().ready());
  }

  void send(fuse_opcode opcode, std::span<const std::byte> arguments, std::uint64_t node = FUSE_ROOT_ID) {
    fuse_in_header header{};
    header.len = static_cast<std::uint32_t>(sizeof(header) + arguments.size());
    header.opcode = opcode;
    header.unique = unique_ += 2;
    header.nodeid = node;
    std::vector<std::byte> message(header.len);
    std::memcpy(message.data(), &header, sizeof(header));
    std::ranges::copy(arguments, message.begin() + sizeof(header));
    REQUIRE(write(end_.get(), message.data(), message.size()) == static_cast<ssize_t>(message.size()));
  }

  /// The errno value and what follows it.
  std::pair<int, std::vector<std::byte>> answer() {
    std::vector<std::byte> message(4096);
    ssize_t length = -1;
    Event answered(loop_.executor());
    const auto watch = loop_.watch_readable(end_.get(), [&] {
      length = read(end_.get(), message.data(), message.size());
      answered.set();
      return EventLoop::Drained::all;
    });
    REQUIRE(watch);
    loop_.run_until_done(answered.wait());
    fuse_out_header header{};
    REQUIRE(length >= static_cast<ssize_t>(sizeof(header)));
    std::memcpy(&header, message.data(), sizeof(header));
    return {-header.error, {message.begin() + sizeof(header), message.begin() + length}};
  }

 private:
  EventLoop loop_;
  SimulatedDisk disk_;
  SimulatedDevice device_;
  NullLogSink log_;
  std::unique_ptr<Filesystem> filesystem_;
  FileDescriptor end_;
  std::unique_ptr<Front> front_;
  std::uint64_t unique_ = 0;
};

std::vector<std::byte> bytes_of(std::span<const std::uint32_t> numbers, std::string_view text) {
  std::vector<std::byte> bytes(numbers.size_bytes() + text.size());
  std::memcpy(bytes.data(), numbers.data(), numbers.size_bytes());
  std::memcpy(bytes.data() + numbers.size_bytes(), text.data(), text.size());
  return bytes;
}

}  // namespace

TEST_CASE("a kernel whose FUSE protocol is too old is told") {
  FakeKernel kernel;
  const Result<> agreed = kernel.begin(26, 0);
  REQUIRE_FALSE(agreed);
  CHECK(agreed.error().message().contains("the kernel's FUSE protocol is 7.26; Corral needs 7."));
  CHECK(agreed.error().message().contains("or later (Linux 5.10)"));
}

TEST_CASE(
    "extended attributes are set by a kernel that sends the short structure, and by one that sends the long one") {
  const bool is_long = GENERATE(false, true);
  FakeKernel kernel;
  REQUIRE(kernel.begin(is_long ? 38 : 32, is_long ? FUSE_SETXATTR_EXT : 0));
  CHECK(kernel.answer().first == 0);
  using namespace std::string_view_literals;
  const std::array<std::uint32_t, 4> fixed{5, 0, 0, 0};
  kernel.send(FUSE_SETXATTR, bytes_of(std::span(fixed).first(is_long ? 4 : 2), "user.colour\0green"sv));
  CHECK(kernel.answer().first == 0);
  const std::array<std::uint32_t, 2> room{100, 0};
  kernel.send(FUSE_GETXATTR, bytes_of(room, "user.colour\0"sv));
  const auto [error, value] = kernel.answer();
  CHECK(error == 0);
  CHECK(std::string_view(reinterpret_cast<const char*>(value.data()), value.size()) == "green");
  // Nothing behind the numbers: no name, and no crash.
  kernel.send(FUSE_SETXATTR, std::as_bytes(std::span(fixed).first(2)));
  CHECK(kernel.answer().first == EIO);
}

TEST_CASE("a host's default for how long requests may wait is outlasted; else there is no limit") {
  const bool is_set = GENERATE(false, true);
  FakeKernel kernel({.outlasts_request_timeout = is_set});
  REQUIRE(kernel.begin(43, protocol::kRequestTimeout));
  const auto [error, answer] = kernel.answer();
  REQUIRE(answer.size() == sizeof(fuse_init_out));
  std::uint16_t seconds = 0;
  std::memcpy(&seconds, answer.data() + protocol::kRequestTimeoutAt, sizeof(seconds));
  CHECK(seconds == (is_set ? 65535 : 0));
  fuse_init_out out{};
  std::memcpy(&out, answer.data(), sizeof(out));
  CHECK(((std::uint64_t{out.flags2} << 32) & protocol::kRequestTimeout) == (is_set ? protocol::kRequestTimeout : 0));
  CHECK(std::uint64_t{out.max_pages} * sysconf(_SC_PAGESIZE) == kMaxFuseTransferBytes);
}

namespace {

/// Structures of the protocol, one behind the other.
template <class... T>
std::vector<std::byte> put_together(const T&... structures) {
  std::vector<std::byte> bytes;
  const auto add = [&bytes](std::span<const std::byte> more) { bytes.insert(bytes.end(), more.begin(), more.end()); };
  (add(std::as_bytes(std::span(&structures, 1))), ...);
  return bytes;
}

template <class T>
T part_of(const std::vector<std::byte>& bytes, std::size_t offset = 0) {
  T part;
  REQUIRE(bytes.size() >= offset + sizeof(part));
  std::memcpy(&part, bytes.data() + offset, sizeof(part));
  return part;
}

}  // namespace

TEST_CASE("what is stored to mapped memory is written whole, or the kernel hears of an error") {
  FakeKernel kernel;
  REQUIRE(kernel.begin(38, 0));
  CHECK(kernel.answer().first == 0);
  kernel.send(FUSE_CREATE,
              put_together(fuse_create_in{.flags = O_RDWR, .mode = S_IFREG | 0644, .umask = 0, .open_flags = 0},
                           std::array<char, 2>{'f', 0}));
  const auto [not_created, created] = kernel.answer();
  REQUIRE(not_created == 0);
  const std::uint64_t node = part_of<fuse_entry_out>(created).nodeid;
  const std::uint64_t handle = part_of<fuse_open_out>(created, sizeof(fuse_entry_out)).fh;
  fuse_setattr_in longer{};
  longer.valid = FATTR_SIZE | FATTR_FH;
  longer.fh = handle;
  longer.size = 64 << 20;
  kernel.send(FUSE_SETATTR, put_together(longer), node);
  REQUIRE(kernel.answer().first == 0);
  // The volume ends within one of the requests.
  using Pages = std::array<char, std::size_t{27} * 4096>;
  const auto pages = std::make_unique<Pages>();
  pages->fill('x');
  int error = 0;
  bool has_invalidated_attributes = false;
  for (std::uint64_t offset = 0; error == 0 && offset < longer.size; offset += sizeof(Pages)) {
    fuse_write_in stored{};
    stored.fh = handle;
    stored.offset = offset;
    stored.size = sizeof(Pages);
    stored.write_flags = FUSE_WRITE_CACHE;
    kernel.send(FUSE_WRITE, put_together(stored, *pages), node);
    // Another thread invalidates the lost pages, before or after the reply.
    auto message = kernel.answer();
    for (; -message.first == FUSE_NOTIFY_INVAL_INODE; message = kernel.answer())
      has_invalidated_attributes |= part_of<fuse_notify_inval_inode_out>(message.second).off < 0;
    error = message.first;
    if (error == 0) REQUIRE(part_of<fuse_write_out>(message.second).size == sizeof(Pages));
    // A part of the failed request was written.
    REQUIRE(has_invalidated_attributes == (error != 0));
  }
  CHECK(error == ENOSPC);
}
