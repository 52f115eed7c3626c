#include "fs/mount/users/scan_commands.h"

#include <algorithm>
#include <array>
#include <cstdio>
#include <functional>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "base/process/filesystem_users.h"
#include "base/process/process_scan.h"
#include "fs/mount/users/loop_users.h"

namespace corral {

namespace {
std::string kill_and_list_loop_users(std::span<const std::string> arguments) {
  LoopDisk disk{.name = arguments[0], .backing = arguments[1], .image = std::nullopt};
  if (arguments.size() == 4) disk.image = {.file = arguments[2], .mount = arguments[3]};
  std::string lines;
  for (const pid_t process : kill_loop_users(disk))
    lines += fmt::format("{}\n", process);
  return lines;
}

std::string list_users_of(const std::string& directory) {
  std::string lines;
  for (const NamedProcess& user : processes_below(directory))
    lines += fmt::format("{}\n", user.process);
  return lines;
}

std::string list_open_files(ProcessScan& scan) {
  std::string fields;
  scan.for_each([&fields](const ScannedProcess& process) {
    const std::string name = process.name();
    for (const std::string& link : process.descriptors()) {
      const std::string path = process.text_of(link);
      if (!path.starts_with('/')) continue;
      const auto mount = std::ranges::find(process.mounts(), process.descriptor(link).mount, &MountEntry::id);
      const std::string device =
          mount == process.mounts().end() ? "" : fmt::format("{}:{}", mount->device_major, mount->device_minor);
      for (const std::string& field : {std::to_string(process.id()), name, device, path})
        fields += field + '\0';
    }
  });
  return fields;
}

/// A process cannot be reaped while an abandoned scan hangs in one of its threads. So a child does the work, and passes
/// the output with its length, because that thread would also keep the pipe open.
int print_from_child(const std::function<std::string()>& work) {
  // Nobody must take this for a mount process.
  prctl(PR_SET_NAME, "corral-scan");
  std::array<int, 2> ends{};
  const pid_t child = pipe2(ends.data(), O_CLOEXEC) == 0 ? fork() : -1;
  if (child < 0) {
    std::perror("mount.corral: cannot start a process");
    return 1;
  }
  if (child == 0) {
    const int nothing = open("/dev/null", O_RDWR);
    for (const int standard : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
      dup2(nothing, standard);
    const std::string output = work();
    const std::size_t bytes = output.size();
    std::FILE* pipe = fdopen(ends[1], "w");
    const bool sent = pipe != nullptr && std::fwrite(&bytes, sizeof(bytes), 1, pipe) == 1 &&
                      std::fwrite(output.data(), 1, bytes, pipe) == bytes && std::fclose(pipe) == 0;
    _exit(sent ? 0 : 1);
  }
  close(ends[1]);
  const std::unique_ptr<std::FILE, int (*)(std::FILE*)> pipe(fdopen(ends[0], "r"), std::fclose);
  if (std::size_t bytes = 0; pipe && std::fread(&bytes, sizeof(bytes), 1, pipe.get()) == 1) {
    std::string output(bytes, '\0');
    if (std::fread(output.data(), 1, bytes, pipe.get()) == bytes)
      return std::fwrite(output.data(), 1, bytes, stdout) == bytes && std::fflush(stdout) == 0 ? 0 : 1;
  }
  std::fputs("mount.corral: the scan of /proc was killed\n", stderr);
  return 1;
}
}  // namespace

std::optional<int> run_scan_command(std::span<const std::string> arguments) {
  const std::size_t count = arguments.size();
  if ((count == 3 || count == 5) && arguments[0] == "--kill-loop-users")
    return print_from_child([arguments] { return kill_and_list_loop_users(arguments.subspan(1)); });
  if (count == 2 && arguments[0] == "--list-users")
    return print_from_child([arguments] { return list_users_of(arguments[1]); });
  if (count == 1 && arguments[0] == "--list-open-files")
    return print_from_child([] { return scan_processes(list_open_files); });
  return std::nullopt;
}

}  // namespace corral
