/// Moves a daemon out of its caller's systemd unit, into a transient scope.
///
/// systemd kills all processes of a unit when it stops that unit: a login session, a configuration agent, Pacemaker.
/// A mount must outlive those. At shutdown, its scope gives this order:
///
///     units after remote-fs.target, or with RequiresMountsFor=
///     the mount unit, which systemd makes for every mount that it sees; umount.corral waits for other users
///     the scope; SIGTERM ends a mount that a bind mount or a container has kept alive
///     the network, iSCSI and multipathd
///
/// A process calls these functions before it starts threads or companions, which then inherit the cgroup.
#pragma once

#include <span>
#include <string>

#include <sys/types.h>

#include "base/result.h"

namespace corral {

/// Whether /etc/fstab or a mount unit lacks _netdev for this directory, so that systemd would stop the network first.
/// corral@.service has an ordering of its own, which corral-remount@.service keeps when it replaces a dead mount.
Result<bool> is_unmounted_after_network(const std::string& directory);

/// For the daemon that `starter`, the mount.corral command, has forked. It stays where it is without systemd, in a
/// mount namespace or chroot of the caller's, and in a unit that exists to run this mount.
///
/// Returns true if the mount must have the option _netdev. systemd would otherwise unmount it after the network has
/// stopped, which contradicts the scope's ordering.
Result<bool> leave_callers_unit(const std::string& directory, pid_t starter);

/// `mount.corral --run-in-scope DESCRIPTION PROGRAM ARGUMENT...` is for the daemons of the Proxmox VE plugin.
inline constexpr const char* kRunInScope = "--run-in-scope";
/// Executes the program in a scope that stops between remote-fs.target and the network. Returns only after an error.
Error run_in_scope(const std::string& description, std::span<char* const> command);

}  // namespace corral
