#include <algorithm>
#include <map>

#include "fs/services/placement.h"
#include "fs/services/service.h"
#include "fs/services/service_address.h"
#include "fs/services/service_alarms.h"
#include "fs/services/service_state.h"
#include "test/support/catch.h"

using namespace corral;
using namespace std::chrono_literals;

namespace {
Service web() {
  Service service;
  service.name = "web";
  service.command = "exec nginx -g 'daemon off;'";
  service.prefer = {"a", "b"};
  return service;
}

constexpr std::uint64_t kRevision = 7;

/// Nodes that have read the definition and are ready.
std::vector<ServiceNode> ready_nodes(std::initializer_list<const char*> names) {
  std::vector<ServiceNode> nodes;
  for (const char* name : names)
    nodes.push_back({.name = name, .report = {.services = {{"web", {.revision = kRevision}}}}});
  return nodes;
}

ServiceReport& web_on(ServiceNode& node) {
  return node.report.services["web"];
}

std::string chosen_of(const Service& service, const std::vector<ServiceNode>& nodes) {
  const ServiceNode* node = Placement(service, kRevision, nodes).chosen();
  return node == nullptr ? "none" : node->name;
}
}  // namespace

TEST_CASE("a service starts on the best node that is ready") {
  auto nodes = ready_nodes({"d", "c", "b", "a"});
  CHECK(chosen_of(web(), nodes) == "a");
  Service moved = web();
  moved.move_to = "c";
  CHECK(chosen_of(moved, nodes) == "c");
  nodes[3].report.refusal = "no option";
  CHECK(chosen_of(web(), nodes) == "b");
  web_on(nodes[2]).doubt = "no link";
  CHECK(chosen_of(web(), nodes) == "d");
  web_on(nodes[0]).yields = true;
  CHECK(chosen_of(web(), nodes) == "c");
  // The node that it was to leave is better than one where it would not work, and that is better than none.
  web_on(nodes[1]).pause = "exited";
  CHECK(chosen_of(web(), nodes) == "d");
  nodes[0].is_lost = true;
  CHECK(chosen_of(web(), nodes) == "b");
  nodes[2].report.refusal = "it is being unmounted";
  CHECK(chosen_of(web(), nodes) == "none");
}

TEST_CASE("a preferred node is waited for until it has read the definition") {
  auto nodes = ready_nodes({"b", "a"});
  web_on(nodes[1]) = {.revision = kRevision - 1, .doubt = "its last start failed"};
  CHECK(chosen_of(web(), nodes) == "a");
  const Service service = web();
  const Placement placement(service, kRevision, nodes);
  CHECK_FALSE(placement.all_have_read());
  CHECK(placement.standby() == std::vector<const ServiceNode*>{nodes.data()});
}

TEST_CASE("no node is chosen while a service runs, and a lost holder does not count as running") {
  auto nodes = ready_nodes({"a", "b"});
  web_on(nodes[1]).state = "running";
  CHECK(chosen_of(web(), nodes) == "none");
  const auto state = [&] { return state_of_service("web", web(), kRevision, nodes); };
  CHECK(state().state == "running");
  CHECK(state().problems.empty());
  nodes[1].is_lost = true;
  CHECK(chosen_of(web(), nodes) == "a");
  CHECK(state().state == "unknown");
  CHECK(state().problems.size() == 1);
  web_on(nodes[0]).state = "starting";
  CHECK(state().node == "a");
  CHECK(state().problems == std::vector<std::string>{"no other node can take it over: node b: it is unreachable"});
}

TEST_CASE("only a problem that lasts raises an alarm, and only once") {
  ServiceAlarms alarms;
  const Time start{};
  CHECK(alarms.update({{"web", "moving"}}, start).empty());
  CHECK(alarms.update({}, start + 1s).empty());
  CHECK(alarms.update({{"web", "alone"}}, start + 2s).empty());
  CHECK(alarms.update({{"web", "alone"}}, start + 5s).at(0).event == "service-degraded");
  CHECK(alarms.update({{"web", "alone"}}, start + 9s).empty());
  CHECK(alarms.update({{"web", "down"}}, start + 10s).at(0).detail == "down");
  CHECK(alarms.update({}, start + 11s).at(0).event == "service-restored");
}

TEST_CASE("a service is read as it was written down") {
  Service service = web();
  service.addresses = {"10.0.0.100/24", "fd00::100/64"};
  service.check = "curl -fs http://127.0.0.1/ | grep \"ü\"";
  service.check_interval = 7s;
  service.enabled = false;
  service.moves = 3;
  const auto read = Service::parse("web", service.text());
  REQUIRE(read);
  CHECK(*read == service);
}

TEST_CASE("what is damaged, of a newer version, or makes no sense is no service, and the error says why") {
  const auto why = [](const std::string& text) {
    const auto service = Service::parse("web", text);
    return service ? std::string() : service.error().message();
  };
  CHECK(why("") == "it is not a JSON object");
  CHECK(why("{\"format\": 1, \"command\": \"tru") == "it is not a JSON object");
  CHECK(why("[]") == "it is not a JSON object");
  CHECK(why(R"({"command": "true"})").starts_with("it is of format 0"));
  CHECK(why(R"({"format": 2, "command": "true", "after": "x"})").starts_with("it is of format 2"));
  CHECK(why(R"({"format": 1, "command": "true", "after": "x"})").contains("\"after\""));
  CHECK(why(R"({"format": 1, "command": 7})").contains("\"command\""));
  CHECK(why(R"({"format": 1, "command": "true", "prefer": "a"})").contains("\"prefer\""));
  CHECK(why(R"({"format": 1, "command": "true", "check_failures": 4294967296})").contains("\"check_failures\""));
  CHECK(why(R"({"format": 1, "command": "true", "check_interval_s": -1})").contains("\"check_interval_s\""));
  CHECK(why(R"({"format": 1, "command": "true", "check_interval_s": 0})").contains("1 to 3600"));
  CHECK(why(R"({"format": 1})").contains("command"));
  CHECK(why(R"({"format": 1, "command": "true", "addresses": ["10.0.0.1"]})").contains("10.0.0.1"));
  CHECK(why(R"({"format": 1, "command": "true"})").empty());
  for (const char* name : {"", ".", "..", ".new", "-x", "a/b", "a b", "a\n", "\xc3\xbc"})
    CHECK_FALSE(is_service_name(name));
  CHECK_FALSE(is_service_name(std::string(65, 'a')));
  CHECK(is_service_name("pg_main-2.eu"));
}

TEST_CASE("addresses of services") {
  const auto address = ServiceAddress::parse("10.0.5.100/22");
  REQUIRE(address);
  const auto near = [&](const char* other) {
    return address->is_near(ServiceAddress::parse(std::string(other) + "/32")->bytes.data());
  };
  CHECK(near("10.0.4.1"));
  CHECK(near("10.0.7.255"));
  CHECK_FALSE(near("10.0.8.1"));
  CHECK_FALSE(near("11.0.5.1"));
  const auto six = ServiceAddress::parse("fd00::1:0:100/64");
  REQUIRE(six);
  CHECK(six->is_near(ServiceAddress::parse("fd00::7/64")->bytes.data()));
  CHECK_FALSE(six->is_near(ServiceAddress::parse("fd00:0:0:1::7/64")->bytes.data()));
  for (const char* wrong :
       {"", "/", "10.0.0.1", "10.0.0.1/33", "10.0.0.1/0", "10.0.0/24", "fd00::1/129", "x/24", "10.0.0.1/24 "})
    CHECK_FALSE(ServiceAddress::parse(wrong));
}
