/// The kernel's end of a mount: /dev/fuse, which gives one request per read and takes one answer per write.
///
/// Used on the loop's thread alone. Nothing here blocks: the descriptor is non-blocking, and an answer is taken at
/// once.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include <sys/uio.h>

#include "base/check.h"
#include "base/clock.h"
#include "base/latency_histogram.h"
#include "base/log.h"
#include "base/memory/data_buffers.h"
#include "fs/fuse/kernel/kernel_end.h"
#include "fs/fuse/kernel/protocol.h"

namespace corral {

/// A request's bytes, owned.
class Message {
 public:
  struct Free {
    void operator()(std::byte* memory) const { std::free(memory); }
  };
  using Memory = std::unique_ptr<std::byte, Free>;

  Message(Memory memory, std::size_t length, DataBuffers::Buffer payload, std::size_t payload_length)
      : memory_(std::move(memory)),
        length_(length),
        buffer_(std::move(payload)),
        payload_(buffer_.data(), payload_length) {}
  /// Returns a copy for one attempt at the request. The copy borrows the payload, so this message must outlive it.
  Message lend() const;
  /// The header and the arguments.
  std::string_view bytes() const { return {reinterpret_cast<const char*>(memory_.get()), length_}; }
  static Message of(std::string_view bytes);

  const fuse_in_header& header() const { return *reinterpret_cast<const fuse_in_header*>(memory_.get()); }
  /// What follows the header; without the data of a WRITE.
  std::span<const std::byte> arguments() const {
    return {memory_.get() + sizeof(fuse_in_header), length_ - sizeof(fuse_in_header)};
  }
  /// The data of a WRITE, aligned to AlignedBuffer::kAlignment, so that whole blocks go to the device without a copy.
  std::span<const std::byte> payload() const { return payload_; }

 private:
  Memory memory_;
  std::size_t length_;
  DataBuffers::Buffer buffer_;
  std::span<const std::byte> payload_;
};

class Channel {
 public:
  /// `max_write_bytes`: at most DataBuffers::kMostBytes.
  Channel(std::shared_ptr<const KernelEnd> kernel, std::uint32_t max_write_bytes, Logger log);

  const KernelEnd& kernel() const { return *kernel_; }
  std::uint32_t max_write_bytes() const { return max_write_bytes_; }
  const DataBuffers& buffers() const { return buffers_; }
  /// While WRITEs are going to wait for long, the data of each is copied into a buffer of its own size.
  void set_compact(bool compact) { compact_ = compact; }

  enum class Received {
    message,
    nothing,  ///< none is waiting
    ended,    ///< unmounted or aborted: there will be none
  };
  Received receive(std::optional<Message>& message);

  /// Replies with an errno value (0 for success) and, on success, the parts in order. A reply that the kernel no longer
  /// waits for is dropped silently. `regardless` bypasses the judge.
  void answer(const Message& request, int error, std::span<const iovec> parts, bool regardless);
  /// Sends a success reply. If the judge would hold the reply, this sends nothing and returns false.
  bool answer_now(const Message& request, std::span<const iovec> parts);

  struct Unwanted {
    fuse_in_header request;
    std::array<std::byte, 64> arguments;  ///< the first bytes of the arguments, as many as fit
    std::vector<std::byte> answer;
    template <class T>
    T part(std::size_t offset = 0) const {
      T part{};
      if (answer.size() >= offset + sizeof(T)) std::memcpy(&part, answer.data() + offset, sizeof(T));
      return part;
    }
  };
  /// The kernel gets an error in place of this reply, and so never drops the references in it.
  std::function<void(const Unwanted& answer)> on_unwanted;

  /// What is to be done with an answer of success.
  enum class Verdict {
    give,
    hold,    ///< it waits for settle_held()
    refuse,  ///< EIO takes its place
  };
  /// Consulted before each success reply, except those sent `regardless`. Without a judge, all replies are sent.
  std::function<Verdict()> judge;
  /// Called before a success reply is sent or held.
  std::function<void(const Message& request)> on_success;
  /// Called before an error reply, with at least the fixed arguments. It returns the errno value to send.
  std::function<int(const fuse_in_header& request, std::span<const std::byte> arguments, int error)> on_failure;
  /// An answer has been held; told after that.
  std::function<void()> on_held;
  /// Gives all that were held, as they were, or the error in their place.
  void settle_held(int error);
  bool holds(std::uint64_t unique) const;
  /// Sends EINTR in place of a held reply. The request must have changed nothing.
  void cancel_held(std::uint64_t unique);

  /// Until stop_withholding() the kernel is not given EIO for this request.
  void withhold_failure(std::uint64_t unique) { withheld_.emplace(unique, false); }
  /// Returns true if the request has failed with EIO and still needs a reply.
  bool stop_withholding(std::uint64_t unique) {
    const auto found = withheld_.extract(unique);
    return found && found.mapped();
  }

  /// Tells the kernel to ask for the node's attributes again. Waits for nothing in the kernel. False if the kernel does
  /// not know the node (any more, or yet).
  bool invalidate_attributes(std::uint64_t node);

  /// Lets a helper thread reply. It keeps the kernel's end open for as long as it lives.
  class Notifier {
   public:
    explicit Notifier(std::shared_ptr<const KernelEnd> kernel) : kernel_(std::move(kernel)) {}
    /// Sends a success reply that bypasses the judge (early_reply.h). Returns false if the kernel rejects it.
    bool answer(std::uint64_t unique, std::span<const std::byte> bytes) const;

