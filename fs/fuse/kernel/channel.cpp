#include "fs/fuse/kernel/channel.h"

#include <algorithm>
#include <array>
#include <atomic>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <new>

#include <fcntl.h>
#include <pthread.h>
#include <unistd.h>

namespace corral {

namespace {
/// Payloads below are copied, so that a waiting request does not hold a large buffer.
constexpr std::size_t kCopyLimit = 32768;
/// Header and arguments of an answer; the largest is READ's: header and data.
constexpr std::size_t kMostParts = 4;

/// Memory kept for payloads: about what the write-back of a large file has in flight.
constexpr std::size_t kKeptBytes = 24u << 20;

/// No RELEASE or FORGET comes for such a reply if the kernel does not get it.
bool gives_reference(std::uint32_t opcode) {
  constexpr std::array<std::uint32_t, 9> kOpcodes{FUSE_OPEN,          FUSE_OPENDIR, FUSE_CREATE,
                                                  protocol::kTmpfile, FUSE_LOOKUP,  FUSE_MKNOD,
                                                  FUSE_MKDIR,         FUSE_SYMLINK, FUSE_LINK};
  return std::ranges::find(kOpcodes, opcode) != kOpcodes.end();
}

/// A write-back or release belongs to no thread, and most kernels send it with pid 0 (nocreds in fs/fuse/file.c). Linux
/// 7.3 names whichever thread has triggered it (fuse_fill_creds() in fs/fuse/req.c, since commit 794e811d1443).
bool has_no_caller(std::uint32_t opcode, std::span<const std::byte> arguments) {
  if (opcode == FUSE_RELEASE || opcode == FUSE_RELEASEDIR) return true;
  return opcode == FUSE_WRITE && arguments.size() >= sizeof(fuse_write_in) &&
         (reinterpret_cast<const fuse_write_in*>(arguments.data())->write_flags & FUSE_WRITE_CACHE) != 0;
}

/// Changes with each fork(2) of this process after the first call.
std::uint64_t fork_count() {
  static std::atomic<std::uint64_t> forks;
  static const int error = pthread_atfork(nullptr, [] { ++forks; }, nullptr);
  CHECK_INVARIANT(error == 0);
  return forks;
}

void touch_pages(const iovec& buffer) {
  constexpr std::size_t kSmallestPageBytes = 4096;
  auto* bytes = static_cast<volatile char*>(buffer.iov_base);
  for (std::size_t offset = 0; offset < buffer.iov_len; offset += kSmallestPageBytes)
    bytes[offset] = 0;
  if (buffer.iov_len != 0) bytes[buffer.iov_len - 1] = 0;
}
}  // namespace

/// The kernel faults in no page for a killed process (__get_user_pages() in mm/gup.c). It then fails the request that
/// it was copying with EIO (fuse_dev_do_read()), and no successor can repeat that. A fork write-protects the pages
/// again.
void FuseDevice::fault_in(const iovec& buffer) const {
  const std::uint64_t forks = fork_count();
  if (buffer.iov_base == faulted_in_ && forks == forks_seen_) return;
  touch_pages(buffer);
  faulted_in_ = buffer.iov_base;
  forks_seen_ = forks;
}

ssize_t FuseDevice::receive(std::span<const iovec> parts) const {
  if (!in_flight_) return readv(descriptor_.get(), parts.data(), static_cast<int>(parts.size()));
  const std::span<std::byte> header = in_flight_->header();
  CHECK_INVARIANT(parts.size() == 2 && parts[0].iov_len >= header.size());
  auto* head = static_cast<std::byte*>(parts[0].iov_base);
  const std::array<iovec, 3> split{
      {{header.data(), header.size()}, {head + header.size(), parts[0].iov_len - header.size()}, parts[1]}};
  // The previous request has its place in the table by now, so its header may be overwritten.
  std::ranges::fill(header, std::byte{});
  touch_pages(split[1]);
  fault_in(split[2]);
  const ssize_t length = readv(descriptor_.get(), split.data(), split.size());
  if (length <= 0) return length;
  std::ranges::copy(header, head);
  const auto& in = *reinterpret_cast<const fuse_in_header*>(head);
  if (in.opcode != FUSE_FORGET && in.opcode != FUSE_BATCH_FORGET) in_flight_->add(in);
  return length;
}

int FuseDevice::send(std::span<const iovec> parts) const {
  const int error = writev(descriptor_.get(), parts.data(), static_cast<int>(parts.size())) < 0 ? errno : 0;
  const std::uint64_t unique = static_cast<const fuse_out_header*>(parts[0].iov_base)->unique;
  if (in_flight_ && unique != 0) in_flight_->remove(unique);
  return error;
}

Message Message::of(std::string_view bytes) {
  CHECK_INVARIANT(bytes.size() >= sizeof(fuse_in_header));
  Memory memory(static_cast<std::byte*>(std::malloc(bytes.size())));
  if (memory == nullptr) throw std::bad_alloc();
  std::memcpy(memory.get(), bytes.data(), bytes.size());
  return {std::move(memory), bytes.size(), {}, 0};
}

Message Message::lend() const {
  Message copy = of(bytes());
  copy.payload_ = payload_;
  return copy;
}

Channel::Channel(std::shared_ptr<const KernelEnd> kernel, std::uint32_t max_write_bytes, Logger log)
    : kernel_(std::move(kernel)),
      max_write_bytes_(max_write_bytes),
      log_(std::move(log)),
      buffers_(kKeptBytes),
      receiving_(buffers_.take(max_write_bytes)) {}

Channel::Received Channel::receive(std::optional<Message>& message) {
  if (closed()) return Received::ended;
  for (;;) {
    const std::array<iovec, 2> parts{
        {{receiving_head_.data(), receiving_head_.size()}, {receiving_.data(), max_write_bytes_}}};
    const ssize_t length = kernel_->receive(parts);
    if (length >= static_cast<ssize_t>(sizeof(fuse_in_header))) {
      message.emplace(take_message(static_cast<std::size_t>(length)));
      return Received::message;
    }
    if (length >= 0) return Received::ended;
    // ENOENT: the request was aborted while it was being read.
    if (errno == EINTR || errno == ENOENT) continue;
    if (errno == EAGAIN) return Received::nothing;
    if (errno != ENODEV && errno != ECONNABORTED) log_.error("reading requests from the kernel: {}", strerror(errno));
    return Received::ended;
  }
}

Message Channel::take_message(std::size_t length) {
  const std::size_t head = std::min(length, receiving_head_.size());
  const std::size_t rest = length - head;
  auto& header = *reinterpret_cast<fuse_in_header*>(receiving_head_.data());
  if (has_no_caller(header.opcode, std::span(receiving_head_).first(head).subspan(sizeof(header)))) header.pid = 0;
  const bool is_write = header.opcode == FUSE_WRITE;
  const std::size_t arguments_end = is_write ? head : length;
  Message::Memory memory(static_cast<std::byte*>(std::malloc(arguments_end)));
  if (memory == nullptr) throw std::bad_alloc();
  std::memcpy(memory.get(), receiving_head_.data(), head);
  if (!is_write) {
    std::memcpy(memory.get() + head, receiving_.data(), rest);
    return Message(std::move(memory), length, {}, 0);
  }
  if (rest > kCopyLimit && !compact_)
    return Message(std::move(memory), head, std::exchange(receiving_, buffers_.take(max_write_bytes_)), rest);
  DataBuffers::Buffer payload = buffers_.take(rest);
  std::memcpy(payload.data(), receiving_.data(), rest);
  return Message(std::move(memory), head, std::move(payload), rest);
}

int KernelEnd::reply(std::uint64_t unique, int error, std::span<const iovec> parts) const {
  fuse_out_header header{.len = sizeof(header), .error = -error, .unique = unique};
  std::array<iovec, kMostParts> all;
  CHECK_INVARIANT(parts.size() < all.size());
  all[0] = {&header, sizeof(header)};
  for (std::size_t i = 0; i < parts.size(); ++i) {
    all[i + 1] = parts[i];
    header.len += static_cast<std::uint32_t>(parts[i].iov_len);
  }
  return send({all.data(), parts.size() + 1});
}

Channel::Unwanted Channel::remember(const Message& request, std::span<const iovec> parts) {
  Unwanted answer{.request = request.header(), .arguments = {}, .answer = {}};
  const std::span<const std::byte> arguments = request.arguments();
  std::ranges::copy(arguments.first(std::min(arguments.size(), answer.arguments.size())), answer.arguments.begin());
  for (const iovec& part : parts) {
    const auto* begin = static_cast<const std::byte*>(part.iov_base);
    answer.answer.insert(answer.answer.end(), begin, begin + part.iov_len);
  }
  return answer;
}

void Channel::answer(const Message& request, int error, std::span<const iovec> parts, bool regardless) {
  const std::uint64_t unique = request.header().unique;
  if (error != 0) return send_failure(request.header(), request.arguments(), error);
  const Verdict verdict = !regardless && judge ? judge() : Verdict::give;
  if (verdict == Verdict::refuse) return replace_by_error(remember(request, parts), EIO);
  if (on_success) on_success(request);
  if (verdict == Verdict::give) return send_answer(unique, error, parts);
  held_.push_back(remember(request, parts));
  if (on_held) on_held();
}

bool Channel::answer_now(const Message& request, std::span<const iovec> parts) {
  if (judge && judge() == Verdict::hold) return false;
  answer(request, 0, parts, false);
  return true;
}

void Channel::cancel_held(std::uint64_t unique) {
  const auto held = std::ranges::find(held_, unique, [](const Unwanted& one) { return one.request.unique; });
  CHECK_INVARIANT(held != held_.end());
  const Unwanted reply = std::move(*held);
  held_.erase(held);
  replace_by_error(reply, EINTR);
}

bool Channel::holds(std::uint64_t unique) const {
  return std::ranges::any_of(held_, [unique](const Unwanted& one) { return one.request.unique == unique; });
}

void Channel::settle_held(int error) {
  for (Unwanted& held : std::exchange(held_, {})) {
    iovec part{held.answer.data(), held.answer.size()};
    if (error != 0)
      replace_by_error(held, error);
    else
      send_answer(held.request.unique, 0, {&part, 1});
  }
}

void Channel::replace_by_error(const Unwanted& reply, int error) {
  if (gives_reference(reply.request.opcode) && on_unwanted) on_unwanted(reply);
  send_failure(reply.request, reply.arguments, error);
}

void Channel::send_failure(const fuse_in_header& request, std::span<const std::byte> arguments, int error) {
  send_answer(request.unique, on_failure ? on_failure(request, arguments, error) : error, {});
}

void Channel::send_answer(std::uint64_t unique, int error, std::span<const iovec> parts) {
  if (closed()) return;
  if (error == EIO && withheld_.contains(unique)) {
    withheld_[unique] = true;
    return;
  }
  const int failed = kernel_->reply(unique, error, parts);
  if (failed == 0 || failed == ENOENT || failed == ENODEV) return;
  log_.error("cannot send a FUSE reply: {}", strerror(failed));
}

bool Channel::invalidate_attributes(std::uint64_t node) {
  if (closed()) return true;
  fuse_notify_inval_inode_out notification{.ino = node, .off = -1, .len = 0};
  const iovec part{&notification, sizeof(notification)};
  const int error = kernel_->notify(FUSE_NOTIFY_INVAL_INODE, {&part, 1});
  if (error != 0 && error != ENOENT && error != ENODEV)
    log_.error("cannot invalidate the kernel's attributes: {}", strerror(error));
  return error != ENOENT;
}

bool Channel::Notifier::answer(std::uint64_t unique, std::span<const std::byte> bytes) const {
  const iovec part{const_cast<std::byte*>(bytes.data()), bytes.size()};
  return kernel_->reply(unique, 0, {&part, 1}) == 0;
}

std::string_view Request::name(std::size_t offset) const {
  std::span<const std::byte> bytes = rest(offset);
  const void* end = std::memchr(bytes.data(), 0, bytes.size());
  CHECK_INVARIANT(end != nullptr);
  const char* begin = reinterpret_cast<const char*>(bytes.data());
  return {begin, static_cast<std::size_t>(static_cast<const char*>(end) - begin)};
}

}  // namespace corral
