#include "base/result.h"

#include <system_error>

#include "base/quoted.h"

namespace corral {

std::string Error::describe() const {
  return message_.empty() ? std::generic_category().message(code_) : escaped(message_);
}

Error Error::within(const std::string& context) const {
  // What failed deeper down often names the device already.
  if (message_.starts_with(context + ": ")) return *this;
  return Error(code_, fmt::format("{}: {}", context, describe()), kind_);
}

}  // namespace corral
