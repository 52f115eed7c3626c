#include "fs/fuse/kernel/requests_in_flight.h"

#include <algorithm>
#include <atomic>

#include "fs/fuse/kernel/kernel_end.h"
#include "fs/fuse/kernel/protocol.h"

namespace corral {

namespace {
constexpr std::size_t kHeaderWords = sizeof(fuse_in_header) / sizeof(std::uint64_t);
/// More requests than this would need as many threads in the kernel.
constexpr std::size_t kPlaces = std::size_t{1} << 16;
/// Marks the ID of a LOOKUP, which must not fail with EIO (protocol::lookup_failure()).
constexpr std::uint64_t kLookupMark = std::uint64_t{1} << 62;
}  // namespace

Result<RequestsInFlight> RequestsInFlight::create() {
  TRY(SharedMemory memory, SharedMemory::create("corral-requests", kHeaderWords + kPlaces));
  return RequestsInFlight(std::move(memory));
}

Result<RequestsInFlight> RequestsInFlight::open(FileDescriptor file) {
  TRY(SharedMemory memory, SharedMemory::open(std::move(file)));
  if (memory.words().size() != kHeaderWords + kPlaces) return fail(EPROTO, "the record of requests has a wrong size");
  return RequestsInFlight(std::move(memory));
}

std::span<std::byte> RequestsInFlight::header() const {
  return std::as_writable_bytes(memory_.words().first(kHeaderWords));
}

std::span<std::uint64_t> RequestsInFlight::places() const {
  return memory_.words().subspan(kHeaderWords);
}

/// The kernel counts IDs up by two (FUSE_REQ_ID_STEP), so the first place is nearly always the right one.
void RequestsInFlight::replace(std::uint64_t unique, std::uint64_t from, std::uint64_t to) const {
  for (std::size_t tried = 0; tried < kPlaces; ++tried) {
    const std::atomic_ref place(places()[(unique / 2 + tried) % kPlaces]);
    if ((place.load(std::memory_order_relaxed) & ~kLookupMark) == from)
      return place.store(to, std::memory_order_relaxed);
  }
}

void RequestsInFlight::add(const fuse_in_header& request) const {
  replace(request.unique, 0, request.unique | (request.opcode == FUSE_LOOKUP ? kLookupMark : 0));
}

void RequestsInFlight::remove(std::uint64_t unique) const {
  replace(unique, unique, 0);
}

bool RequestsInFlight::resend_or_fail(const KernelEnd& kernel) const {
  const bool resent = kernel.notify(protocol::kNotifyResend, {}) == 0;
  if (!resent) {
    // The kernel ignores a reply to a request that has had one.
    add(*reinterpret_cast<const fuse_in_header*>(header().data()));
    for (const std::uint64_t unique : places())
      if (unique != 0)
        kernel.reply(unique & ~kLookupMark, (unique & kLookupMark) != 0 ? protocol::lookup_failure(0) : EIO, {});
  }
  std::ranges::fill(memory_.words(), 0);
  return resent;
}

}  // namespace corral
