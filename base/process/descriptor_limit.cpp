#include "base/process/descriptor_limit.h"

#include <algorithm>

#include <sys/resource.h>
#include <sys/select.h>

namespace corral {

namespace {
/// No common default has this value. So it also shows, in the program after an upgrade, that the limit was raised.
constexpr rlim_t kWantedDescriptors = 65'000;

rlimit read_descriptor_limit() {
  rlimit limit{};
  getrlimit(RLIMIT_NOFILE, &limit);
  return limit;
}
}  // namespace

void raise_descriptor_limit() {
  const rlimit before = read_descriptor_limit();
  if (before.rlim_cur >= kWantedDescriptors) return;
  const rlimit wanted{.rlim_cur = kWantedDescriptors, .rlim_max = std::max(before.rlim_max, kWantedDescriptors)};
  const rlimit allowed{.rlim_cur = before.rlim_max, .rlim_max = before.rlim_max};
  if (setrlimit(RLIMIT_NOFILE, &wanted) != 0) setrlimit(RLIMIT_NOFILE, &allowed);
}

void lower_descriptor_limit() {
  rlimit limit = read_descriptor_limit();
  if (limit.rlim_cur != kWantedDescriptors) return;
  limit.rlim_cur = FD_SETSIZE;
  setrlimit(RLIMIT_NOFILE, &limit);
}

std::size_t descriptor_limit() {
  return read_descriptor_limit().rlim_cur;
}

}  // namespace corral