   private:
    std::shared_ptr<const KernelEnd> kernel_;
  };
  /// Not after close().
  Notifier notifier() const { return Notifier(kernel_); }

  /// Lets go of the kernel: users of a mount that still exists get errors.
  void close() { kernel_.reset(); }
  bool closed() const { return kernel_ == nullptr; }

 private:
  Message take_message(std::size_t length);
  static Unwanted remember(const Message& request, std::span<const iovec> parts);
  void send_answer(std::uint64_t unique, int error, std::span<const iovec> parts);
  void replace_by_error(const Unwanted& reply, int error);
  void send_failure(const fuse_in_header& request, std::span<const std::byte> arguments, int error);

  std::shared_ptr<const KernelEnd> kernel_;
  std::uint32_t max_write_bytes_;
  Logger log_;
  DataBuffers buffers_;
  /// Where requests arrive: what comes before a WRITE's data, and the rest.
  alignas(fuse_in_header) std::array<std::byte, sizeof(fuse_in_header) + sizeof(fuse_write_in)> receiving_head_;
  DataBuffers::Buffer receiving_;
  bool compact_ = false;
  std::vector<Unwanted> held_;
  std::map<std::uint64_t, bool> withheld_;
};

/// How long requests took, by opcode.
struct RequestLatencies {
  explicit RequestLatencies(const Clock& time) : clock(time) {}
  void add(std::uint32_t opcode, Time begun) { add(opcode, begun, clock.now()); }
  void add(std::uint32_t opcode, Time begun, Time ended) {
    if (opcode < of.size()) of[opcode].add(ended - begun);
  }
  const Clock& clock;
  std::array<LatencyHistogram, protocol::kOpcodes> of;
};

/// A request that wants an answer: gives exactly one, EIO if it is destroyed without (its coroutine was torn down), so
/// that no process waits in the kernel for ever.
class Request {
 public:
  /// How long it took to its answer goes to `latencies`, which outlive it.
  Request(Channel& channel, Message message, RequestLatencies& latencies)
      : channel_(&channel), message_(std::move(message)), latencies_(&latencies), begun_(latencies.clock.recent()) {}
  Request(Request&& other) noexcept
      : channel_(std::exchange(other.channel_, nullptr)),
        regardless_(other.regardless_),
        message_(std::move(other.message_)),
        latencies_(other.latencies_),
        begun_(other.begun_) {}
  Request& operator=(Request&&) = delete;
  ~Request() {
    if (channel_ != nullptr) fail(EIO);
  }

  const Message& message() const { return message_; }
  /// The caller becomes responsible for the reply.
  Message take_message() && {
    channel_ = nullptr;
    return std::move(message_);
  }
  const fuse_in_header& header() const { return message_.header(); }
  Time begun() const { return begun_; }
  std::span<const std::byte> arguments() const { return message_.arguments(); }
  /// The fixed arguments; the dispatcher has checked that they are there.
  template <class T>
  const T& fixed() const {
    CHECK_INVARIANT(arguments().size() >= sizeof(T));
    return *reinterpret_cast<const T*>(arguments().data());
  }
  /// The zero-terminated string that begins at `offset` of the arguments; checked like fixed().
  std::string_view name(std::size_t offset) const;
  /// The arguments behind `offset`.
  std::span<const std::byte> rest(std::size_t offset) const {
    CHECK_INVARIANT(arguments().size() >= offset);
    return arguments().subspan(offset);
  }

  /// The answer does not depend on what this node holds: it is given in any case.
  void regardless() { regardless_ = true; }
  void fail(int error) { answer(error, {}); }
  void succeed() { answer(0, {}); }
  void succeed_with_bytes(std::span<const std::byte> bytes) {
    iovec part{const_cast<std::byte*>(bytes.data()), bytes.size()};
    answer(0, {&part, 1});
  }
  /// Sends nothing and returns false if the reply would be held, because a held reply may become stale.
  bool succeed_now_with_bytes(std::span<const std::byte> bytes) {
    iovec part{const_cast<std::byte*>(bytes.data()), bytes.size()};
    const Time now = latencies_->clock.now();
    if (!channel_->answer_now(message_, {&part, 1})) return false;
    latencies_->add(header().opcode, begun_, now);
    channel_ = nullptr;
    return true;
  }
  /// Records that another thread has sent the reply.
  void was_answered() {
    latencies_->add(header().opcode, begun_, latencies_->clock.recent());
    channel_ = nullptr;
  }
  bool is_answered() const { return channel_ == nullptr; }
  /// With structures of the protocol, in order.
  template <class... T>
  void succeed_with(const T&... structures) {
    static_assert((std::is_trivially_copyable_v<T> && ...));
    iovec parts[] = {{const_cast<T*>(&structures), sizeof(T)}...};
    answer(0, parts);
  }
  template <class T>
  void succeed_with_head(const T& head, std::span<const std::byte> bytes) {
    iovec parts[] = {{const_cast<T*>(&head), sizeof(T)}, {const_cast<std::byte*>(bytes.data()), bytes.size()}};
    answer(0, parts);
  }

 private:
  void answer(int error, std::span<const iovec> parts) {
    CHECK_INVARIANT(channel_ != nullptr);
    latencies_->add(header().opcode, begun_);
    std::exchange(channel_, nullptr)->answer(message_, error, parts, regardless_);
  }
  Channel* channel_;
  bool regardless_ = false;
  Message message_;
  RequestLatencies* latencies_;
  Time begun_;
};

}  // namespace corral
