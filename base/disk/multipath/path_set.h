/// Sends reservation commands over the paths of a multipath device, any of which may fail, hang, vanish or appear.
///
/// Each command runs in the background on its path, so a hung path does not block the caller for long. A timeout only
/// triggers failover to the next path. It never decides the outcome of a command.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/async/sync.h"
#include "base/disk/multipath/path_host.h"

namespace corral {

class PathSet {
 public:
  /// Whether a path is registered with the host's key. MultipathReservations maintains this state.
  enum class Registration : std::uint8_t { unknown, missing, confirmed };
  struct Path {
    FoundPath found;
    bool listed = true;              ///< false if the path was removed from the multipath device
    bool busy = false;               ///< a command is in flight
    std::optional<Error> failure{};  ///< why the path's last command got no reply from the disk
    Registration registration = Registration::unknown;
    std::unique_ptr<Reservations> commands{};  ///< null until the path is opened

    bool usable() const { return listed && found.online; }
  };
  using Command = std::function<Task<Result<>>(Path&)>;
  using Filter = std::function<bool(const Path&)>;
  struct Call {
    std::shared_ptr<Path> path;
    std::optional<Result<>> result{};  ///< empty while the command is in flight

    bool succeeded() const { return result && *result; }
    bool failed_with(int code) const { return result && !*result && result->error().code() == code; }
    /// True if the disk itself replied, so a retry on another path would not help.
    bool replied() const;
  };
  using Calls = std::vector<std::shared_ptr<Call>>;

  /// `host` must outlive this object. `name` is the name of the multipath device.
  PathSet(Executor& executor, PathHost& host, std::string name);

  const std::string& name() const { return name_; }
  const std::vector<std::shared_ptr<Path>>& paths() const { return paths_; }
  /// Updates the paths and their states from PathHost::find().
  void refresh();
  /// Drops the idle paths that were removed from the multipath device.
  void forget_unlisted();

  /// Sends the command on one path, and waits for it without a timeout.
  Task<Result<>> on_one(std::shared_ptr<Path> path, Command command);
  /// Tries one path after another until the command succeeds. If a path does not reply within `patience`, the next path
  /// is tried while the first command is still in flight. The command may therefore be executed more than once, even
  /// after this function has returned. Fails with ECONNABORTED if the disk replies on no path.
  Task<Result<>> on_any(Command command, Filter filter, Duration patience);
  /// Sends the command on all paths concurrently. Calls that take longer than `patience` are returned still in flight.
  Task<Calls> on_each(Command command, Filter filter, Duration patience);
  /// Returns success if any call succeeded, or else the disk's error, or else ECONNABORTED with each path's failure.
  Result<> outcome(const Calls& calls) const;

  /// Rejects new commands, and returns when no command is in flight.
  Task<void> close();

 private:
  std::shared_ptr<Call> start(std::shared_ptr<Path> path, Command command);
  Task<void> run(std::shared_ptr<Call> call, Command command);
  Task<Result<>> open_and_send(Path& path, const Command& command);
  /// Returns the usable paths that pass the filter and have no call yet. Paths without a recent failure come first.
  std::vector<std::shared_ptr<Path>> untried(const Calls& calls, const Filter& filter) const;

  Executor& executor_;
  PathHost& host_;
  std::string name_;
  std::vector<std::shared_ptr<Path>> paths_;
  bool closed_ = false;
  Signal call_ended_;
  Scope running_;
};

}  // namespace corral
