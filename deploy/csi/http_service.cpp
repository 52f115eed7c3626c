// The driver's pages: the readiness probe on the loopback address, and the reports and metrics on the node's own.
#include <future>
#include <thread>

#include <fmt/ranges.h>

#include "deploy/csi/driver.h"
#include "fs/control/metrics_endpoint.h"

namespace corral::csi {

namespace {

constexpr unsigned kHttpNotFound = 404;
constexpr unsigned kHttpUnavailable = 503;

/// Each address has a thread, so that a page which waits for a mount does not delay the probe.
Result<> serve_pages(MetricsAddress address, MetricsEndpoint::Pages pages, const Logger& log) {
  std::promise<Result<>> listening;
  std::future<Result<>> outcome = listening.get_future();
  std::thread([address = std::move(address), pages = std::move(pages), log, listening = std::move(listening)] mutable {
    EventLoop loop;
    const auto endpoint = MetricsEndpoint::listen(loop, address, std::move(pages), log);
    listening.set_value(endpoint.transform([](const auto&) {}));
    if (endpoint) loop.run();
  }).detach();
  return outcome.get().transform_error([](const Error& error) { return error.within("choose another --health-port"); });
}

HttpPage readiness_page(Driver& driver, const std::string& /*path*/) {
  const std::vector<std::string> problems = driver.health.current_problems();
  HttpPage page{.body = fmt::format("{}\n", fmt::join(problems, "\n"))};
  if (!problems.empty()) page.status = kHttpUnavailable;
  return page;
}

HttpPage report_page(Driver& driver, bool has_metrics, const std::string& path) {
  if (path == kNodeReportPath) return {.type = "application/json", .body = json_line(driver.health.report()) + "\n"};
  for (const auto& [name, volume] : driver.volumes) {
    if (!has_metrics || path != "/metrics/" + name) continue;
    const Result<std::string> text = volume.metrics();
    if (text) return HttpPage::of_metrics(*text);
    return {.status = kHttpUnavailable, .body = "The mount does not reply, or runs release 0.4.0.\n"};
  }
  return {.status = kHttpNotFound, .body = "There are only /volumes and, with --metrics, /metrics/VOLUME here.\n"};
}

}  // namespace

Result<> serve_http(Driver& driver, const HttpOptions& options) {
  const std::string port = std::to_string(options.port);
  TRY_VOID(serve_pages({"127.0.0.1", port}, driver.bind(readiness_page), driver.log));
  if (options.report_address.empty()) return {};
  return serve_pages({options.report_address, port}, std::bind_front(report_page, std::ref(driver), options.metrics),
                     driver.log);
}

}  // namespace corral::csi
