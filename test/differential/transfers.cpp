#include "test/differential/transfers.h"

#include <csetjmp>
#include <csignal>
#include <cstring>

#include <fcntl.h>
#include <linux/userfaultfd.h>
#include <sys/ioctl.h>
#include <sys/sendfile.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "test/differential/trace.h"

namespace differential {
namespace {

constexpr unsigned kMostRequests = 8;
constexpr size_t kPipeChunk = 8 * kPage;

sigjmp_buf after_bus_error;

std::vector<iovec> vectors_of(const Transfer& transfer) {
  const size_t units = transfer.bytes.size() / transfer.unit;
  const size_t parts = std::clamp<size_t>(units, 1, transfer.parts), step = units / parts * transfer.unit;
  std::vector<iovec> vectors;
  vectors.reserve(parts);
  for (size_t part = 0; part < parts; ++part) {
    vectors.push_back({&transfer.bytes[part * step], part + 1 < parts ? step : transfer.bytes.size() - part * step});
  }
  return vectors;
}

uint64_t offset_of(const Transfer& transfer, const iovec& vector) {
  return transfer.offset + (static_cast<uint8_t*>(vector.iov_base) - transfer.bytes.data());
}

/// The bytes that adjacent requests have moved without a gap.
uint64_t total_of(const std::vector<iovec>& vectors, const std::vector<int64_t>& results) {
  std::ranges::for_each(results, expect_success);
  uint64_t total = 0;
  for (size_t part = 0; part < vectors.size(); ++part) {
    total += results[part];
    if (static_cast<size_t>(results[part]) < vectors[part].iov_len) break;
  }
  return total;
}

/// For calls that may move fewer bytes than they could. `step` gets the count so far.
template <class Step>
uint64_t until_done(uint64_t length, Step step) {
  uint64_t done = 0;
  while (done < length) {
    const uint64_t moved = step(done);
    if (moved == 0) break;
    done += moved;
  }
  return done;
}

/// For calls on the tester's own pipes and files, which are not worth a line of the trace.
void expect_moved(ssize_t moved, size_t length) {
  if (moved != static_cast<ssize_t>(length)) fail("a helper pipe or file moved {} of {} bytes", moved, length);
}

/// Converts the result of liburing to that of a system call.
int with_errno(int result) {
  if (result >= 0) return result;
  errno = -result;
  return -1;
}

}  // namespace

Buffer::Buffer(size_t size) : size_((size / kPage + 2) * kPage) {
  void* memory = mmap(nullptr, size_, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
  if (memory == MAP_FAILED) fail("there is no memory for a buffer");
  memory_ = static_cast<uint8_t*>(memory);
}

void Buffer::evict(const uint8_t* byte, std::chrono::microseconds delay) {
  if (faults_ < 0) {
    faults_ = static_cast<int>(syscall(SYS_userfaultfd, O_CLOEXEC));
    uffdio_api api{.api = UFFD_API, .features = 0, .ioctls = 0};
    uffdio_register range{{reinterpret_cast<uintptr_t>(memory_), size_}, UFFDIO_REGISTER_MODE_MISSING, 0};
    if (ioctl(faults_, UFFDIO_API, &api) != 0 || ioctl(faults_, UFFDIO_REGISTER, &range) != 0) {
      fail("userfaultfd cannot be set up: {}", describe_result(-errno));
    }
    std::thread([this] { serve_faults(); }).detach();
  }
  evicted_ = memory_ + (byte - memory_) / kPage * kPage;
  std::memcpy(saved_.data(), evicted_, kPage);
  delay_ = delay;
  madvise(evicted_, kPage, MADV_DONTNEED);
}

void Buffer::restore() {
  if (evicted_ == nullptr) return;
  delay_ = std::chrono::microseconds(0);
  std::ignore = *static_cast<volatile uint8_t*>(evicted_);
  evicted_ = nullptr;
}

void Buffer::serve_faults() {
  for (uffd_msg message;;) {
    if (::read(faults_, &message, sizeof message) != sizeof message) continue;
    std::this_thread::sleep_for(delay_.load());
    uffdio_copy copy{message.arg.pagefault.address / kPage * kPage, reinterpret_cast<uintptr_t>(saved_.data()), kPage,
                     0, 0};
    // EEXIST: two threads have faulted on the page.
    if (ioctl(faults_, UFFDIO_COPY, &copy) != 0 && errno != EEXIST) fail("UFFDIO_COPY: {}", describe_result(-errno));
  }
}

uint64_t Transfers::read(const Transfer& transfer) {
  const int fd = transfer.fd;
  const auto offset = static_cast<off_t>(transfer.offset);
  const std::span<uint8_t> bytes = transfer.bytes;
  switch (transfer.way) {
    case Kind::read:
      return call([&] { return ::read(fd, bytes.data(), bytes.size()); }, "read({}, {}) at {}{}", fd, bytes.size(),
                  offset, transfer.note);
    case Kind::readv: {
      const std::vector<iovec> vectors = vectors_of(transfer);
      return call([&] { return preadv(fd, vectors.data(), static_cast<int>(vectors.size()), offset); },
                  "preadv({}, {} in {}, {}){}", fd, bytes.size(), vectors.size(), offset, transfer.note);
    }
    case Kind::aio:
      return by_aio(transfer, false);
    case Kind::uring:
      return by_uring(transfer, false);
    case Kind::splice:
      return read_by_splice(transfer);
    case Kind::sendfile:
    case Kind::copy:
      return read_by_copy(transfer);
    default:
      return call([&] { return pread(fd, bytes.data(), bytes.size(), offset); }, "pread({}, {}, {}){}", fd,
                  bytes.size(), offset, transfer.note);
  }
}

uint64_t Transfers::write(const Transfer& transfer) {
  const int fd = transfer.fd;
  const off_t offset = transfer.at_position ? -1 : static_cast<off_t>(transfer.offset);
  const std::span<uint8_t> bytes = transfer.bytes;
  switch (transfer.way) {
    case Kind::write:
      return call([&] { return ::write(fd, bytes.data(), bytes.size()); }, "write({}, {}) at {}{}", fd, bytes.size(),
                  transfer.offset, transfer.note);
    case Kind::writev: {
      const std::vector<iovec> vectors = vectors_of(transfer);
      return call(
          [&] { return pwritev2(fd, vectors.data(), static_cast<int>(vectors.size()), offset, transfer.flags); },
          "pwritev2({}, {} in {}, {}){}", fd, bytes.size(), vectors.size(), offset, transfer.note);
    }
    case Kind::aio:
      return by_aio(transfer, true);
    case Kind::uring:
      return by_uring(transfer, true);
    case Kind::splice:
      return write_by_splice(transfer);
    case Kind::sendfile:
    case Kind::copy:
      return write_by_copy(transfer);
    default:
      return call([&] { return pwrite(fd, bytes.data(), bytes.size(), offset); }, "pwrite({}, {}, {}){}", fd,
                  bytes.size(), offset, transfer.note);
  }
}

uint64_t Transfers::by_aio(const Transfer& transfer, bool writing) {
  if (aio_ == 0) call([&] { return syscall(SYS_io_setup, kMostRequests, &aio_); }, "io_setup()");
  const std::vector<iovec> vectors = vectors_of(transfer);
  std::vector<iocb> requests(vectors.size());
  std::vector<iocb*> list;
  for (size_t part = 0; part < vectors.size(); ++part) {
    iocb& request = requests[part];
    request.aio_data = part;
    request.aio_lio_opcode = writing ? IOCB_CMD_PWRITE : IOCB_CMD_PREAD;
    request.aio_fildes = transfer.fd;
    request.aio_buf = reinterpret_cast<uintptr_t>(vectors[part].iov_base);
    request.aio_nbytes = vectors[part].iov_len;
    request.aio_offset = static_cast<int64_t>(offset_of(transfer, vectors[part]));
    request.aio_rw_flags = transfer.flags;
    list.push_back(&request);
  }
  const uint64_t submitted =
      call([&] { return syscall(SYS_io_submit, aio_, list.size(), list.data()); }, "io_submit({} {}, {} in {}, {}){}",
           writing ? "write" : "read", transfer.fd, transfer.bytes.size(), list.size(), transfer.offset, transfer.note);
  if (submitted != list.size()) fail("io_submit took {} of {} requests", submitted, list.size());
  if (transfer.meanwhile) transfer.meanwhile();
  std::vector<int64_t> results(vectors.size());
  const auto collect = [&] {
    for (size_t done = 0; done < results.size();) {
      io_event event{};
      const int64_t count = syscall(SYS_io_getevents, aio_, 1, 1, &event, nullptr);
      if (count < 0 && errno != EINTR) return int64_t{-1};
      if (count <= 0) continue;
      results[event.data] = event.res;
      ++done;
    }
    return static_cast<int64_t>(total_of(vectors, results));
  };
  return call(collect, "io_getevents()");
}

uint64_t Transfers::by_uring(const Transfer& transfer, bool writing) {
  if (!has_ring_) call([&] { return with_errno(io_uring_queue_init(kMostRequests, &ring_, 0)); }, "io_uring_setup()");
  has_ring_ = true;
  const std::vector<iovec> vectors = vectors_of(transfer);
  const auto queue = [&](size_t part) {
    io_uring_sqe* request = io_uring_get_sqe(&ring_);
    io_uring_prep_rw(writing ? IORING_OP_WRITE : IORING_OP_READ, request, transfer.fd, vectors[part].iov_base,
                     static_cast<unsigned>(vectors[part].iov_len), offset_of(transfer, vectors[part]));
    request->rw_flags = transfer.flags;
    request->user_data = part;
  };
  for (size_t part = 0; part < vectors.size(); ++part) {
    queue(part);
  }
  call([&] { return with_errno(io_uring_submit(&ring_)); }, "io_uring_submit({} {}, {} in {}, {}){}",
       writing ? "write" : "read", transfer.fd, transfer.bytes.size(), vectors.size(), transfer.offset, transfer.note);
  if (transfer.meanwhile) transfer.meanwhile();
  std::vector<int64_t> results(vectors.size());
  const auto collect = [&] {
    for (size_t done = 0; done < results.size();) {
      io_uring_cqe* event = nullptr;
      if (with_errno(io_uring_wait_cqe(&ring_, &event)) < 0) {
        if (errno == EINTR) continue;
        return int64_t{-1};
      }
      const size_t part = event->user_data;
      results[part] = event->res;
      io_uring_cqe_seen(&ring_, event);
      if (results[part] != -ECANCELED) {
        ++done;
        continue;
      }
      // The request has not reached the filesystem. A pending SIGSTOP keeps io_uring from creating a worker for it
      // (io_should_retry_thread() in io_uring/io-wq.c).
      queue(part);
      if (with_errno(io_uring_submit(&ring_)) < 0) return int64_t{-1};
    }
    return static_cast<int64_t>(total_of(vectors, results));
  };
  return call(collect, "io_uring_wait_cqe()");
}

void Transfers::make_pipe() {
  if (pipe_[0] < 0 && pipe(pipe_) != 0) fail("pipe: {}", describe_result(-errno));
}

uint64_t Transfers::read_by_splice(const Transfer& transfer) {
  make_pipe();
  return until_done(transfer.bytes.size(), [&](uint64_t done) -> uint64_t {
    if (done % transfer.unit != 0) return 0;
    auto offset = static_cast<off_t>(transfer.offset + done);
    const size_t length = std::min(kPipeChunk, transfer.bytes.size() - done);
    const uint64_t moved = call([&] { return splice(transfer.fd, &offset, pipe_[1], nullptr, length, 0); },
                                "splice(from {}, {}, {})", transfer.fd, length, offset);
    if (moved > 0) expect_moved(::read(pipe_[0], &transfer.bytes[done], moved), moved);
    return moved;
  });
}

uint64_t Transfers::write_by_splice(const Transfer& transfer) {
  make_pipe();
  size_t in_pipe = 0;
  return until_done(transfer.bytes.size(), [&](uint64_t done) {
    if (in_pipe == 0) {
      in_pipe = std::min(kPipeChunk, transfer.bytes.size() - done);
      expect_moved(::write(pipe_[1], &transfer.bytes[done], in_pipe), in_pipe);
    }
    auto offset = static_cast<off_t>(transfer.offset + done);
    const uint64_t moved = call([&] { return splice(pipe_[0], nullptr, transfer.fd, &offset, in_pipe, 0); },
                                "splice(to {}, {}, {}){}", transfer.fd, in_pipe, offset, transfer.note);
    in_pipe -= moved;
    return moved;
  });
}

int Transfers::other_file(Kind way) {
  if (way == Kind::sendfile) {
    if (memory_file_ < 0) memory_file_ = memfd_create("sendfile", 0);
    lseek(memory_file_, 0, SEEK_SET);
    return memory_file_;
  }
  if (scratch_ < 0) {
    scratch_ =
        static_cast<int>(call([&] { return open(scratch_path_.c_str(), O_RDWR | O_CREAT, 0660); }, "open(scratch)"));
  }
  return scratch_;
}

uint64_t Transfers::read_by_copy(const Transfer& transfer) {
  const int other = other_file(transfer.way);
  const uint64_t total = until_done(transfer.bytes.size(), [&](uint64_t done) -> uint64_t {
    if (done % transfer.unit != 0) return 0;
    auto from = static_cast<off_t>(transfer.offset + done), to = static_cast<off_t>(done);
    const size_t length = transfer.bytes.size() - done;
    if (transfer.way == Kind::sendfile) {
      return call([&] { return sendfile(other, transfer.fd, &from, length); }, "sendfile(from {}, {}, {})", transfer.fd,
                  length, from);
    }
    return call([&] { return copy_file_range(transfer.fd, &from, other, &to, length, 0); },
                "copy_file_range(from {}, {}, {})", transfer.fd, length, from);
  });
  expect_moved(call([&] { return pread(other, transfer.bytes.data(), total, 0); }, "pread(the copy)"), total);
  return total;
}

uint64_t Transfers::write_by_copy(const Transfer& transfer) {
  const int other = other_file(transfer.way);
  const std::span<uint8_t> bytes = transfer.bytes;
  expect_moved(call([&] { return pwrite(other, bytes.data(), bytes.size(), 0); }, "pwrite(the source)"), bytes.size());
  return until_done(bytes.size(), [&](uint64_t done) {
    auto from = static_cast<off_t>(done), to = static_cast<off_t>(transfer.offset + done);
    const size_t length = bytes.size() - done;
    if (transfer.way == Kind::sendfile) {
      return call([&] { return sendfile(transfer.fd, other, &from, length); }, "sendfile(to {}, {}) at {}{}",
                  transfer.fd, length, to, transfer.note);
    }
    return call([&] { return copy_file_range(other, &from, transfer.fd, &to, length, 0); },
                "copy_file_range(to {}, {}, {}){}", transfer.fd, length, to, transfer.note);
  });
}

uint64_t copy_mapped(uint8_t* mapped, std::span<uint8_t> bytes, bool storing) {
  struct sigaction action = {}, previous = {};
  action.sa_handler = [](int) { siglongjmp(after_bus_error, 1); };
  sigaction(SIGBUS, &action, &previous);
  volatile size_t done = 0;
  if (sigsetjmp(after_bus_error, 1) == 0) {
    while (done < bytes.size()) {
      uint8_t* place = mapped + done;
      const size_t count = std::min(bytes.size() - done, kPage - reinterpret_cast<uintptr_t>(place) % kPage);
      std::memcpy(storing ? place : &bytes[done], storing ? &bytes[done] : place, count);
      done = done + count;
    }
  }
  sigaction(SIGBUS, &previous, nullptr);
  return done;
}

}  // namespace differential
