#include "base/disk/multipath/path_set.h"

#include <algorithm>
#include <array>
#include <tuple>
#include <utility>

namespace corral {

/// Any other error is a path failure: an offline device (ENODEV from sd_ioctl() in drivers/scsi/sd.c), a transport
/// error, or NOT READY from a port in the ALUA state unavailable or transitioning (SPC-4 5.15.2).
bool PathSet::Call::replied() const {
  constexpr std::array kReplies{EBADE, EAGAIN, EOPNOTSUPP, EACCES, EPERM, EROFS, EUSERS};
  return succeeded() || std::ranges::any_of(kReplies, [this](int code) { return failed_with(code); });
}

PathSet::PathSet(Executor& executor, PathHost& host, std::string name)
    : executor_(executor), host_(host), name_(std::move(name)), call_ended_(executor), running_(executor) {}

void PathSet::refresh() {
  for (const auto& path : paths_)
    path->listed = false;
  for (FoundPath& found : host_.find()) {
    const auto known = std::ranges::find(paths_, found.name, [](const auto& path) { return path->found.name; });
    if (known == paths_.end()) {
      paths_.push_back(std::make_shared<Path>(std::move(found)));
      continue;
    }
    (*known)->found = std::move(found);
    (*known)->listed = true;
  }
  for (const auto& path : paths_)
    if (!path->usable()) path->failure = Error(ENODEV, path->listed ? path->found.state : "removed", ErrorKind::device);
}

void PathSet::forget_unlisted() {
  std::erase_if(paths_, [](const auto& path) { return !path->listed && !path->busy; });
}

Task<Result<>> PathSet::open_and_send(Path& path, const Command& command) {
  if (closed_) co_return fail_device(ESHUTDOWN, "the device is closed");
  if (!path.commands) {
    CO_TRY(path.commands, co_await host_.open(path.found.name));
  }
  co_return co_await command(path);
}

Task<void> PathSet::run(std::shared_ptr<Call> call, Command command) {
  Path& path = *call->path;
  path.busy = true;
  Result<> result = co_await open_and_send(path, command);
  call->result = std::move(result);
  path.busy = false;
  path.failure = call->replied() ? std::nullopt : std::optional(call->result->error());
  call_ended_.notify_all();
}

std::shared_ptr<PathSet::Call> PathSet::start(std::shared_ptr<Path> path, Command command) {
  auto call = std::make_shared<Call>(std::move(path));
  running_.spawn(run(call, std::move(command)));
  return call;
}

std::vector<std::shared_ptr<PathSet::Path>> PathSet::untried(const Calls& calls, const Filter& filter) const {
  std::vector<std::shared_ptr<Path>> left;
  for (const auto& path : paths_)
    if (path->usable() && filter(*path) && std::ranges::find(calls, path, &Call::path) == calls.end())
      left.push_back(path);
  std::ranges::sort(
      left, {}, [](const auto& path) { return std::tuple(path->busy, path->failure.has_value(), path->found.name); });
  return left;
}

Result<> PathSet::outcome(const Calls& calls) const {
  if (std::ranges::any_of(calls, &Call::succeeded)) return {};
  const auto reply = std::ranges::find_if(calls, &Call::replied);
  // A reservation conflict on one path may mean that the same command was already executed on another path.
  const bool unknown =
      std::ranges::any_of(calls, [](const auto& call) { return !call->result || call->failed_with(ECONNABORTED); });
  if (reply != calls.end() && !(unknown && (*reply)->failed_with(EBADE))) return *(*reply)->result;
  std::string reasons;
  for (const auto& path : paths_) {
    const char* otherwise = path->busy ? "no reply yet" : "not registered";
    reasons += fmt::format("; {}: {}", path->found.name, path->failure ? path->failure->describe() : otherwise);
  }
  return fail_device(ECONNABORTED, "{}: no path takes reservation commands{}", name_, reasons);
}

Task<Result<>> PathSet::on_one(std::shared_ptr<Path> path, Command command) {
  while (path->busy)
    co_await call_ended_.wait();
  const std::shared_ptr<Call> call = start(std::move(path), std::move(command));
  while (!call->result)
    co_await call_ended_.wait();
  co_return *call->result;
}

Task<Result<>> PathSet::on_any(Command command, Filter filter, Duration patience) {
  refresh();
  Calls calls;
  Time overtake = executor_.now() + patience;
  bool interrupted = false;
  while (std::ranges::none_of(calls, &Call::succeeded)) {
    const auto left = untried(calls, filter);
    const bool pending = std::ranges::any_of(calls, [](const auto& call) { return !call->result; });
    const bool overdue = executor_.now() >= overtake;
    if (!left.empty() && !left.front()->busy && (!pending || overdue)) {
      calls.push_back(start(left.front(), command));
      overtake = executor_.now() + patience;
    } else if ((left.empty() && !pending) || (overdue && std::ranges::any_of(calls, &Call::replied))) {
      break;
    } else if (overdue) {
      // Only hung paths are left. Retry the failed paths, which may have recovered by now.
      const auto ended = [](const auto& call) { return call->result.has_value(); };
      interrupted |= std::ranges::any_of(calls, [](const auto& call) { return call->failed_with(ECONNABORTED); });
      std::erase_if(calls, ended);
      refresh();
      overtake = executor_.now() + patience;
    } else {
      static_cast<void>(co_await call_ended_.wait_until(overtake));
    }
  }
  Result<> done = outcome(calls);
  if (!done && interrupted && done.error().code() == EBADE) co_return outcome({});
  co_return done;
}

Task<PathSet::Calls> PathSet::on_each(Command command, Filter filter, Duration patience) {
  refresh();
  Calls calls;
  const Time give_up = executor_.now() + patience;
  for (;;) {
    for (const auto& path : untried(calls, filter))
      if (!path->busy) calls.push_back(start(path, command));
    const bool pending = std::ranges::any_of(calls, [](const auto& call) { return !call->result; });
    if ((!pending && untried(calls, filter).empty()) || executor_.now() >= give_up) co_return calls;
    static_cast<void>(co_await call_ended_.wait_until(give_up));
  }
}

Task<void> PathSet::close() {
  closed_ = true;
  co_await running_.join();
}

}  // namespace corral
