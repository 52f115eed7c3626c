/// The mount's handle to a guard (guard_process.h). It starts the guard, extends its deadline, and receives the
/// service's state.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>

#include <nlohmann/json_fwd.hpp>
#include <sys/types.h>

#include "base/async/event_loop.h"
#include "base/file_descriptor.h"
#include "fs/services/saved_service.h"
#include "fs/services/service.h"

namespace corral {

class ServiceGuard {
 public:
  struct Start {
    const Service& service;
    std::string directory;  ///< the mount point, passed as CORRAL_MOUNT
    std::string log_file;
    int listener;  ///< see guard_process.h
    Time until;
    bool only_to_end = false;  ///< only stop a unit that another guard has left behind
  };
  /// `changed` is called from the event loop, which must outlive the guard.
  static Result<std::unique_ptr<ServiceGuard>> start(EventLoop& loop, const Start& how, std::function<void()> changed);
  /// Takes over the guard of the process before an upgrade.
  static Result<std::unique_ptr<ServiceGuard>> adopt(EventLoop& loop, const SavedService& saved,
                                                     FileDescriptor connection);
  void set_changed(std::function<void()> changed) { changed_ = std::move(changed); }
  void save(SavedService& saved) const;
  /// If the guard is still running, it kills the service at once.
  ~ServiceGuard();
  ServiceGuard(const ServiceGuard&) = delete;
  ServiceGuard& operator=(const ServiceGuard&) = delete;

  void allow_until(Time until);
  void set_frozen(bool frozen);
  void stop();  ///< cleanly
  void kill(const std::string& reason);

  /// "starting", "running", "stopping".
  const std::string& state() const { return state_; }
  /// The number of deadlines that the guard has not confirmed. It grows while the guard is stopped or hangs.
  std::uint64_t unconfirmed() const { return unconfirmed_; }
  struct End {
    std::string reason;
    bool failed = false;  ///< the exit was not requested
    bool certain = true;  ///< no service process is left; false if the guard itself was killed
  };
  const std::optional<End>& end() const { return end_; }
  /// After an uncertain end, kills a command's remaining processes and removes its addresses. Returns true if nothing
  /// is left, which only a cgroup can confirm.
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
  std::uint64_t unconfirmed_ = 0;
  std::optional<End> last_word_;
  std::optional<End> end_;
};

}  // namespace corral
