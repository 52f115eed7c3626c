#include "base/process/lock_table.h"

#include <fstream>
#include <sstream>

#include <sys/sysmacros.h>

namespace corral {

namespace {
/// A line is "1: FLOCK  ADVISORY  WRITE 4711 fd:01:1234 0 EOF". A waiter has "->" before the type (proc_locks(5)).
std::vector<LockEntry> read_lock_lines(const std::string& path, std::string_view prefix) {
  std::vector<LockEntry> locks;
  std::ifstream table(path);
  for (std::string line; std::getline(table, line);) {
    if (!line.starts_with(prefix)) continue;
    std::istringstream fields(line.substr(prefix.size()));
    LockEntry lock;
    std::string skipped;
    unsigned major = 0;
    unsigned minor = 0;
    char colon = 0;
    fields >> skipped >> lock.type >> skipped >> skipped >> lock.process;
    fields >> std::hex >> major >> colon >> minor >> colon >> std::dec >> lock.inode;
    lock.device = makedev(major, minor);
    if (fields && lock.type != "->") locks.push_back(std::move(lock));
  }
  return locks;
}
}  // namespace

std::vector<LockEntry> read_lock_table() {
  return read_lock_lines("/proc/locks", "");
}

std::vector<LockEntry> read_descriptor_locks(const std::string& fdinfo) {
  return read_lock_lines(fdinfo, "lock:");
}

}  // namespace corral
