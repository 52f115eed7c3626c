/// Commands that Corral can do without, and targets that refuse them without saying why.
///
/// A target should refuse a command or a page that it lacks with ILLEGAL REQUEST. Some, such as istgt, reply CHECK
/// CONDITION without sense data. That reply may also be a passing fault, so the command is sent a few times. If an
/// optional command gets it each time, the target counts as lacking that command.
#pragma once

#include "base/disk/scsi/scsi.h"

namespace corral::scsi {

/// How often an optional command is sent before an unexplained refusal is final.
inline constexpr int kUnexplainedAttempts = 4;

/// Whether the command is optional, and has ended with CHECK CONDITION and no sense data or the sense key NO SENSE.
/// SYNCHRONIZE CACHE does not count as optional, because a flush that is wrongly left out loses data.
bool is_unexplained_refusal(const Command& command, const Outcome& outcome);

/// error_code() for the last attempt at a command. An unexplained refusal gives EOPNOTSUPP.
int final_error_code(const Command& command, const Outcome& outcome);

/// Transport::execute(), which is repeated after an unexplained refusal.
Task<Result<Outcome>> execute_until_explained(Transport& transport, Command command, std::span<std::byte> data);

}  // namespace corral::scsi
