/// The IDs of the requests that a process has read from /dev/fuse and not replied to, in shared memory.
///
/// The kernel waits for those replies for as long as any process has the descriptor open. From Linux 6.9 a successor
/// has the requests sent again (fuse_resend() in fs/fuse/dev.c). On earlier kernels it fails them, for which it needs
/// their IDs.
#pragma once

#include <cstdint>
#include <span>

#include "base/memory/shared_memory.h"
#include "fs/fuse/kernel/protocol.h"

namespace corral {

class KernelEnd;

class RequestsInFlight {
 public:
  static Result<RequestsInFlight> create();
  static Result<RequestsInFlight> open(FileDescriptor file);
  int descriptor() const { return memory_.descriptor(); }

  /// Where the kernel is to put the header of the next request, so that its ID is on record as soon as it is read.
  std::span<std::byte> header() const;
  /// Call this for the request in header().
  void add(const fuse_in_header& request) const;
  /// Any thread may call this.
  void remove(std::uint64_t unique) const;
  /// For a successor, before it reads a request. Returns true if the kernel sends the requests again, and false if they
  /// have got EIO.
  bool resend_or_fail(const KernelEnd& kernel) const;

 private:
  explicit RequestsInFlight(SharedMemory memory) : memory_(std::move(memory)) {}
  std::span<std::uint64_t> places() const;
  void replace(std::uint64_t unique, std::uint64_t from, std::uint64_t to) const;

  SharedMemory memory_;
};

}  // namespace corral
