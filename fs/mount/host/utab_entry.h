/// A mount's line in libmount's table of userspace options, /run/mount/utab.
///
/// systemd unmounts a filesystem before it stops the network only if it finds _netdev there, whatever fstab says
/// (mount_add_default_dependencies() in src/core/mount.c). libmount joins a line to a mount by source, root and target
/// (mnt_table_merge_user_fs() in libmount/src/tab_parse.c). mount(8) writes the source that it was given, and the
/// kernel often has another one: /dev/loopN or /dev/dm-N. So the mount writes a line with the kernel's source itself.
///
/// The line also has helper=corral, without which umount(8) would not run umount.corral.
///
/// A remount replaces the options of the last line with its target, and so would drop helper=corral
/// (update_modify_options() in libmount/src/tab_update.c). From util-linux 2.40 that happens even after a helper has
/// done the remount. A spare line therefore follows the mount's line. It matches no mount, and takes that rewrite.
///
/// libmount's own functions can remove a line only by its target, which may be the next mount's by then.
#pragma once

#include <string>

#include "base/result.h"

namespace corral {

class UtabEntry {
 public:
  UtabEntry() = default;
  ~UtabEntry() { remove(); }
  UtabEntry(const UtabEntry&) = delete;
  UtabEntry& operator=(const UtabEntry&) = delete;

  /// Replaces the line that this object wrote before. To be called before mount(2): systemd reads both tables as soon
  /// as the kernel's changes.
  Result<> write(const std::string& source, const std::string& target, bool needs_network);
  /// Removes the line, unless umount(8) has.
  void remove();
  /// For the cover of a dead mount (dead_mount.h), whose line no process owns. Gives `new_source` the options of the
  /// line for `source`, if there is one. Failures do not stop a mount, and are ignored.
  static void copy(const std::string& source, const std::string& target, const std::string& new_source);
  static void erase(const std::string& source, const std::string& target);
  /// For a process that continues the mount.
  const std::string& line() const { return written_; }
  void adopt(std::string line);
  /// Whether the line with this start has _netdev.
  static bool needs_network(const std::string& line);

 private:
  std::string written_;  ///< the start of the line, up to the options; empty: there is none
};

}  // namespace corral
