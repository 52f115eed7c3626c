// The ways in which bytes get into and out of a file: plain and vectored calls, AIO, io_uring, sendfile, splice,
// copy_file_range and mappings. Nothing here knows what the result should be.
#pragma once

#include <atomic>
#include <functional>
#include <span>
#include <string>
#include <thread>

#include <liburing.h>
#include <linux/aio_abi.h>

#include "test/differential/choices.h"

namespace differential {

/// The buffer of all reads and writes of one actor. One of its pages can be slow to fault in, as if it were in swap.
/// It lasts until the process ends.
class Buffer {
 public:
  explicit Buffer(size_t size);

  std::span<uint8_t> at(size_t offset, size_t length) const { return {memory_ + offset, length}; }
  /// The next access to the page of this byte takes that long.
  void evict(const uint8_t* byte, std::chrono::microseconds delay);
  /// Brings back an evicted page that no call has touched.
  void restore();

 private:
  void serve_faults();

  uint8_t* memory_;
  size_t size_;
  int faults_ = -1;
  uint8_t* evicted_ = nullptr;
  std::array<uint8_t, kPage> saved_ = {};
  std::atomic<std::chrono::microseconds> delay_;
};

struct Transfer {
  Kind way;
  int fd;
  /// For a way that uses the file position, this is the position.
  uint64_t offset;
  std::span<uint8_t> bytes;
  /// The bytes are cut into that many vectors or requests, at multiples of `unit`.
  size_t parts = 1, unit = 1;
  /// RWF_ flags, for writev, AIO and io_uring.
  int flags = 0;
  /// pwritev2(2) gets -1 as its offset.
  bool at_position = false;
  /// Runs while asynchronous requests are in flight.
  std::function<void()> meanwhile = {};
  /// For the trace.
  std::string note = {};
};

class Transfers {
 public:
  /// `scratch` is the path of a file on the same mount, for copy_file_range(2).
  explicit Transfers(std::string scratch) : scratch_path_(std::move(scratch)) {}

  /// Both return how many bytes were moved.
  uint64_t read(const Transfer& transfer);
  uint64_t write(const Transfer& transfer);

 private:
  uint64_t by_aio(const Transfer& transfer, bool writing);
  uint64_t by_uring(const Transfer& transfer, bool writing);
  uint64_t read_by_splice(const Transfer& transfer);
  uint64_t write_by_splice(const Transfer& transfer);
  uint64_t read_by_copy(const Transfer& transfer);
  uint64_t write_by_copy(const Transfer& transfer);
  int other_file(Kind way);
  void make_pipe();

  std::string scratch_path_;
  int scratch_ = -1, memory_file_ = -1, pipe_[2] = {-1, -1};
  aio_context_t aio_ = 0;
  io_uring ring_ = {};
  bool has_ring_ = false;
};

/// Copies from or to `mapped`, page by page, until a page raises SIGBUS. Returns how many bytes were copied.
uint64_t copy_mapped(uint8_t* mapped, std::span<uint8_t> bytes, bool storing);

}  // namespace differential
