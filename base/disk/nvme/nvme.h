/// Encodes NVMe reservation commands, decodes their status, and defines the transport interface. No I/O.
///
/// Sources: NVMe Base Specification 2.0: status field 3.3.3.2.1, Identify Namespace (NVM Command Set 4.1.5.1),
/// Reservation Register 7.3, Report 7.4, Acquire 7.2, Release 7.5. All integers are little-endian.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <span>
#include <string>

#include "base/async/task.h"
#include "base/disk/reservation.h"
#include "base/result.h"

namespace corral::nvme {

struct Command {
  std::uint8_t opcode = 0;
  bool admin = false;  ///< for the controller's admin queue
  std::uint32_t cdw10 = 0;
  std::uint32_t cdw11 = 0;
  const char* name = "";  ///< for messages
};

/// Status code type and status code, as (type << 8 | code); 0 is success.
using Status = std::uint16_t;
inline constexpr Status kSuccess = 0x000;
inline constexpr Status kInvalidOpcode = 0x001;
inline constexpr Status kInvalidField = 0x002;
inline constexpr Status kInternalError = 0x006;
inline constexpr Status kHostIdInconsistent = 0x018;
inline constexpr Status kReservationConflict = 0x083;
inline constexpr Status kHostPathError = 0x370;

/// EBADE for a reservation conflict, EOPNOTSUPP for an invalid opcode or field, ECONNABORTED if a path error leaves the
/// outcome unknown, and otherwise EIO.
int error_code(Status status);
std::string describe(Status status);

/// A path to one namespace.
class Transport {
 public:
  virtual ~Transport() = default;
  virtual const std::string& name() const = 0;
  /// Sends the command once, without retries. `data` is the transfer buffer, and must stay valid until the task ends.
  /// ECONNABORTED means that the command may or may not have been executed.
  virtual Task<Result<Status>> execute(Command command, std::span<std::byte> data) = 0;
};

/// Reservation actions, numbered as in RREGA, RACQA and RRELA.
enum class Registration : std::uint8_t { add = 0, remove = 1, replace = 2 };
enum class Acquisition : std::uint8_t { acquire = 0, preempt = 1, preempt_and_abort = 2 };
enum class Release : std::uint8_t { release = 0, clear = 1 };

/// `ignore_key` replaces the host's current key, whatever it is (IEKEY). `persist` enables persistence through power
/// loss, and false leaves that setting unchanged (CPTPL).
Command register_key(Registration action, bool ignore_key, bool persist);
/// Both use the type "write exclusive, registrants only".
Command acquire(Acquisition action);
Command release(Release action);
/// The host's current key, and then the new or preempted key. RELEASE has only the first.
using Keys = std::array<std::byte, 16>;
Keys encode_keys(ReservationKey own, ReservationKey other);

/// `extended` selects 128-bit host identifiers.
Command report(std::size_t length_bytes, bool extended);

inline constexpr std::size_t kIdentifyBytes = 4096;
Command identify_namespace();
/// Fails with EOPNOTSUPP if the namespace does not support reservations.
Result<ReservationCapabilities> decode_identification(std::span<const std::byte> data);

}  // namespace corral::nvme
