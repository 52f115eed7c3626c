#include "tools/control/mount_process.h"

#include <filesystem>
#include <fstream>
#include <map>
#include <set>
#include <sstream>

#include "base/parse_number.h"

namespace corral {

namespace {
class SocketOwners {
 public:
  /// /proc shows the name that ControlSocket has bound, and not the link that it made afterwards.
  explicit SocketOwners(const std::string& path) : ending_(" " + path + ".new") {}

  bool includes(const std::filesystem::path& process) {
    const std::set<std::string>& sockets = sockets_in_namespace_of(process);
    std::string name;
    // The supervisor keeps the socket for a successor.
    if (sockets.empty() || !std::getline(std::ifstream(process / "comm"), name) || name == "corral-restart")
      return false;
    std::error_code error;
    for (std::filesystem::directory_iterator at(process / "fd", error), end; !error && at != end; at.increment(error))
      if (std::error_code closed; sockets.contains(std::filesystem::read_symlink(at->path(), closed))) return true;
    return false;
  }

 private:
  const std::set<std::string>& sockets_in_namespace_of(const std::filesystem::path& process) {
    constexpr int kInodeColumn = 7;
    std::error_code error;
    const auto [known, is_new] = sockets_.try_emplace(std::filesystem::read_symlink(process / "ns/net", error));
    if (!is_new || error) return known->second;
    std::ifstream table(process / "net/unix");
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
  SocketOwners owners(socket_path);
  if (likely > 0 && owners.includes("/proc/" + std::to_string(likely))) return likely;
  std::optional<pid_t> found;
  std::error_code error;
  for (std::filesystem::directory_iterator at("/proc", error), end; !error && at != end; at.increment(error)) {
    const auto process = parse_number<std::uint32_t>(at->path().filename().string());
    if (!process || !owners.includes(at->path())) continue;
    if (found) return std::nullopt;
    found = static_cast<pid_t>(*process);
  }
  return found;
}

}  // namespace corral
