// The driver's replies on the monitor's socket.
#include <array>

#include <sys/socket.h>

#include "deploy/csi/driver.h"
#include "deploy/csi/evictions.h"
#include "deploy/csi/unix_server.h"

namespace corral::csi {

namespace {

constexpr std::size_t kMostMonitorRequestBytes = 1 << 20;

Result<MonitorRequest> read_monitor_request(const FileDescriptor& socket) {
  std::string line;
  for (std::array<char, 4096> buffer{}; !line.ends_with('\n');) {
    const ssize_t got = read(socket.get(), buffer.data(), buffer.size());
    if (got <= 0 || line.size() > kMostMonitorRequestBytes) return fail(EINVAL, "the request is not one line");
    line.append(buffer.data(), static_cast<std::size_t>(got));
  }
  return decode<MonitorRequest>(nlohmann::json::parse(line, nullptr, false));
}

Result<MonitorReply> capacity_for_monitor(Driver& driver, const MonitorRequest& request) {
  v1::GetCapacityRequest question;
  question.mutable_parameters()->insert(request.parameters.begin(), request.parameters.end());
  if (request.parameters.empty()) return fail(EINVAL, "the storage class needs the parameter \"volume\"");
  TRY(const v1::GetCapacityResponse capacity, get_capacity(driver, question));
  return MonitorReply{.available_bytes = capacity.available_capacity(),
                      .largest_claim_bytes = capacity.maximum_volume_size().value()};
}

Result<MonitorReply> reply_to_monitor(Driver& driver, const MonitorRequest& request) {
  if (request.command == "capacity") return capacity_for_monitor(driver, request);
  // This mounts the volume, which fences a dead node that was its only member.
  TRY_VOID(driver.open_claims(request.volume, Driver::Caller::background));
  TRY(const Evictions evictions, Evictions::open(driver.volumes.at(request.volume)));
  MonitorReply reply;
  if (request.command == "evictable") {
    TRY_VOID(evictions.check_evictable(request.node));
  } else if (request.command == "evict") {
    TRY_VOID(evictions.evict(request.node, {std::from_range, request.pods}));
  } else if (request.command == "evicted") {
    TRY(const Evictions::Pods pods, evictions.pods_of(request.node));
    reply.pods.assign_range(pods);
  } else {
    return fail(EINVAL, "the driver has no command {}", request.command);
  }
  return reply;
}

}  // namespace

Result<> serve_monitor(Driver& driver) {
  const auto serve = [&driver](const FileDescriptor& socket) {
    const Result<MonitorReply> reply = read_monitor_request(socket).and_then(driver.bind(reply_to_monitor));
    nlohmann::json fields = reply ? nlohmann::json(*reply) : nlohmann::json{{"error", reply.error().describe()}};
    fields["ok"] = reply.has_value();
    const std::string line = json_line(fields) + "\n";
    send(socket.get(), line.data(), line.size(), MSG_NOSIGNAL);
  };
  return serve_connections(driver.host.path("controller/") + kMonitorSocket, driver.log, serve);
}

}  // namespace corral::csi
