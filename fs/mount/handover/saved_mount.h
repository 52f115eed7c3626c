/// The state with which a process continues another one's mount. docs/internals/SPEC.md, "Handover", has the format.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "fs/fuse/state/saved_front.h"
#include "fs/mount/host/kernel_mount.h"
#include "fs/mount/host/mapped_files.h"
#include "fs/node/saved_node.h"
#include "fs/services/saved_service.h"

namespace corral {

/// It covers this state, the ledger and the other shared memory. Raise it with every change to any of them.
inline constexpr std::uint32_t kHandoverVersion = 1;

/// What only an upgrade can pass on.
struct SavedUpgrade {
  std::string id;       ///< chosen by the command that waits for the result
  std::string version;  ///< of the program that has saved this
  Time paused_at{};
  SavedFront front;
  std::optional<SavedNode> node;
  std::uint64_t nexus = 0;  ///< DeviceInheritance::nexus
  std::vector<SavedService> services;
  std::string events;  ///< EventHistory::answer()
  pid_t guard = -1;
  std::vector<pid_t> children;  ///< those that nothing else will wait for
};

struct SavedMount {
  std::string device;
  std::string directory;
  std::string program;  ///< the path at which upgrades find the installed program
  VolumeIdentity volume;
  KernelMount::Saved kernel;
  SavedConnection connection;
  MappedFiles::Saved maps;
  std::optional<SavedUpgrade> upgrade{};
};

std::string encode_saved_mount(const SavedMount& saved);
/// Puts the bytes into a file in memory.
Result<FileDescriptor> store_saved_mount(const std::string& bytes);
/// The bytes of such a file.
Result<std::string> read_stored_state(int file);
/// Fails with EPROTO if the file has another version or is damaged.
Result<SavedMount> load_saved_mount(int file);

}  // namespace corral
