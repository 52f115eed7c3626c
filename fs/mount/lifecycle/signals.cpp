#include "fs/mount/lifecycle/signals.h"

#include <csignal>

#include "base/process/descriptor_table.h"

namespace corral {

namespace {
void cancel_start(MountParts& mount, const char* signal) {
  if (mount.state.is_ending()) return;
  mount.state.stop();
  mount.log.info("{}: not mounting {}", signal, mount.arguments.directory);
  if (mount.life) mount.life->give_up();
}

Task<void> unmount_in_kernel(MountParts& mount) {
  // Services may be using the volume.
  co_await mount.services.end();
  std::optional<Result<KernelMount::Unmounted>> unmounted;
  const auto unmount = [&] { unmounted = mount.kernel_mount.unmount(mount.log); };
  // umount(2) waits for this process's replies even after SIGKILL, so its thread must not have /dev/fuse. A user's
  // mount is ended by libfuse, which needs that descriptor.
  if (mount.kernel_mount.is_user_mount())
    co_await mount.helpers.run(unmount);
  else
    co_await run_with_own_descriptors(mount.loop, unmount);
  if (!*unmounted) {
    mount.log.error("{}; still mounted", unmounted->error().describe());
    mount.services.begin();
    co_return;
  }
  if (**unmounted == KernelMount::Unmounted::detached)
    mount.log.warning("{}: files are still open; their users get errors from now on", mount.arguments.directory);
  // Even after a complete unmount, another mount namespace or a blocked open may keep the superblock.
  mount.front->connection().disconnect();
}
}  // namespace

Result<> watch_signals(MountParts& mount) {
  TRY(mount.signals, mount.loop.watch_signals({SIGTERM, SIGINT, SIGUSR1}, [&mount](int signal) {
    if (signal == SIGUSR1) {
      if (mount.state.has_started())
        mount.log.info("statistics of {}: {}", mount.arguments.directory, mount.front->connection().statistics());
      return;
    }
    const char* name = signal == SIGTERM ? "SIGTERM" : "SIGINT";
    if (!mount.state.has_started()) return cancel_start(mount, name);
    if (mount.is_leaving()) return;
    mount.log.info("{}: unmounting {}", name, mount.arguments.directory);
    mount.leaving.spawn(unmount_in_kernel(mount));
  }));
  return {};
}

}  // namespace corral
