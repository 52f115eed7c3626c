// The members of Front with which one process leaves the connection and the next one continues it.
#include "fuse/front.h"
#include "fuse/kernel/linux_control.h"
#include "fuse/saved_front.h"

namespace corral {

SavedConnection Front::connection() const {
  return {.volume = volume_, .minor = minor_, .flags = context_.agreed, .reaches_mount = control_->reaches_mount()};
}

Result<> Front::continue_connection(const SavedConnection& connection, std::string block_device) {
  take_agreement(connection.minor, connection.flags);
  if (!connection.reaches_mount) return {};
  return dynamic_cast<LinuxControl&>(*control_).reach_mount_again(std::move(block_device));
}

void Front::use_loss_record(SharedTable table) {
  context_.loss_record.use(std::move(table));
  context_.losses.restore();
  context_.lost_handles.restore();
  context_.references.restore_aliases();
}

void Front::set_paused(bool paused) {
  if (std::exchange(paused_, paused) == paused || ended_) return;
  if (paused) {
    watch_.reset();
    released_for_pause_ = false;
    context_.locks.suspend_waits();
    return;
  }
  if (const Result<> started = start(); !started) {
    context_.log.error("cannot read the kernel's requests: {}", started.error().describe());
    end();
  }
}

std::string Front::obstacle_to_handover() {
  if (ended_ || !serving_) return "the mount is not serving";
  if (requests_.running() != 0 || !waiting_.empty() || settling_) {
    const std::vector<RunningRequests::Waiting> blocked = running_.waiting({});
    if (blocked.empty()) return "requests are still running";
    return fmt::format("process {} is waiting for {}", blocked.front().thread, blocked.front().what);
  }
  // If exec(2) closed the last reference to the superblock, it would wait for a reply to DESTROY.
  if (context_.caches.is_idle() && !std::exchange(released_for_pause_, true))
    context_.caches.context().spawn(control_->release_mount());
  return context_.caches.is_idle() ? "" : "the kernel's caches are being invalidated";
}

Result<> Front::resume() {
  serving_ = true;
  return start();
}

Task<void> Front::withdraw_after_crash() {
  waiting_.begin_restart();
  context_.survivors.let_readers_continue();
  co_await withdraw_inherited();
}

}  // namespace corral
