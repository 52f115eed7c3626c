/// The recovery hook: an operator's executable that runs on this node after another node has died, and before any node
/// gets one of the dead node's locks. An NFS server uses it to enter its grace period.
///
/// Each node runs its own hook, and its lock manager enters the view without the dead node only afterwards
/// (ClusterNode::view_installed). Lock recovery starts with a barrier over all members (dlm/engine/recovery.h), and the
/// replay waits for lock recovery. So the cluster waits for every hook, with no message of its own and no role for the
/// leader. A node that dies during its hook is one more dead node in the next view.
#pragma once

#include <string>

#include "base/log.h"
#include "base/process/program_runner.h"
#include "fs/node/node_settings.h"

namespace corral {

/// Checks at mount time that the hook can run during a recovery. The error names the mount option.
Result<> check_recovery_hook(const std::string& path);

/// Returns when the hook has exited, or was killed at its timeout. A failure is only logged: the recovery must
/// continue. `dead` names the node for the log, and `json` is the hook's input.
Task<void> run_recovery_hook(ProgramRunner& programs, RecoveryHook hook, std::string dead, std::string json,
                             Logger log);

}  // namespace corral
