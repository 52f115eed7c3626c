#include "fs/mount/lifecycle/mount_service.h"

#include <csignal>

#include "fs/mount/host/remount_watch.h"
#include "fs/mount/host/shortage_watch.h"
#include "fs/mount/lifecycle/start.h"
#include "fs/mount/lifecycle/take_over.h"
#include "fs/mount/users/loss_files.h"
#include "fs/mount/users/subleases.h"

namespace corral {

MountService::MountService(MountArguments arguments, LogSink& log, Origin origin)
    : inheritance_(std::move(origin.inheritance)),
      clustered_(std::move(origin.clustered)),
      mount_(std::move(arguments), log, std::move(origin.command_line), std::move(origin.supervisor),
             inheritance_.get()) {
  mount_.killed_at_start = std::move(origin.killed);
  if (!origin.crashed) return;
  mount_.crashed_volume = origin.crashed->volume;
  mount_.kernel_mount.adopt_claim(std::move(origin.claim));
  mount_.upgrade.inherit(*origin.crashed);
}

MountService::~MountService() = default;

Result<> MountService::run(std::function<void()> ready) {
  std::signal(SIGPIPE, SIG_IGN);
  std::signal(SIGHUP, SIG_IGN);
  return mount_.loop.run_until_done(serve(std::move(ready)));
}

Task<Result<>> MountService::serve(std::function<void()> ready) {
  const ShortageWatch shortages(mount_.loop, mount_.log);
  Result<> mounted;
  std::unique_ptr<Predecessor> predecessor;
  if (inheritance_) {
    CO_TRY(predecessor, co_await take_over(mount_, std::move(inheritance_)));
  } else {
    CO_TRY_VOID(co_await mount_volume(mount_, clustered_));
    mounted = co_await mount_in_kernel(mount_);
  }
  if (mounted) {
    // After a crash, no request may be served before this has begun.
    rejoining_.spawn(rejoin_.run(std::move(predecessor)));
    RemountWatch remounts(mount_.loop, mount_.helpers, mount_.kernel_mount.device_number(), mount_.arguments.directory,
                          std::bind_front(&MountParts::remounted, &mount_));
    if (const Result<> watched = co_await remounts.start(); !watched)
      mount_.log.warning("{}", watched.error().describe());
    ready();
    co_await mount_.front->connection().ended();
  }
  co_await mount_.stop_sync_device();
  // An unmount triggered by a signal blocks in the kernel until the following steps are done.
  Result<> unmounted = co_await unmount_volume();
  co_await mount_.maps.release_claim();
  mount_.kernel_mount.release_claim();
  mount_.console.close();
  if (mount_.front) mount_.front->connection().finish();
  co_await mount_.leaving.join();
  co_await mount_.console.hooks_finished();
  mount_.signals.reset();
  mount_.front.reset();
  if (!mounted) co_return mounted;
  co_return unmounted;
}

/// This also works during a rejoin.
Task<Result<>> MountService::unmount_volume() {
  mount_.supervisor.ending();
  mount_.console.begin_to_close();
  mount_.services.begin_no_more();
  mount_.state.stop();
  mount_.changed.notify_all();
  mount_.life->give_up();
  co_await rejoining_.join();
  co_await mount_.upgrade.finished();
  // Running commands get their replies before the socket loses its name.
  co_await mount_.console.detach();
  co_await mount_.services.end();
  co_await revoke_subleases(mount_.loop.executor(), mount_.helpers, mount_.kernel_mount.device_number(), mount_.log);
  co_await mount_.maps.close();
  mount_.console.retire(mount_.kernel_mount.device_number());
  if (mount_.life->is_mounted() && !mount_.life->loss())
    mount_.console.note_own_event("unmount", {}, nlohmann::json::object());
  co_await mount_.console.events().detach();
  const bool was_mounted = mount_.life->is_mounted();
  Result<> unmounted = co_await mount_.life->end();
  if (mount_.front) {
    LostChanges& losses = mount_.front->continuity().losses();
    if (was_mounted && unmounted && !mount_.life->loss()) losses.all_durable();
    if (!losses.any() && !losses.any_unsynced()) remove_loss_record(mount_.front->continuity().loss_record());
  }
  co_await mount_.console.events().close();
  if (!unmounted) mount_.log.error("unmounting {}: {}", mount_.arguments.device, unmounted.error().describe());
  co_return unmounted;
}

}  // namespace corral
