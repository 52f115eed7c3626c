// What the programs make of a mount's answers.
#include <cmath>

#include "test/support/catch.h"
#include "tools/corral/cluster/locks_command.h"
#include "tools/corral/cluster/top_command.h"
#include "tools/corral/insight/activity_text.h"
#include "tools/corral/mounts.h"

using namespace corral;
using nlohmann::json;

TEST_CASE("locks are told with names of nodes, and the holders that are in the way") {
  const json answer = json::parse(R"({
    "names": {"0": "alpha", "1": "beta"},
    "resources": [
      {"lockspace": "glock", "resource": "1:2/805c", "type": "inode", "number": 32860, "master": 0, "blocked_by": [2],
       "locks": [
         {"slot": 1, "lock": 7, "granted": "EX", "requested": null, "for_ms": 5000, "waits_for": []},
         {"slot": 0, "lock": 9, "granted": null, "requested": "PR", "for_ms": 1234,
          "waits_for": [{"slot": 1, "lock": 7}]}],
       "ranges": []},
      {"lockspace": "fcntl", "resource": "2:x", "master": null, "blocked_by": [], "locks": [],
       "ranges": [{"slot": 0, "owner": 1, "process": 31, "mode": "write", "first": 0, "last": 9, "waiting": true,
                   "for_ms": 500, "waits_for": [{"slot": 1, "owner": 3}]}]}],
    "glocks_waited_for": ["inode 5: waited for"]})");
  CHECK(locks_text(decode<reports::Locks>(answer).value()) ==
        "inode 32860 (glock), master alpha, blocked until the journal of node 2 is replayed\n"
        "    beta                 has EX\n"
        "    alpha                wants PR, for 1.234 s, behind beta\n"
        "2:x (fcntl), master unknown\n"
        "    alpha                process 31 wants write lock on bytes 0 to 9, for 0.500 s, behind beta\n"
        "Glocks of this mount that are changing state:\n"
        "    inode 5: waited for\n");
  CHECK(locks_text({}) == "This node sees no contended locks.\n");
}

TEST_CASE("rates are of the time between two answers") {
  const json before = json::parse(R"({"time_us": 1000000, "running": 0, "bytes_read": 0, "errors": 0,
    "requests": {"READ": {"count": 10, "total_us": 100, "latency_log2_us": [10]}}, "glocks": {"hits": 5}})");
  const json after = json::parse(R"({"time_us": 3000000, "running": 4, "bytes_read": 4194304, "errors": 2,
    "requests": {"READ": {"count": 30, "total_us": 1100, "latency_log2_us": [10, 0, 0, 19, 0, 0, 1]},
                 "WRITE": {"count": 2, "total_us": 8, "latency_log2_us": [0, 0, 0, 2]}},
    "glocks": {"hits": 25, "held": 3}, "journal": {"flushes": 6}})");
  const std::string text =
      rates_text("/mydata", decode<reports::Counters>(before).value(), decode<reports::Counters>(after).value());
  INFO(text);
  CHECK(text.starts_with("/mydata: 4 requests in flight, read 2.0 MiB/s, written 0.0 MiB/s, 1.0 errors/s\n"));
  CHECK(text.find("Glocks   3 in memory; per s: 10.0 hits, 0.0 waits") != std::string::npos);
  CHECK(text.find("3.0 commits") != std::string::npos);
  CHECK(text.find("Locks ") == std::string::npos);
  CHECK(text.find("  READ                       10.0         50.0           64\n") != std::string::npos);
  CHECK(text.find("READ ") < text.find("WRITE"));
}

TEST_CASE("the tables of 64 nodes with long names and huge figures fit any screen") {
  json report = {{"missing", {{{"node", "gone"}, {"reason", std::string(200, 'r')}}}}};
  const std::string long_text(300, 'x');
  for (int slot = 0; slot < 64; ++slot) {
    json row = {{"node", fmt::format("a-very-long-host-name-{}.example.org", slot)}, {"pid", 4'194'304u}};
    for (const char* name : {"path", "user", "command", "unit", "advice"})
      row[name] = long_text;
    for (const char* name :
         {"load", "requests_per_s", "read_bytes_per_s", "latency_ms", "disk_percent", "wait_percent"})
      row[name] = std::pow(1.35, slot);
    row["nodes"] = json::array({{{"node", row["node"]}, {"process", row}}});
    for (const char* table : {"nodes", "processes", "files", "contended"})
      report[table].push_back(row);
  }
  for (const std::size_t lines : {0, 10, 24, 50}) {
    const std::string text =
        activity_text(decode<reports::ClusterActivity>(report).value(), "heading", {.order = "wait", .lines = lines});
    for (const auto line : std::views::split(text, '\n'))
      CHECK(line.size() <= 80);
    CHECK((lines == 0 || std::cmp_less_equal(std::ranges::count(text, '\n'), lines)));
    CHECK(text.contains("Missing: gone"));
    CHECK(text.contains("host-name-63 "));
    CHECK(text.contains("host-name-0 ") == (lines == 0));
  }
}

TEST_CASE("a malformed reply is an error, and a status of release 0.4.0 gains no keys") {
  const auto malformed = reply_as<reports::Status>(json{{"cluster", {{"slot", "one"}}}});
  CHECK(malformed.error().describe() ==
        "the reply of the mount process is invalid: /cluster/slot has the wrong type or range");
  const json old = reply_as<reports::Status>(json::parse(R"({"waiting": [{"process": 7}]})")).value();
  for (const char* key : {"missing_sync", "tracks_files", "supervised", "supervisor_missing"})
    CHECK_FALSE(old.contains(key));
  CHECK_FALSE(old["waiting"][0].contains("dying"));
}
