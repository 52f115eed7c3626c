#include "base/disk/scsi/optional_commands.h"

#include <cerrno>

namespace corral::scsi {

namespace {
bool is_optional(const Command& command) {
  switch (command.cdb[0]) {
    case 0x12:  // INQUIRY, if the EVPD bit asks for a page
      return (command.cdb[1] & 1) != 0;
    case 0x5E:  // PERSISTENT RESERVE IN, if the service action is REPORT CAPABILITIES
      return (command.cdb[1] & 0x1F) == 2;
    case 0x42:  // UNMAP
    case 0x5A:  // MODE SENSE(10)
    case 0x93:  // WRITE SAME(16)
    case 0x9E:  // READ CAPACITY(16)
    case 0xA3:  // REPORT SUPPORTED OPERATION CODES
      return true;
    default:
      return false;
  }
}
}  // namespace

bool is_unexplained_refusal(const Command& command, const Outcome& outcome) {
  return outcome.status == Status::check_condition && outcome.sense.key == 0 && is_optional(command);
}

int final_error_code(const Command& command, const Outcome& outcome) {
  return is_unexplained_refusal(command, outcome) ? EOPNOTSUPP : error_code(outcome);
}

Task<Result<Outcome>> execute_until_explained(Transport& transport, Command command, std::span<std::byte> data) {
  for (int attempt = 1;; ++attempt) {
    Result<Outcome> outcome = co_await transport.execute(command, data);
    if (!outcome || !is_unexplained_refusal(command, *outcome) || attempt == kUnexplainedAttempts) co_return outcome;
  }
}

}  // namespace corral::scsi
