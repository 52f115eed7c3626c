#include "tools/corral/cluster/service_command.h"

#include <algorithm>
#include <array>
#include <cstdio>
#include <map>
#include <thread>

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include "base/quoted.h"
#include "fs/services/shared_addresses.h"
#include "tools/corral/cluster/service_documents.h"
#include "tools/corral/cluster/service_text.h"
#include "tools/corral/outcome.h"
#include "tools/corral/seconds.h"
#include "tools/input/typed_input.h"

namespace corral {

namespace {
using nlohmann::json;
using reports::ServiceList;
using reports::ServiceState;
using reports::ServiceStatus;
constexpr int kNotDoneYet = 1;
constexpr Duration kLookAgain = std::chrono::milliseconds(100);
/// How long a move waits for its target to become ready.
constexpr Duration kTargetPatience = std::chrono::milliseconds(1500);

constexpr std::array<std::pair<const char*, const char*>, 11> kFieldsOfOptions{
    {{"--command", "command"},
     {"--unit", "unit"},
     {"--address", "addresses"},
     {"--interface", "interface"},
     {"--prefer", "prefer"},
     {"--check", "check"},
     {"--check-interval", "check_interval_s"},
     {"--check-timeout", "check_timeout_s"},
     {"--check-failures", "check_failures"},
     {"--start-limit", "start_limit_s"},
     {"--stop-limit", "stop_limit_s"}}};

int status_of(const Result<>& result) {
  if (result) return 0;
  fmt::print(stderr, "corral: {}\n", result.error().describe());
  return result.error().code() == ETIMEDOUT ? kNotDoneYet : kFailed;
}

void print_service_json(const json& value) {
  fmt::print("{}\n", value.dump(2, ' ', true, json::error_handler_t::replace));
}

/// Why that node cannot run the service, or nothing.
std::string obstacle_of(const ServiceState& service, const std::string& node) {
  for (const reports::Readiness& one : service.nodes)
    if (one.name == node) return one.reason;
  return {};
}

/// `target` is empty for any other node.
Result<> check_move(const std::set<std::string>& living, const ServiceStatus& service, const std::string& target) {
  const std::string& name = service.name;
  const std::string& holder = service.shared.node;
  if (holder.empty() || service.shared.state == "unknown") return fail(EINVAL, "service {} is not running", name);
  if (target == holder) return fail(EALREADY, "service {} runs on {} already", name, target);
  if (!target.empty() && !living.contains(target)) return fail(ENOENT, "no node {} is in the cluster", target);
  if (living.size() < 2) return fail(ENOENT, "no other node is in the cluster");
  std::vector<std::string> reasons;
  for (const std::string& node : living) {
    if (node == holder || (!target.empty() && node != target)) continue;
    const std::string obstacle = obstacle_of(service.shared, node);
    if (obstacle.empty()) return {};
    reasons.push_back(fmt::format("node {}: {}", node, obstacle));
  }
  return fail(EHOSTUNREACH, "service {} cannot move, and stays on {}: {}", name, holder, fmt::join(reasons, "; "));
}

/// This is no error, because the node may be down, or not installed yet.
void warn_of_unknown_nodes(const ServiceClient& client, const Service& service) {
  if (service.prefer.empty()) return;
  const Result<ServiceList> report = client.report();
  if (!report) return;
  for (const std::string& node : service.prefer)
    if (!report->living.contains(node))
      fmt::print(stderr, "corral: warning: service {}: its preferred node {} is not in the cluster, which has {}\n",
                 service.name, escaped(node), escaped(fmt::format("{}", fmt::join(report->living, ", "))));
}

Result<Services> read_exports(const std::vector<std::string>& paths) {
  Services imported;
  for (const std::string& path : paths) {
    TRY(const std::vector<Service> services, read_export(path));
    for (const Service& service : services)
      if (!imported.emplace(service.name, service).second)
        return fail(EINVAL, "{}: service {} is defined twice", path, service.name);
  }
  return imported;
}

/// What an import does to a service: "added", "replaced" or "unchanged". Fails unless that is allowed.
Result<std::string> effect_of_import(const Service& service, const Result<Service>* stored, bool may_replace) {
  if (stored == nullptr) return "added";
  if (*stored && document_of(**stored) == document_of(service)) return "unchanged";
  if (may_replace) return "replaced";
  return fail(EEXIST, "service {} already exists with another definition: use --replace", service.name);
}
}  // namespace

CLI::App* ServiceCommand::add_part(CLI::App& command, const char* name, const char* help, Run run, int& status) {
  CLI::App* made = command.add_subcommand(name, help);
  made->add_option("-m,--mount", mount_point_, "Mount point of the volume, if this host has several");
  made->callback([this, made, run, &status] {
    part_ = made;
    const auto client = ServiceClient::open(mount_point_);
    status = status_of(client ? (this->*run)(*client) : std::unexpected(client.error()));
  });
  return made;
}

ServiceCommand::ServiceCommand(CLI::App& app, int& status) {
  CLI::App* command = app.add_subcommand("service", "Manage failover services");
  command->require_subcommand(1);
  const auto with_json = [this](CLI::App* made) {
    made->add_flag("--json", json_, "Report as JSON");
    return made;
  };
  const auto named = [&](const char* name, const char* help, Run run) {
    CLI::App* made = add_part(*command, name, help, run, status);
    made->add_option("name", service_.name, "Name of the service")->required();
    return made;
  };
  const auto waiting = [&](const char* name, const char* help, Run run) {
    CLI::App* made = named(name, help, run);
    made->add_option("-t,--timeout", timeout_seconds_, "Seconds to wait for the nodes (default 60)")
        ->transform(time_in_seconds());
    return made;
  };
  add_options_of_service(*waiting("add", "Define a service and start it", &ServiceCommand::add));
  with_json(add_part(*command, "list", "List the services and where they run", &ServiceCommand::list, status))
      ->add_option("directory", mount_point_, "The same as --mount")
      ->excludes("--mount");
  with_json(named("show", "Show a service's state and definition", &ServiceCommand::show));
  CLI::App* edit = with_json(waiting("edit", "Change a service's definition", &ServiceCommand::edit));
  add_options_of_service(*edit);
  edit->add_option("--file", file_, "JSON file with the fields to change; - is stdin");
  CLI::App* logs = with_json(named("logs", "Show a service's output from all nodes", &ServiceCommand::logs));
  logs->add_option("-n,--lines", logs_.lines, "Number of lines (default 100)");
  logs->add_flag("-f,--follow", logs_.follow, "Keep printing new lines");
  waiting("start", "Start a stopped or failed service", &ServiceCommand::start);
  waiting("stop", "Stop a service until it is started again", &ServiceCommand::stop);
  waiting("move", "Move a service to another node", &ServiceCommand::move)
      ->add_option("node", node_, "Name of the node (default: any other)");
  waiting("remove", "Stop a service and delete its definition", &ServiceCommand::remove);
  with_json(add_part(*command, "export", "Print definitions for a backup", &ServiceCommand::export_services, status))
      ->add_option("name", arguments_, "Names of the services (default: all)");
  CLI::App* restore = with_json(
      add_part(*command, "import", "Define services from an export", &ServiceCommand::import_services, status));
  restore->add_option("file", arguments_, "Exported definitions, or - for standard input")->required();
  restore->add_flag("--replace", replace_, "Replace services that exist with another definition");
  restore->add_flag("--stopped", stopped_, "Import the services as stopped");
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
  command.add_option("--check-timeout", check_timeout_, "Seconds until a running check has failed (default 30)")
      ->transform(time_in_seconds());
  command.add_option("--check-failures", service_.check_failures, "Consecutive failures before failover (default 3)");
  command.add_option("--start-limit", start_limit_, "Seconds for the first check to pass (default 60)")
      ->transform(time_in_seconds());
  command.add_option("--stop-limit", stop_limit_, "Seconds from SIGTERM to SIGKILL (default 10)")
      ->transform(time_in_seconds());
}

Result<json> ServiceCommand::given_fields() const {
  Service given = service_;
  given.check_interval = std::chrono::seconds(check_interval_);
  given.check_timeout = std::chrono::seconds(check_timeout_);
  given.start_limit = std::chrono::seconds(start_limit_);
  given.stop_limit = std::chrono::seconds(stop_limit_);
  std::erase(given.addresses, "");
  std::erase(given.prefer, "");
  // Only a valid service can be written as JSON.
  Service complete = given;
  if (complete.command.empty() && complete.unit.empty()) complete.command = "true";
  TRY_VOID(complete.validate_fields());
  TRY_VOID(check_command_trusted(given.command));
  TRY_VOID(check_command_trusted(given.check));
  const json all = full_document_of(given);
  json fields = json::object();
  for (const auto& [option, field] : kFieldsOfOptions)
    if (part_->count(option) != 0) fields[field] = all.at(field);
  if (!given.command.empty()) fields["unit"] = "";
  if (!given.unit.empty()) fields["command"] = "";
  return fields;
}

Result<> ServiceCommand::add(const ServiceClient& client) const {
  TRY(const json fields, given_fields());
  Service named;
  named.name = service_.name;
  TRY(const Service service, with_fields(named, fields));
  TRY_VOID(client.replace(service.name, [&](const Result<Service>* stored) -> Result<std::optional<Service>> {
    if (stored != nullptr) return fail(EEXIST, "service {} already exists", service.name);
    return service;
  }));
  warn_of_unknown_nodes(client, service);
  return print_location(client);
}

Result<json> ServiceCommand::fields_to_edit(const ServiceClient& client) const {
  TRY(json given, given_fields());
  if (!file_.empty()) {
    TRY(json fields, read_document(file_));
    fields.update(given);
    return fields;
  }
  if (!given.empty()) return given;
  TRY(const Services services, client.definitions());
  const auto stored = services.find(service_.name);
  if (stored == services.end()) return fail(ENOENT, "there is no service {}", service_.name);
  if (!stored->second) return std::unexpected(stored->second.error().within("service " + service_.name));
  if (isatty(STDIN_FILENO) == 0 && getenv("VISUAL") == nullptr && getenv("EDITOR") == nullptr)
    return fail(ENOTTY, "an editor needs a terminal: change the service with options, or with --file");
  return edit_document(*stored->second);
}

Result<> ServiceCommand::edit(const ServiceClient& client) const {
  TRY(const json fields, fields_to_edit(client));
  Service before;
  Service after;
  TRY_VOID(client.modify(service_.name, [&](Service& service) -> Result<> {
    before = service;
    TRY(after, with_fields(service, fields));
    service = after;
    return {};
  }));
  if (after.prefer != before.prefer) warn_of_unknown_nodes(client, after);
  std::string outcome = fmt::format("{} is {}", service_.name, before == after ? "unchanged" : "changed");
  if (before.enabled && !after.enabled) TRY_VOID(client.wait_until_stopped(service_.name, seconds(timeout_seconds_)));
  if (after.enabled && (!before.enabled || !before.runs_like(after))) {
    TRY(const ServiceState running, wait_until_runs(client));
    outcome += fmt::format(", and runs on {}", escaped(running.node));
  }
  if (json_) return show(client);
  fmt::print("{}\n", outcome);
  return {};
}

Result<> ServiceCommand::list(const ServiceClient& client) const {
  TRY(const ServiceList report, client.report());
  json_ ? print_service_json(report) : fmt::print("{}", describe_service_list(report));
  return {};
}

Result<> ServiceCommand::show(const ServiceClient& client) const {
  TRY(const Services services, client.definitions());
  TRY(const ServiceList report, client.report());
  TRY(const ServiceStatus service, ServiceClient::find(report, service_.name));
  const auto stored = services.find(service_.name);
  const bool is_defined = stored != services.end() && stored->second;
  json shown = service;
  shown["definition"] = is_defined ? document_of(*stored->second) : json();
  shown["moved_to"] = is_defined ? stored->second->move_to : "";
  json_ ? print_service_json(shown)
        : fmt::print("{}", describe_service_details(service, is_defined ? &*stored->second : nullptr));
  return {};
}

Result<> ServiceCommand::logs(const ServiceClient& client) const {
  return print_service_logs(client, service_.name, {.lines = logs_.lines, .follow = logs_.follow, .as_json = json_});
}

Result<ServiceState> ServiceCommand::wait_until_runs(const ServiceClient& client) const {
  const SystemClock clock;
  const Time end = clock.now() + seconds(timeout_seconds_);
  for (;; std::this_thread::sleep_for(kLookAgain)) {
    TRY(const ServiceList report, client.report());
    ServiceState service = ServiceClient::find(report, service_.name).value_or(ServiceStatus()).shared;
    if (service.state == "running" && service.current) return service;
    if (clock.now() < end) continue;
    std::vector<std::string> reasons{""};
    for (const reports::Readiness& one : service.nodes)
      if (!one.ready) reasons.push_back(fmt::format("node {}: {}", one.name, one.reason));
    return fail(ETIMEDOUT, "service {} is not running yet{}", service_.name, fmt::join(reasons, "; "));
  }
}

Result<> ServiceCommand::print_location(const ServiceClient& client) const {
  TRY(const ServiceState service, wait_until_runs(client));
  fmt::print("{} runs on {}\n", service_.name, escaped(service.node));
  std::fflush(stdout);
  for (const std::string& problem : service.problems)
    fmt::print(stderr, "corral: warning: service {}: {}\n", service_.name, escaped(problem));
  return {};
}

Result<> ServiceCommand::start(const ServiceClient& client) const {
  TRY_VOID(client.modify(service_.name, [](Service& service) -> Result<> {
    service.enabled = true;
    ++service.starts;
    return {};
  }));
  return print_location(client);
}

Result<> ServiceCommand::stop(const ServiceClient& client) const {
  TRY_VOID(client.modify(service_.name, [](Service& service) -> Result<> {
    service.enabled = false;
    return {};
  }));
  TRY_VOID(client.wait_until_stopped(service_.name, seconds(timeout_seconds_)));
  fmt::print("{} is stopped\n", service_.name);
  return {};
}

Result<> ServiceCommand::move(const ServiceClient& client) const {
  // The target may have just mounted, or may not have read the last change yet.
  const SystemClock clock;
  const Time patience = clock.now() + std::min(kTargetPatience, seconds(timeout_seconds_));
  std::string before;
  for (;; std::this_thread::sleep_for(kLookAgain)) {
    TRY(const ServiceList report, client.report());
    TRY(const ServiceStatus service, ServiceClient::find(report, service_.name));
    before = service.shared.node;
    const Result<> possible = check_move(report.living, service, node_);
    if (possible) break;
    if (possible.error().code() != EHOSTUNREACH || clock.now() >= patience) return possible;
  }
  TRY_VOID(client.modify(service_.name, [this](Service& service) -> Result<> {
    service.move_to = node_;
    ++service.moves;
    return {};
  }));
  TRY(const ServiceState service, wait_until_runs(client));
  const std::string& after = service.node;
  if (node_.empty() ? after == before : after != node_) {
    const std::string obstacle = obstacle_of(service, node_);
    return fail(ETIMEDOUT, "service {} did not move{}{}, and runs on {}{}{}", service_.name,
                node_.empty() ? "" : " to ", node_, after,
                obstacle.empty() ? "; see corral service show" : fmt::format(": node {}: ", node_), obstacle);
  }
  fmt::print("{} runs on {}\n", service_.name, escaped(after));
  return {};
}

Result<> ServiceCommand::remove(const ServiceClient& client) const {
  TRY_VOID(client.replace(service_.name, [this](const Result<Service>* stored) -> Result<std::optional<Service>> {
    if (stored == nullptr) return fail(ENOENT, "there is no service {}", service_.name);
    return std::nullopt;
  }));
  TRY_VOID(client.wait_until_stopped(service_.name, seconds(timeout_seconds_)));
  fmt::print("{} is removed\n", service_.name);
  return {};
}

/// A refused definition does not keep the others out of a backup, but the exit status shows that it is missing.
Result<> ServiceCommand::export_services(const ServiceClient& client) const {
  TRY(const Services services, client.definitions());
  for (const std::string& name : arguments_)
    if (!services.contains(name)) return fail(ENOENT, "there is no service {}", name);
  std::vector<Service> exported;
  Result<> complete;
  for (const auto& [name, service] : services) {
    if (!arguments_.empty() && std::ranges::count(arguments_, name) == 0) continue;
    if (service) exported.push_back(*service);
    if (!service) complete = fail(EINVAL, "service {} is not exported: {}", name, service.error().describe());
  }
  const std::string text = export_of(exported).dump(2, ' ', true) + "\n";
  if (std::fputs(text.c_str(), stdout) < 0 || std::fflush(stdout) != 0)
    return fail(errno, "cannot write the export: {}", std::strerror(errno));
  return complete;
}

Result<> ServiceCommand::import_services(const ServiceClient& client) const {
  TRY(Services imported, read_exports(arguments_));
  if (replace_) TRY_VOID(client.repair());
  TRY(Services all, client.definitions());
  for (auto& [name, service] : imported) {
    if (stopped_) service->enabled = false;
    TRY_VOID(check_no_new_shared_address(*service, all));
    const auto [stored, is_new] = all.emplace(name, service);
    TRY_VOID(effect_of_import(*service, is_new ? nullptr : &stored->second, replace_));
    stored->second = service;
  }
  if (all.size() > kMostServices) return fail(ENOSPC, "a volume has at most {} services", kMostServices);
  json effects = {{"added", json::array()}, {"replaced", json::array()}, {"unchanged", json::array()}};
  for (const auto& [name, service] : imported) {
    std::string effect;
    TRY_VOID(client.replace(name, [&](const Result<Service>* stored) -> Result<std::optional<Service>> {
      TRY(effect, effect_of_import(*service, stored, replace_));
      return stored != nullptr && *stored ? with_fields(**stored, document_of(*service)) : service;
    }));
    warn_of_unknown_nodes(client, *service);
    effects[effect].push_back(name);
    if (!json_) fmt::print("{} is {}\n", name, effect);
  }
  if (json_) print_service_json(effects);
  return {};
}

}  // namespace corral
