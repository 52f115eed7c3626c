#include "fs/mount/options/foreign_options.h"

#include <algorithm>
#include <array>
#include <string>

namespace corral {

namespace {
using Fate = ForeignOption::Fate;

struct Known {
  std::string_view option;  ///< "name", whatever its value, or "name=value"
  ForeignOption meaning;
};

constexpr std::string_view kWithdraws = "after an error the mount gives I/O errors for everything, reading included";

/// Sources: ext4(5), xfs(5), mount.ocfs2(8), and fs/gfs2/ops_fstype.c (gfs2_param_errors) for errors=deactivate.
constexpr std::array kKnown{
    Known{"errors=deactivate", {Fate::same, "errors=withdraw"}},
    Known{"errors=remount-ro", {Fate::same, "errors=withdraw", kWithdraws}},
    Known{"errors=continue", {Fate::same, "errors=withdraw", kWithdraws}},
    // Features that are always on.
    Known{"user_xattr", {Fate::same}},
    Known{"attr2", {Fate::same}},
    Known{"inode64", {Fate::same}},
    Known{"i_version", {Fate::same}},
    Known{"nogrpid", {Fate::same}},
    Known{"sysvgroups", {Fate::same}},
    // Options that /proc/mounts shows for our mounts, which mount(8) passes back on a remount.
    Known{"allow_other", {Fate::same}},
    Known{"default_permissions", {Fate::same}},
    Known{"user_id", {Fate::same}},
    Known{"group_id", {Fate::same}},
    Known{"blksize", {Fate::same}},
    Known{"max_read", {Fate::same}},
    Known{"wsync", {Fate::same, "dirsync"}},
    Known{"usrquota", {Fate::same, "quota=on"}},
    Known{"grpquota", {Fate::same, "quota=on"}},
    Known{"usrjquota", {Fate::same, "quota=on"}},
    Known{"grpjquota", {Fate::same, "quota=on"}},
    Known{"uquota", {Fate::same, "quota=on"}},
    Known{"gquota", {Fate::same, "quota=on"}},
    Known{"qnoenforce", {Fate::same, "quota=account"}},
    Known{"uqnoenforce", {Fate::same, "quota=account"}},
    Known{"gqnoenforce", {Fate::same, "quota=account"}},
    Known{"nouser_xattr", {Fate::refused, "extended attributes cannot be switched off: leave it out"}},
    Known{"grpid", {Fate::refused, "set the setgid bit on the directories instead (chmod g+s)"}},
    Known{"bsdgroups", {Fate::refused, "set the setgid bit on the directories instead (chmod g+s)"}},
    Known{"prjquota", {Fate::refused, "directory quotas need no option: leave it out, and use corral quota set"}},
    Known{"pquota", {Fate::refused, "directory quotas need no option: leave it out, and use corral quota set"}},
    Known{"pqnoenforce", {Fate::refused, "directory quotas need no option: leave it out, and set a limit of 0"}},
    Known{"logdev", {Fate::refused, "journals are always stored on the volume: leave it out"}},
    Known{"journal_path", {Fate::refused, "journals are always stored on the volume: leave it out"}},
    Known{"journal_dev", {Fate::refused, "journals are always stored on the volume: leave it out"}},
    Known{"meta", {Fate::refused, "the volume's system files are shown by corral dump"}},
    Known{"uid", {Fate::refused, "each file stores its own owner: leave it out, and use chown"}},
    Known{"gid", {Fate::refused, "each file stores its own group: leave it out, and use chgrp"}},
    Known{"umask", {Fate::refused, "each file stores its own mode: leave it out, and use chmod"}},
    // Names that release 0.4.0 accepted. A volume could not store them.
    Known{"follow", {Fate::refused, "its name is now cpu_affinity"}},
    Known{"nofollow", {Fate::refused, "its name is now nocpu_affinity"}},
};

constexpr std::array kIgnored{
    // ext4
    "jqfmt", "stripe", "delalloc", "nodelalloc", "auto_da_alloc", "noauto_da_alloc", "journal_checksum",
    "nojournal_checksum", "journal_async_commit", "journal_ioprio", "inode_readahead_blks", "max_batch_time",
    "min_batch_time", "init_itable", "noinit_itable", "dioread_lock", "dioread_nolock", "block_validity",
    "noblock_validity", "bsddf", "resuid", "resgid", "max_dir_size_kb", "orlov", "oldalloc", "bh", "nobh",
    "prefetch_block_bitmaps", "no_prefetch_block_bitmaps", "mblk_io_submit", "nomblk_io_submit",
    // XFS
    "inode32", "noattr2", "allocsize", "largeio", "nolargeio", "swalloc", "logbufs", "logbsize", "ikeep", "noikeep",
    "noalign", "sunit", "swidth", "filestreams", "nouuid", "lifetime",
    // OCFS2
    "heartbeat", "intr", "nointr", "datavolume", "atime_quantum", "preferred_slot", "localalloc", "resv_level",
    "dir_resv_level", "coherency", "cluster_stack",
    // Any filesystem: the kernel no longer has mandatory locks.
    "mand"};
}  // namespace

ForeignOption find_foreign_option(std::string_view name, std::string_view value) {
  const std::string whole = std::string(name) + '=' + std::string(value);
  for (const std::string_view option : {std::string_view(whole), name}) {
    const auto* found = std::ranges::find(kKnown, option, &Known::option);
    if (found != kKnown.end()) return found->meaning;
  }
  const bool ignored = std::ranges::find(kIgnored, name) != kIgnored.end();
  return {.fate = ignored ? Fate::ignored : Fate::unknown};
}

}  // namespace corral
