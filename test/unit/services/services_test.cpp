#include <algorithm>
#include <map>

#include "services/placement.h"
#include "services/service.h"
#include "services/service_address.h"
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

/// The node that keeps the lock when these nodes queue for it.
std::string winner(const Service& service, std::vector<std::string> line, const std::set<std::string>& living) {
  std::map<std::string, YieldPolicy> yield_policies;
  for (int grant = 0; grant < 10000; ++grant) {
    const std::string first = line.front();
    if (yield_policies[first].keeps(nodes_before(service, first, living), 1ms)) return first;
    line.erase(line.begin());
    line.push_back(first);
  }
  return "nobody";
}
}  // namespace

TEST_CASE("a service runs on the best of the nodes that wait for it, in whatever order they came") {
  const std::set<std::string> living{"a", "b", "c", "d"};
  std::vector<std::string> line{"a", "b", "c", "d"};
  do {
    CHECK(winner(web(), line, living) == "a");
  } while (std::next_permutation(line.begin(), line.end()));
  // The preferred node is alive but runs no services.
  line = {"b", "c", "d"};
  do {
    CHECK(winner(web(), line, living) == "b");
  } while (std::next_permutation(line.begin(), line.end()));
  CHECK(winner(web(), {"c"}, living) == "c");
  Service moved = web();
  moved.move_to = "d";
  CHECK(winner(moved, {"a", "b", "c", "d"}, living) == "d");
  CHECK(winner(moved, {"b", "a", "c"}, {"a", "b", "c"}) == "a");
}

TEST_CASE("a node that waited long for a service begins anew to let better nodes go first") {
  YieldPolicy yield_policy;
  CHECK_FALSE(yield_policy.keeps(1, 1ms));
  CHECK_FALSE(yield_policy.keeps(1, 1h));
  CHECK(yield_policy.keeps(1, 1ms));
}

TEST_CASE("a running service moves once for each order, and only to where it can") {
  const Service started = web();
  Service now = started;
  CHECK_FALSE(has_to_move(started, now, "a", {"a", "b"}));
  now.moves = 1;
  CHECK(has_to_move(started, now, "a", {"a", "b"}));
  CHECK_FALSE(has_to_move(started, now, "a", {"a"}));
  CHECK_FALSE(has_to_move(now, now, "b", {"a", "b"}));
  now.move_to = "b";
  CHECK(has_to_move(started, now, "a", {"a", "b"}));
  CHECK_FALSE(has_to_move(started, now, "a", {"a", "c"}));
  CHECK_FALSE(has_to_move(started, now, "b", {"a", "b"}));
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
