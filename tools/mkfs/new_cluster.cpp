#include "tools/mkfs/new_cluster.h"

#include <unistd.h>

#include "base/check.h"
#include "base/disk/dm/underlying_disks.h"

namespace corral::mkfs {

cluster::Secret new_secret() {
  cluster::Secret secret;
  CHECK_INVARIANT(getentropy(secret.data(), secret.size()) == 0);
  return secret;
}

cluster::Header new_cluster(const std::string& device) {
  cluster::Header header;
  if (may_fail_over(device)) header.settings.failure_timeout_ms = kMultipathFailureTimeoutMs;
  // Fails for more than 256 bytes at a time only.
  CHECK_INVARIANT(getentropy(header.cluster.data(), header.cluster.size()) == 0);
  header.secret = new_secret();
  header.cluster[6] = static_cast<std::uint8_t>((header.cluster[6] & 0x0F) | 0x40);
  header.cluster[8] = static_cast<std::uint8_t>((header.cluster[8] & 0x3F) | 0x80);
  return header;
}

}  // namespace corral::mkfs
