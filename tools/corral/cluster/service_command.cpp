#include "tools/corral/cluster/service_command.h"

#include <algorithm>
#include <cstdio>
#include <thread>

#include <fmt/format.h>

#include "base/quoted.h"
#include "tools/corral/cluster/service_store.h"
#include "tools/corral/outcome.h"
#include "tools/corral/seconds.h"
#include "tools/corral/text_table.h"
#include "tools/input/typed_input.h"

namespace corral {

namespace {
using nlohmann::json;
constexpr int kNotDoneYet = 1;
constexpr Duration kLookAgain = std::chrono::milliseconds(100);
/// Other nodes do not report their services' health. A service that fails at startup does not last this long.
constexpr Duration kSettled = std::chrono::milliseconds(1500);

int status_of(const Result<>& result) {
  if (result) return 0;
  fmt::print(stderr, "corral: {}\n", result.error().describe());
  return result.error().code() == ETIMEDOUT ? kNotDoneYet : kFailed;
}

json find_service(const json& reply, const std::string& name) {
  for (const json& one : reply.value("services", json::array()))
    if (one.value("name", "") == name) return one;
  return json::object();
}
}  // namespace

ServiceCommand::ServiceCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("service", "Manage failover services");
  command->require_subcommand(1);
  const auto part = [&](const char* name, const char* help, int (ServiceCommand::*run)()) {
    CLI::App* made = command->add_subcommand(name, help);
    made->add_option("-m,--mount", mount_point_, "Mount point of the volume, if this host has several");
    made->callback([this, run, &status] { status = (this->*run)(); });
    return made;
  };
  const auto named = [&](const char* name, const char* help, int (ServiceCommand::*run)()) {
    CLI::App* made = part(name, help, run);
    made->add_option("name", service_.name, "Name of the service")->required();
    made->add_option("-t,--timeout", timeout_seconds_, "Seconds to wait for the nodes (default 60)")
        ->transform(time_in_seconds());
    return made;
  };
  add_options_of_service(*named("add", "Define a service and start it", &ServiceCommand::add));
  part("list", "List the services and where they run", &ServiceCommand::list)
      ->add_flag("--json", json_, "Report as JSON");
  named("start", "Start a stopped or failed service", &ServiceCommand::start);
  named("stop", "Stop a service until it is started again", &ServiceCommand::stop);
  named("move", "Move a service to another node", &ServiceCommand::move)
      ->add_option("node", node_, "Name of the node (default: any other)");
  named("remove", "Stop a service and delete its definition", &ServiceCommand::remove);
}

void ServiceCommand::add_options_of_service(CLI::App& command) {
  command.add_option("-c,--command", service_.command, "Command, run as root through sh -c");
  command.add_option("-u,--unit", service_.unit, "A systemd unit instead, disabled on every node");
  command.add_option("-a,--address", service_.addresses, "Floating address, such as 10.0.0.100/24")
      ->allow_extra_args(false);
  command.add_option("--interface", service_.interface, "Interface for the address (default: by subnet)");
  command.add_option("--prefer", service_.prefer, "Comma-separated nodes, in order of preference")->delimiter(',');
  command.add_option("--check", service_.check, "Health check that exits with 0 if healthy");
  command.add_option("--check-interval", check_interval_, "Seconds between checks (default 5)")
      ->transform(time_in_seconds());
  command.add_option("--check-failures", service_.check_failures, "Consecutive failures before failover (default 3)");
  command.add_option("--start-limit", start_limit_, "Seconds for the first check to pass (default 60)")
      ->transform(time_in_seconds());
  command.add_option("--stop-limit", stop_limit_, "Seconds from SIGTERM to SIGKILL (default 10)")
      ->transform(time_in_seconds());
}

Result<CorralMount> ServiceCommand::mount() const {
  return mount_at_or_only(mount_point_, "specify one with --mount");
}

/// Queries the mount about all services, which makes it reread the definitions.
Result<json> ServiceCommand::ask() const {
  TRY(const CorralMount where, mount());
  return where.ask({{"command", "services"}});
}

int ServiceCommand::add() {
  service_.check_interval = std::chrono::seconds(check_interval_);
  service_.start_limit = std::chrono::seconds(start_limit_);
  service_.stop_limit = std::chrono::seconds(stop_limit_);
  const auto add = [this]() -> Result<> {
    TRY(const CorralMount where, mount());
    TRY_VOID(ask());
    TRY(const ServiceStore store, ServiceStore::open(where.directory));
    return store.add(service_);
  };
  if (const Result<> added = add(); !added) return status_of(added);
  return print_location("");
}

