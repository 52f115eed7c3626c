/// gRPC status codes in an Error.
///
/// The CSI specification gives most codes an exact meaning. An errno therefore never becomes one of those by accident:
/// a missing device must not read as "the volume does not exist". Only refuse() chooses a code.
#pragma once

#include <cerrno>
#include <system_error>

#include "base/result.h"

namespace corral::csi {

/// The values are those of gRPC's doc/statuscodes.md.
enum class Status {
  invalid_argument = 3,
  not_found = 5,
  already_exists = 6,
  resource_exhausted = 8,
  failed_precondition = 9,
  aborted = 10,
  out_of_range = 11,
  unimplemented = 12,
  internal = 13,
  unavailable = 14,
};

/// Error codes above this are a Status. No errno is as large.
constexpr int kStatusBase = 10000;

template <class... Args>
std::unexpected<Error> refuse(Status status, fmt::format_string<Args...> format, Args&&... args) {
  return fail(kStatusBase + static_cast<int>(status), format, std::forward<Args>(args)...);
}

/// The error of the system call that has just failed: "what: reason".
template <class... Args>
std::unexpected<Error> fail_errno(fmt::format_string<Args...> format, Args&&... args) {
  const int code = errno;
  return fail(code, "{}: {}", fmt::format(format, std::forward<Args>(args)...), std::generic_category().message(code));
}

/// After EIO the outcome of a change is unknown. UNAVAILABLE makes the provisioner repeat the call even if the claim
/// has been deleted meanwhile (checkError() in external-provisioner's pkg/controller/controller.go).
inline Status status_of(const Error& error) {
  const int code = error.code();
  if (code > kStatusBase) return static_cast<Status>(code - kStatusBase);
  if (code == ENOSPC || code == EDQUOT) return Status::resource_exhausted;
  if (code == EIO || code == ENOTCONN || code == ECONNABORTED) return Status::unavailable;
  return Status::internal;
}

}  // namespace corral::csi
