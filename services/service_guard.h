/// The mount's end of a guard (guard_process.h): starts it, says until when the service may run, and hears what becomes
/// of it.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include <nlohmann/json_fwd.hpp>
#include <sys/types.h>

#include "base/event_loop.h"
#include "base/file_descriptor.h"
#include "services/service.h"

namespace corral {

class ServiceGuard {
 public:
  struct Start {
    const Service& service;
    std::string directory;  ///< where the volume is mounted: what the service finds in CORRAL_MOUNT
    int listener;           ///< guard_process.h tells what for
    Time until;
    bool only_to_end = false;  ///< ends what another guard has left of a unit
  };
  /// `changed` is called from the loop, which outlives the guard.
  static Result<std::unique_ptr<ServiceGuard>> start(EventLoop& loop, const Start& how, std::function<void()> changed);
  /// Of a guard that has not ended: it ends the service at once.
  ~ServiceGuard();
  ServiceGuard(const ServiceGuard&) = delete;
  ServiceGuard& operator=(const ServiceGuard&) = delete;

  void allow_until(Time until);
  void stop();  ///< in order
  void kill();

  /// "starting", "running", "stopping".
  const std::string& state() const { return state_; }
  struct End {
    std::string reason;
    bool failed = false;  ///< it was not told to
    bool certain = true;  ///< no process of the service is left; false where the guard itself was killed
  };
  const std::optional<End>& end() const { return end_; }
  /// After an end that is not certain: kills what is left of a command, and takes its addresses off. True if nothing is
  /// left, which can be seen only with a control group.
  bool clean_up() const;
  bool has_group() const { return !group_.empty(); }

 private:
  ServiceGuard(FileDescriptor connection, pid_t process, std::function<void()> changed)
      : connection_(std::move(connection)), process_(process), changed_(std::move(changed)) {}
  Result<> watch(EventLoop& loop);
  void send(const nlohmann::json& message) const;
  void read_messages();
  void note_end();

  FileDescriptor connection_;
  pid_t process_;
  FileDescriptor handle_;
  std::function<void()> changed_;
  std::unique_ptr<EventLoop::Watch> messages_;
  std::unique_ptr<EventLoop::Watch> process_end_;
  std::string state_ = "starting";
  std::string group_;
  std::optional<End> last_word_;
  std::optional<End> end_;
};

}  // namespace corral
