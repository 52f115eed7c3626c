#include "fs/mount/handover/this_program.h"

#include <cstdlib>
#include <filesystem>
#include <memory>

#include <sys/auxv.h>

#include "dlm/cluster/program_version.h"
#include "dlm/cluster/protocol_versions.h"
#include "fs/mount/handover/saved_mount.h"

namespace corral {

std::string describe_this_program() {
  const cluster::ProtocolVersions protocols;
  // Release 0.4.0 takes a program without the last three lines for an older one.
  return fmt::format("handover {} {} {} {}\nprogram {}\nlosses 1\noptions 1\nparallel 1\n", kHandoverVersion,
                     protocols.newest, protocols.older, cluster::program_version("mount.corral"), running_program());
}

std::string running_program(const std::string& process) {
  std::error_code ignored;
  return std::filesystem::read_symlink("/proc/" + process + "/exe", ignored);
}

std::string started_program() {
  const auto* given = reinterpret_cast<const char*>(getauxval(AT_EXECFN));  // NOLINT(performance-no-int-to-ptr)
  std::string path = given != nullptr ? given : "";
  if (path.empty() || path.starts_with("/proc/") || path.starts_with("/dev/fd/")) return running_program();
  if (path.starts_with('/')) return path;
  // Unlike getcwd(3), this returns $PWD if that is correct, and so keeps symlinks.
  const std::unique_ptr<char, decltype(&std::free)> directory(get_current_dir_name(), &std::free);
  return directory ? fmt::format("{}/{}", directory.get(), path) : running_program();
}

}  // namespace corral
