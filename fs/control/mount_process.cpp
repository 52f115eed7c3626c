#include "fs/control/mount_process.h"

#include <algorithm>
#include <fstream>
#include <map>
#include <set>
#include <sstream>

#include "base/process/process_scan.h"

namespace corral {

namespace {
class SocketOwners {
 public:
  /// /proc shows the name that ControlSocket has bound, and not the link that it made afterwards.
  explicit SocketOwners(const std::string& path) : ending_(" " + path + ".new") {}

  bool includes(const ScannedProcess& process) {
    const std::set<std::string>& sockets = sockets_in_namespace_of(process);
    // The supervisor keeps the socket for a successor.
    if (sockets.empty() || process.name() == "corral-restart") return false;
    return std::ranges::any_of(process.descriptors(),
                               [&](const std::string& link) { return sockets.contains(process.text_of(link)); });
  }

 private:
  const std::set<std::string>& sockets_in_namespace_of(const ScannedProcess& process) {
    constexpr int kInodeColumn = 7;
    const auto [known, is_new] = sockets_.try_emplace(process.text_of("ns/net"));
    if (!is_new || known->first.empty()) return known->second;
    std::ifstream table(process.directory() / "net/unix");
    for (std::string line; std::getline(table, line);) {
      if (!line.ends_with(ending_)) continue;
      std::istringstream columns(line);
      std::string inode;
      for (int column = 0; column < kInodeColumn; ++column)
        columns >> inode;
      known->second.insert("socket:[" + inode + "]");
    }
    return known->second;
  }

  std::string ending_;
  std::map<std::string, std::set<std::string>> sockets_;  ///< by network namespace
};
}  // namespace

std::optional<pid_t> find_mount_process(const std::string& socket_path, pid_t likely) {
  return scan_processes([socket_path, likely](ProcessScan& scan) -> std::optional<pid_t> {
    SocketOwners owners(socket_path);
    if (likely > 0 && owners.includes(scan.process(likely))) return likely;
    std::vector<pid_t> found;
    scan.for_each([&](const ScannedProcess& process) {
      // The exec(2) may wait for the hung mount.
      if (!process.is_in_exec() && owners.includes(process)) found.push_back(process.id());
    });
    return found.size() == 1 ? std::optional(found[0]) : std::nullopt;
  });
}

}  // namespace corral
