#include "fs/node/recovery_hook.h"

#include <cerrno>
#include <cstring>

#include <linux/magic.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "base/process/trusted_program.h"
#include "base/quoted.h"

namespace corral {

Result<> check_recovery_hook(const std::string& path) {
  struct stat file{};
  struct statfs filesystem{};
  if (stat(path.c_str(), &file) != 0 || statfs(path.c_str(), &filesystem) != 0)
    return fail(errno, "option recovery_hook={}: {}", path, std::strerror(errno));
  if (!S_ISREG(file.st_mode) || access(path.c_str(), X_OK) != 0)
    return fail(EACCES, "option recovery_hook={}: not an executable file", path);
  if (filesystem.f_type == FUSE_SUPER_MAGIC)
    return fail(EINVAL,
                "option recovery_hook={}: the file is on a FUSE filesystem, which may block during a recovery; copy "
                "it to a local disk",
                path);
  if (const Result<> trusted = check_program_trusted(path); !trusted)
    return std::unexpected(trusted.error().within("option recovery_hook"));
  return {};
}

Task<void> run_recovery_hook(ProgramRunner& programs, RecoveryHook hook, std::string dead, std::string json,
                             Logger log) {
  log.info("the recovery of node {} waits for the recovery hook {}", dead, hook.path);
  const Result<ProgramRun> run = co_await programs.run(hook.path, json + "\n", hook.timeout, {});
  if (run && run->exit_status == 0) co_return;
  const std::string why = run ? fmt::format("{}: exit status {}, output {}", hook.path, run->exit_status,
                                            corral::quoted(run->output.substr(0, run->output.find('\n'))))
                              : run.error().describe();
  log.warning("the recovery hook failed, and the recovery of node {} continues: {}", dead, why);
}

}  // namespace corral