int ServiceCommand::list() {
  return report_answer(ask(), json_, [](const json& shown) {
    std::vector<std::vector<std::string>> rows{{"Service", "Node", "State", "Here"}};
    for (const json& one : shown.value("services", json::array()))
      rows.push_back({one.value("name", ""), one.value("node", "").empty() ? "-" : one.value("node", ""),
                      one.value("state", ""), one.value("trouble", "")});
    fmt::print("{}", text_table(rows));
    if (!shown.value("trouble", "").empty()) fmt::print("cannot be read: {}\n", escaped(shown.value("trouble", "")));
  });
}

Result<> ServiceCommand::change(const std::function<void(Service&)>& change) const {
  TRY(const CorralMount where, mount());
  TRY_VOID(ask());
  TRY(const ServiceStore store, ServiceStore::open(where.directory));
  return store.change(service_.name, change);
}

/// Returns the name of the node that runs it.
Result<std::string> ServiceCommand::wait_until_runs(const std::string& not_on) const {
  const SystemClock clock;
  const Time end = clock.now() + seconds(timeout_seconds_);
  std::string trouble;
  std::string node;
  Time since = clock.now();
  while (clock.now() < end) {
    TRY(const json reply, ask());
    const json service = find_service(reply, service_.name);
    if (service.value("node", "") != node) since = clock.now();
    node = service.value("node", "");
    const bool settled = service.value("here", false) || clock.now() - since >= kSettled;
    if (!node.empty() && node != not_on && settled && service.value("state", "") == "running") return node;
    trouble = service.value("trouble", "");
    std::this_thread::sleep_for(kLookAgain);
  }
  return fail(ETIMEDOUT, "service {} is not running yet{}{}", service_.name,
              trouble.empty() ? "" : "; here: ", trouble);
}

int ServiceCommand::print_location(const std::string& not_on) const {
  const auto runs = wait_until_runs(not_on);
  if (!runs) return status_of(std::unexpected(runs.error()));
  fmt::print("{} runs on {}\n", service_.name, *runs);
  return 0;
}

int ServiceCommand::start() {
  const Result<> started = change([](Service& service) {
    service.enabled = true;
    ++service.starts;
  });
  if (!started) return status_of(started);
  return print_location("");
}

Result<> ServiceCommand::wait_until_stopped() const {
  TRY(const CorralMount where, mount());
  TRY_VOID(ask());
  TRY_VOID(wait_until_free(where.directory, service_.name, seconds(timeout_seconds_)));
  return {};
}

int ServiceCommand::stop() {
  Result<> stopped = change([](Service& service) { service.enabled = false; });
  if (stopped) stopped = wait_until_stopped();
  if (stopped) fmt::print("{} is stopped\n", service_.name);
  return status_of(stopped);
}

int ServiceCommand::move() {
  std::string before;
  const auto order = [&]() -> Result<> {
    TRY(const json reply, ask());
    before = find_service(reply, service_.name).value("node", "");
    const auto living = reply.value("living", std::vector<std::string>());
    if (before.empty()) return fail(EINVAL, "service {} is not running", service_.name);
    if (node_ == before) return fail(EALREADY, "service {} runs on {} already", service_.name, node_);
    if (!node_.empty() && std::ranges::find(living, node_) == living.end())
      return fail(ENOENT, "no node {} is in the cluster", node_);
    if (living.size() < 2) return fail(ENOENT, "no other node is in the cluster");
    return change([this](Service& service) {
      service.move_to = node_;
      ++service.moves;
    });
  };
  if (const Result<> ordered = order(); !ordered) return status_of(ordered);
  return print_location(before);
}

int ServiceCommand::remove() {
  const Result<> removed = remove_and_stop();
  if (removed) fmt::print("{} is removed\n", service_.name);
  return status_of(removed);
}

Result<> ServiceCommand::forget() const {
  TRY(const CorralMount where, mount());
  TRY(const ServiceStore store, ServiceStore::open(where.directory));
  return store.forget(service_.name);
}

Result<> ServiceCommand::remove_and_stop() const {
  TRY(const CorralMount where, mount());
  TRY_VOID(ask());
  TRY_VOID(forget());
  TRY_VOID(ask());
  const auto kept = wait_until_free(where.directory, service_.name, seconds(timeout_seconds_));
  // A hand-written definition may have no lock file, and has then never run.
  if (!kept && kept.error().code() == ENOENT) return {};
  if (!kept) return std::unexpected(kept.error());
  TRY(const ServiceStore store, ServiceStore::open(where.directory));
  return store.remove_lock(service_.name);
}

}  // namespace corral
