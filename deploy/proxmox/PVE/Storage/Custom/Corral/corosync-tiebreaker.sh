#!/bin/sh
# The tiebreaker of mount.corral(8) on Proxmox VE. It fails on a cluster's host that lacks Corosync's quorum, because
# that host cannot start guests, and HA resets it.
#
# By corosync-quorumtool(8), -s exits with 0 if the host is quorate, with 2 if it is not, and with 1 after an error.

corosync-quorumtool -s >/dev/null 2>&1
case $? in
  0) exit 0 ;;
  2) echo "Corosync has no quorum on this host" ;;
  *)
    # A host outside a cluster runs no Corosync.
    [ -e /etc/corosync/authkey ] || exit 0
    echo "Corosync does not reply on this host"
    ;;
esac
exit 1
