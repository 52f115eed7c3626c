// The requests of `corral service` and `corral status` to a ServiceManager.
#include <algorithm>

#include "base/json_fields.h"
#include "fs/services/service_log.h"
#include "fs/services/service_manager.h"

namespace corral {

using nlohmann::json;

namespace {
/// How long a report waits for the first read of the definitions, and a request for logs for the other nodes.
constexpr Duration kRequestPatience = std::chrono::seconds(2);

json describe_state(const std::string& name, const ServiceState& state) {
  json nodes = json::array();
  for (const ServiceState::Readiness& one : state.nodes)
    nodes.push_back({{"name", one.node}, {"ready", one.obstacle.empty()}, {"reason", one.obstacle}});
  return {{"name", name},
          {"node", state.node},
          {"state", state.state},
          {"standby", state.standby},
          {"problems", state.problems},
          {"nodes", std::move(nodes)},
          {"current", state.is_current}};
}

Result<std::string> service_named_in(const json& request, const char* field) {
  std::string name = json_fields::text(request, field);
  if (!is_service_name(name)) return fail(ENOENT, "there is no service \"{}\"", name);
  return name;
}
}  // namespace

json ServiceManager::report() const {
  json list = json::array();
  std::vector<std::string> problems = general_problems();
  for (const auto& [name, state] : states()) {
    const auto runner = runners_.find(name);
    const auto definition = definitions_.services().find(name);
    json shown = describe_state(name, state);
    shown["here"] = runner != runners_.end() && runner->second->runs_here();
    shown["trouble"] = runner != runners_.end() ? runner->second->failure() : "";
    shown["enabled"] = false;
    if (definition != definitions_.services().end()) {
      const Result<Service>& service = definition->second;
      shown["enabled"] = service && service->enabled;
      if (!service) shown["trouble"] = service.error().describe();
    }
    list.push_back(std::move(shown));
    for (const std::string& problem : state.problems)
      problems.push_back(fmt::format("service {}: {}", name, problem));
  }
  std::set<std::string> living;
  if (const cluster::Membership* membership = parts_.node.membership())
    for (const Member& member : membership->core().view().members)
      living.insert(board_.name_of(member));
  return {{"services", std::move(list)},       {"living", living},
          {"trouble", definitions_.trouble()}, {"problems", problems},
          {"runs_services", runs_services()},  {"store", definitions_.is_migrated() ? "cluster" : "files"}};
}

bool ServiceManager::is_change(const json& request) {
  return request.contains("write") || request.contains("repair");
}

Task<Result<json>> ServiceManager::answer(json request, std::stop_token stop) {
  const std::optional<Gate::Pass> pass = requests_.enter();
  if (!pass || ending_) co_return fail(EAGAIN, "{}: services are unavailable: it is being unmounted", parts_.directory);
  const Interruptions::Allowed allowed(interruptions_);
  const std::stop_callback client_gone(stop, [&allowed] { allowed.interrupt(); });
  if (request.contains("repair")) CO_TRY_VOID(co_await definitions_.repair());
  if (request.contains("read")) co_return co_await answer_read();
  if (request.contains("write")) co_return co_await answer_write(std::move(request));
  if (request.contains("logs")) co_return co_await answer_logs(std::move(request));
  if (request.contains("free")) {
    CO_TRY(std::string name, service_named_in(request, "free"));
    co_return co_await answer_free(std::move(name));
  }
  const Time due = executor().now() + kRequestPatience;
  while (!definitions_.is_read() && !ending_ && executor().now() < due)
    static_cast<void>(co_await changed_.wait_until(due));
  if (!definitions_.is_read())
    co_return fail(EAGAIN, "{}: the definitions of services are not read yet: see corral status", parts_.directory);
  co_return report();
}

Task<Result<json>> ServiceManager::answer_read() {
  if (runs_services()) co_await try_to_migrate();
  CO_TRY_VOID(co_await definitions_.read(uses_files()));
  json definitions = json::object();
  for (const auto& [name, service] : definitions_.services())
    definitions[name] = {{"revision", definitions_.revision_of(name)},
                         {service ? "text" : "refused", service ? service->text() : service.error().describe()}};
  co_return json{{"store", definitions_.is_migrated() ? "cluster" : "files"},
                 {"runs_services", runs_services()},
                 {"migration_trouble", migration_trouble_},
                 {"definitions", std::move(definitions)}};
}

Task<Result<json>> ServiceManager::answer_write(json request) {
  CO_TRY(const std::string name, service_named_in(request, "write"));
  std::optional<Service> service;
  if (request.contains("text")) {
    CO_TRY(service, Service::parse(name, json_fields::text(request, "text")));
  }
  CO_TRY(const bool done,
         co_await definitions_.replace(name, json_fields::number(request, "revision"), std::move(service)));
  co_return json{{"done", done}};
}

Task<Result<json>> ServiceManager::answer_free(std::string name) {
  const auto taken = co_await take_named_lock(executor(), parts_.node, name, false);
  if (!taken && taken.error().code() != EAGAIN) co_return std::unexpected(taken.error());
  co_return json{{"free", taken.has_value()}};
}

Task<json> ServiceManager::own_log(json request) {
  json list = json::array();
  const auto name = service_named_in(request, "logs");
  if (!name) co_return list;
  const auto lines = std::make_shared<std::vector<ServiceLogLine>>();
  co_await helpers_.run(
      [lines, file = service_log_file(host_.volume_uuid, host_.name, *name),
       after_us = json_fields::number(json_fields::field(request, "after"), host_.name),
       most = json_fields::number(request, "lines")] { *lines = read_service_log(file, after_us, most); });
  for (const ServiceLogLine& line : *lines)
    list.push_back({{"time_us", line.time_us}, {"text", line.text}});
  co_return list;
}

Task<Result<json>> ServiceManager::answer_logs(json request) {
  CO_TRY_VOID(service_named_in(request, "logs"));
  json logs = co_await board_.ask_all(request, executor().now() + kRequestPatience);
  json own = co_await own_log(request);
  logs[host_.name] = std::move(own);
  json unreachable = json::array();
  for (const ServiceNode& node : board_.nodes())
    if (!logs.contains(node.name)) unreachable.push_back(node.name);
  co_return json{{"logs", std::move(logs)}, {"unreachable", std::move(unreachable)}};
}

}  // namespace corral
