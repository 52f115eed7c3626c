#include "base/disk/nvme/nvme.h"

#include "base/check.h"

namespace corral::nvme {

namespace {
constexpr std::uint32_t kWriteExclusiveRegistrantsOnly = 3;

void put_little(std::span<std::byte> data, std::size_t offset, std::uint64_t value) {
  CHECK_INVARIANT(offset + 8 <= data.size());
  for (std::size_t i = 0; i < 8; ++i)
    data[offset + i] = static_cast<std::byte>(value >> (8 * i));
}

const char* text_of(Status status) {
  switch (status) {
    case kInvalidOpcode:
      return " (invalid opcode)";
    case kInvalidField:
      return " (invalid field in command)";
    case kInternalError:
      return " (internal error)";
    case kHostIdInconsistent:
      return " (host identifier inconsistent format)";
    case kReservationConflict:
      return " (reservation conflict)";
    case kHostPathError:
      return " (path error)";
    default:
      return "";
  }
}

/// True if the command's outcome is unknown: it was aborted, or failed with a path error.
bool is_open(Status status) {
  constexpr Status kAbortRequested = 0x007, kQueueDeleted = 0x008;
  constexpr unsigned kPathRelated = 3;
  return status == kAbortRequested || status == kQueueDeleted || status >> 8 == kPathRelated;
}
}  // namespace

int error_code(Status status) {
  if (is_open(status)) return ECONNABORTED;
  switch (status) {
    case kReservationConflict:
      return EBADE;
    case kInvalidOpcode:
    case kInvalidField:
      return EOPNOTSUPP;
    default:
      return EIO;
  }
}

std::string describe(Status status) {
  return fmt::format("NVMe status {:03X}h{}", status, text_of(status));
}

Command register_key(Registration action, bool ignore_key, bool persist) {
  constexpr std::array kNames{"REGISTER", "UNREGISTER", "REPLACE"};
  constexpr std::uint32_t kPersist = 3U << 30;
  const auto number = static_cast<std::uint8_t>(action);
  return {
      .opcode = 0x0D, .cdw10 = number | (ignore_key ? 1U << 3 : 0) | (persist ? kPersist : 0), .name = kNames[number]};
}

Command acquire(Acquisition action) {
  constexpr std::array kNames{"ACQUIRE", "PREEMPT", "PREEMPT AND ABORT"};
  const auto number = static_cast<std::uint8_t>(action);
  return {.opcode = 0x11, .cdw10 = number | kWriteExclusiveRegistrantsOnly << 8, .name = kNames[number]};
}

Command release(Release action) {
  const auto number = static_cast<std::uint8_t>(action);
  return {.opcode = 0x15,
          .cdw10 = number | kWriteExclusiveRegistrantsOnly << 8,
          .name = action == Release::clear ? "CLEAR" : "RELEASE"};
}

Keys encode_keys(ReservationKey own, ReservationKey other) {
  Keys keys{};
  put_little(keys, 0, own.value);
  put_little(keys, 8, other.value);
  return keys;
}

Command report(std::size_t length_bytes, bool extended) {
  return {.opcode = 0x0E,
          .cdw10 = static_cast<std::uint32_t>(length_bytes / 4 - 1),
          .cdw11 = extended ? 1U : 0U,
          .name = "RESERVATION REPORT"};
}

Command identify_namespace() {
  return {.opcode = 0x06, .admin = true, .name = "IDENTIFY"};
}

Result<ReservationCapabilities> decode_identification(std::span<const std::byte> data) {
  constexpr std::size_t kCapabilitiesAt = 31;
  if (data.size() <= kCapabilitiesAt) return fail(EPROTO, "IDENTIFY gave {} bytes only", data.size());
  const auto flags = std::to_integer<unsigned>(data[kCapabilitiesAt]);
  if (flags == 0) return fail(EOPNOTSUPP, "the namespace has no reservations");
  return ReservationCapabilities{.persist_through_power_loss = (flags & 0x01) != 0,
                                 .write_exclusive_registrants_only = (flags & 0x08) != 0};
}

}  // namespace corral::nvme
