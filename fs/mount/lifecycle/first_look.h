/// What mount.corral must know of a volume before it starts: whether to join a cluster, and with which options.
///
/// The options decide whether a supervisor is forked, which must precede every thread. A child process therefore opens
/// the device, which others may be using.
#pragma once

#include <string>

#include "base/async/event_loop.h"
#include "dlm/cluster/net/absence_note.h"
#include "fs/mount/options/mount_arguments.h"

namespace corral {

struct FirstLook {
  bool clustered = false;  ///< as the options or the superblock say
  std::string volume_options;
};

/// Blocks. This process must have a single thread.
Result<FirstLook> take_first_look(const MountArguments& arguments);

/// The same in a process that runs already.
Task<Result<FirstLook>> open_and_look(EventLoop& loop, const MountArguments& arguments);

/// Where the nodes listen, as the cluster area says.
Task<Result<cluster::Contacts>> read_contacts(EventLoop& loop, std::string device);

/// A mount that serves waits for a refused thread. A new one would wait without a word.
Result<> check_can_start_threads();

}  // namespace corral
