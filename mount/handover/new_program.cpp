#include "mount/handover/new_program.h"

#include <cstring>
#include <sstream>

#include <fcntl.h>
#include <sys/stat.h>

#include "base/spawned_programs.h"
#include "cluster/program_version.h"
#include "mount/handover/saved_mount.h"

namespace corral {

namespace {
constexpr Duration kLongestCheck = std::chrono::seconds(10);

bool is_same_file(int descriptor, const std::string& path) {
  struct stat opened{};
  struct stat named{};
  return fstat(descriptor, &opened) == 0 && stat(path.c_str(), &named) == 0 && opened.st_dev == named.st_dev &&
         opened.st_ino == named.st_ino;
}
}  // namespace

std::string describe_this_program() {
  const cluster::ProtocolVersions protocols;
  return fmt::format("handover {} {} {} {}\n", kHandoverVersion, protocols.newest, protocols.older,
                     cluster::program_version("mount.corral"));
}

Task<Result<NewProgram>> check_new_program(EventLoop& loop, std::string path, std::vector<std::string> arguments,
                                           std::vector<cluster::Speaker> members) {
  NewProgram program{.file = FileDescriptor(open(path.c_str(), O_PATH | O_CLOEXEC)), .version = {}};
  if (!program.file) co_return fail(errno, "{}: {}", path, std::strerror(errno));
  arguments.front() = kCheckHandover;
  SpawnedPrograms programs(loop);
  CO_TRY(const ProgramRun run, co_await programs.run(path, std::move(arguments), "", kLongestCheck));
  std::istringstream words(run.output);
  std::string word;
  std::uint32_t version = 0;
  std::uint32_t newest = 0;
  unsigned older = 0;
  if (run.exit_status != 0 || !(words >> word >> version >> newest >> older) || word != "handover")
    co_return fail(ENOEXEC, "{} cannot take over a mount with these options; it exited with status {}{}{}", path,
                   run.exit_status,
                   run.output.empty() ? "" : " and said: ", run.output.substr(0, run.output.find('\n')));
  if (version != kHandoverVersion)
    co_return fail(EPROTO,
                   "{} uses handover version {}, and the running program uses {}; unmount and mount again instead",
                   path, version, kHandoverVersion);
  const cluster::ProtocolVersions protocols{newest, static_cast<std::uint8_t>(older)};
  for (const cluster::Speaker& member : members)
    if (!cluster::common_version(protocols, member.versions))
      co_return fail(EPROTONOSUPPORT, "{} supports protocol {}, and node {} supports {}; upgrade that node first", path,
                     protocols.describe(), member.name, member.versions.describe());
  if (!is_same_file(program.file.get(), path)) co_return fail(EAGAIN, "{} has just been replaced; try again", path);
  std::getline(words >> std::ws, program.version);
  co_return program;
}

}  // namespace corral
