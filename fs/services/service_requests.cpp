// The requests of `corral service` and `corral status` to a ServiceManager.
#include <algorithm>

#include "fs/services/service_log.h"
#include "fs/services/service_manager.h"

namespace corral {

using nlohmann::json;
using reports::ServiceRequest;

namespace {
/// How long a report waits for the first read of the definitions, and a request for logs for the other nodes.
constexpr Duration kRequestPatience = std::chrono::seconds(2);

Result<> check_service_name(const std::string& name) {
  if (!is_service_name(name)) return fail(ENOENT, "there is no service \"{}\"", name);
  return {};
}
}  // namespace

reports::ServiceList ServiceManager::report() const {
  reports::ServiceList list{.trouble = definitions_.trouble(),
                            .problems = general_problems(),
                            .runs_services = runs_services(),
                            .store = definitions_.is_migrated() ? "cluster" : "files"};
  for (const auto& [name, state] : states()) {
    reports::ServiceStatus shown{.shared = state, .name = name};
    if (const auto runner = runners_.find(name); runner != runners_.end()) {
      shown.here = runner->second->runs_here();
      shown.trouble = runner->second->failure();
    }
    if (const auto definition = definitions_.services().find(name); definition != definitions_.services().end()) {
      const Result<Service>& service = definition->second;
      shown.enabled = service && service->enabled;
      if (!service) shown.trouble = service.error().describe();
    }
    list.services.push_back(std::move(shown));
    for (const std::string& problem : state.problems)
      list.problems.push_back(fmt::format("service {}: {}", name, problem));
  }
  if (const cluster::Membership* membership = parts_.node.membership())
    for (const Member& member : membership->core().view().members)
      list.living.insert(board_.name_of(member));
  return list;
}

Task<Result<json>> ServiceManager::answer(ServiceRequest request, std::stop_token stop) {
  const std::optional<Gate::Pass> pass = requests_.enter();
  if (!pass || ending_) co_return fail(EAGAIN, "{}: services are unavailable: it is being unmounted", parts_.directory);
  const Interruptions::Allowed allowed(interruptions_);
  const std::stop_callback client_gone(stop, [&allowed] { allowed.interrupt(); });
  if (request.repair) CO_TRY_VOID(co_await definitions_.repair());
  if (request.read) co_return co_await answer_read();
  if (request.write) co_return co_await answer_write(std::move(request));
  if (request.logs) co_return co_await answer_logs(std::move(request));
  if (request.free) co_return co_await answer_free(*request.free);
  const Time due = executor().now() + kRequestPatience;
  while (!definitions_.is_read() && !ending_ && executor().now() < due)
    static_cast<void>(co_await changed_.wait_until(due));
  if (!definitions_.is_read())
    co_return fail(EAGAIN, "{}: the definitions of services are not read yet: see corral status", parts_.directory);
  co_return json(report());
}

Task<Result<json>> ServiceManager::answer_read() {
  if (runs_services()) co_await try_to_migrate();
  CO_TRY_VOID(co_await definitions_.read(uses_files()));
  reports::StoredServices stored{.store = definitions_.is_migrated() ? "cluster" : "files",
                                 .runs_services = runs_services(),
                                 .migration_trouble = migration_trouble_};
  for (const auto& [name, service] : definitions_.services()) {
    reports::StoredService& entry = stored.definitions[name] = {.revision = definitions_.revision_of(name)};
    (service ? entry.text : entry.refused) = service ? service->text() : service.error().describe();
  }
  co_return json(stored);
}

Task<Result<json>> ServiceManager::answer_write(ServiceRequest request) {
  CO_TRY_VOID(check_service_name(*request.write));
  std::optional<Service> service;
  if (request.text) {
    CO_TRY(service, Service::parse(*request.write, *request.text));
  }
  co_await read_host();
  CO_TRY(const bool done,
         co_await definitions_.replace(*request.write, request.revision.value_or(0), std::move(service)));
  co_return json(reports::ServiceWritten{done});
}

Task<Result<json>> ServiceManager::answer_free(std::string name) {
  CO_TRY_VOID(check_service_name(name));
  const auto taken = co_await take_named_lock(executor(), parts_.node, name, false);
  if (!taken && taken.error().code() != EAGAIN) co_return std::unexpected(taken.error());
  co_return json(reports::ServiceLock{taken.has_value()});
}

Task<ServiceBoard::Log> ServiceManager::own_log(ServiceRequest request) {
  if (!request.logs || !is_service_name(*request.logs)) co_return {};
  const auto lines = std::make_shared<ServiceBoard::Log>();
  co_await helpers_.run([lines, file = service_log_file(host_.volume_uuid, host_.name, *request.logs),
                         after_us = request.after ? (*request.after)[host_.name] : 0,
                         most = request.lines.value_or(0)] { *lines = read_service_log(file, after_us, most); });
  co_return std::move(*lines);
}

Task<Result<json>> ServiceManager::answer_logs(ServiceRequest request) {
  CO_TRY_VOID(check_service_name(*request.logs));
  auto logs = co_await board_.ask_all(request, executor().now() + kRequestPatience);
  auto own = co_await own_log(request);
  logs[host_.name] = std::move(own);
  std::vector<std::string> unreachable;
  for (const ServiceNode& node : board_.nodes())
    if (!logs.contains(node.name)) unreachable.push_back(node.name);
  co_return json(reports::ServiceLogs{.logs = std::move(logs), .unreachable = std::move(unreachable)});
}

}  // namespace corral
