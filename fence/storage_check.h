/// Checks before each mount that the disk's reservations would really fence a node. Storage may accept every
/// reservation command, and yet
///
/// - keep separate registrations on each of its controllers, so that a fence on one leaves the other open;
/// - see two hosts as one I_T nexus, so that one host's registration replaces the other's;
/// - execute the writes of a host that is not registered. That is tested only where a refused write is harmless.
///
/// The check changes no registration, so a refused mount disturbs no node. It refuses only on evidence: a living
/// member without a key, another node's key on this nexus, or a write that has landed. FencingMonitor continues the
/// watch.
#pragma once

#include <functional>
#include <string>

#include "fence/fencing.h"

namespace corral {

/// Writes one sector of the volume's device.
using WriteSector = std::function<Task<Result<>>(std::uint64_t offset_bytes, WriteSpan sector)>;

struct StorageCheck {
  cluster::Header header;
  std::uint32_t journals = 0;
  std::uint64_t nonce = 0;  ///< a random number
  /// Sends the write that the disk should refuse (fence/probe_writer.h). If it is empty, no such write is sent.
  WriteSector write_probe{};
};

/// Sends the probe as an ordinary write of the device, which must outlive the result.
WriteSector direct_writer(Device& device);

/// Fails with ENOTSUP, the cause and the alternatives if the disk cannot fence. It does nothing if the cluster fences
/// in another way. It takes a failure timeout if a living member's key is missing.
Task<Result<>> check_storage(FencingParts parts, StorageCheck check);

/// The error for a node that writes to the disk although this host sees no key of it.
Error writes_without_key(const std::string& node);

}  // namespace corral
