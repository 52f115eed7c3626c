#include "base/result.h"

#include <system_error>

#include "base/quoted.h"

namespace corral {

Error::Error(int code, std::string message, ErrorKind kind) : code_(code), kind_(kind), message_(std::move(message)) {}
Error::Error(const Error& other) = default;
Error::Error(Error&& other) noexcept = default;
Error& Error::operator=(const Error& other) = default;
Error& Error::operator=(Error&& other) noexcept = default;
Error::~Error() = default;

std::unexpected<Error> fail(int code) {
  return std::unexpected(Error(code));
}

std::unexpected<Error> detail::fail_formatted(int code, ErrorKind kind, fmt::string_view format,
                                              fmt::format_args args) {
  return std::unexpected(Error(code, fmt::vformat(format, args), kind));
}

std::string Error::describe() const {
  // The block layer reports this SCSI status as EBADE (blk_errors in block/blk-core.c).
  if (message_.empty() && code_ == EBADE) return "reservation conflict";
  return message_.empty() ? std::generic_category().message(code_) : escaped(message_);
}

Error Error::within(const std::string& context) const {
  // What failed deeper down often names the device already.
  if (message_.starts_with(context + ": ")) return *this;
  return Error(code_, fmt::format("{}: {}", context, describe()), kind_);
}

}  // namespace corral
