/// Sends reservation commands over the paths of a multipath device, any of which may fail, hang, vanish or appear.
///
/// A command runs on its path independently of the caller, so a path that hangs delays nobody for long. Timeouts here
/// only choose the next path. They never decide the outcome of a command.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/sync.h"
#include "disk/multipath/path_host.h"

namespace corral {

class PathSet {
 public:
  /// Whether a path is registered under the host's key; MultipathReservations keeps it.
  enum class Registration : std::uint8_t { unknown, missing, confirmed };
  struct Path {
    FoundPath found;
    bool listed = true;              ///< false: it has left the multipath device
    bool busy = false;               ///< a command is in flight
    std::optional<Error> failure{};  ///< why its last command got no reply from the disk
    Registration registration = Registration::unknown;
    std::unique_ptr<Reservations> commands{};  ///< null until it is opened

    bool usable() const { return listed && found.online; }
  };
  using Command = std::function<Task<Result<>>(Path&)>;
  using Filter = std::function<bool(const Path&)>;
  struct Call {
    std::shared_ptr<Path> path;
    std::optional<Result<>> result{};  ///< empty while it is in flight

    bool succeeded() const { return result && *result; }
    bool failed_with(int code) const { return result && !*result && result->error().code() == code; }
    /// The disk has replied, so another path would do no better.
    bool replied() const;
  };
  using Calls = std::vector<std::shared_ptr<Call>>;

  /// The host outlives it. `name` is the multipath device's.
  PathSet(Executor& executor, PathHost& host, std::string name);

  const std::string& name() const { return name_; }
  const std::vector<std::shared_ptr<Path>>& paths() const { return paths_; }
  /// Takes in what the host lists now.
  void refresh();
  /// Drops the idle paths that have left the device.
  void forget_unlisted();

  /// Over one path, however long that takes.
  Task<Result<>> on_one(std::shared_ptr<Path> path, Command command);
  /// Over one path after the other until the command succeeds. A path that is silent for `patience` is overtaken, so
  /// the command may be executed more than once, and after this has returned. ECONNABORTED if no path gets a reply.
  Task<Result<>> on_any(Command command, Filter filter, Duration patience);
  /// Over all paths at once. Calls that take longer than `patience` are returned unfinished.
  Task<Calls> on_each(Command command, Filter filter, Duration patience);
  /// Success if one call succeeded, else the disk's reply, else ECONNABORTED with each path's failure.
  Result<> outcome(const Calls& calls) const;

  /// Sends nothing more, and returns when no command is in flight.
  Task<void> close();

 private:
  std::shared_ptr<Call> start(std::shared_ptr<Path> path, Command command);
  Task<void> run(std::shared_ptr<Call> call, Command command);
  Task<Result<>> open_and_send(Path& path, const Command& command);
  /// Usable paths that pass the filter and have no call yet, those without a recent failure first.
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
