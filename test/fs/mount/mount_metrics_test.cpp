#include "fs/mount/console/mount_metrics.h"

#include "test/support/catch.h"

using namespace corral;

TEST_CASE("a node that was lost is no member") {
  CHECK(open_metrics_of_lost_life(2) == R"(# TYPE corral_withdrawn gauge
# HELP corral_withdrawn 1 if the mount has withdrawn and fails all requests
corral_withdrawn 1
# TYPE corral_member gauge
# HELP corral_member 1 while the node is a member of its cluster
corral_member 0
# TYPE corral_serving gauge
# HELP corral_serving 1 while the node's lease is valid
corral_serving 0
# TYPE corral_rejoins counter
# HELP corral_rejoins Rejoins of this node after a fence or crash
corral_rejoins_total 2
# EOF
)");
}

TEST_CASE("a report becomes metrics") {
  const reports::Status status{
      .device = "/dev/sdb",
      .directory = "/a \"b\"\\c",
      .lock_table = "my-cluster:storage",
      .lock_protocol = "lock_corral",
      .cluster = reports::Node{
          .slot = 2, .member = true, .not_recovered = {4, 5}, .membership = reports::Membership{.view = 7}}};
  const reports::Counters counters{
      .requests = {{"READ", {.count = 3, .total_us = 1500, .latency_log2_us = {0, 2, 0, 1}}}},
      .running = 1,
      .errors = 3,
      .glocks = {.hits = 10}};
  const std::string text = open_metrics(status, counters);
  INFO(text);
  CHECK(text.starts_with(R"(# TYPE corral_mount info
# HELP corral_mount The mount
corral_mount_info{device="/dev/sdb",directory="/a \"b\"\\c",lock_table="my-cluster:storage",lock_protocol="lock_corral"} 1
# TYPE corral_withdrawn gauge
# HELP corral_withdrawn 1 if the mount has withdrawn and fails all requests
corral_withdrawn 0
# TYPE corral_member gauge
# HELP corral_member 1 while the node is a member of its cluster
corral_member 1
)"));
  for (const char* line : {"corral_view 7", "corral_slot 2", "corral_nodes_not_recovered 2",
                           "corral_requests_running 1", "corral_heartbeat_seconds 0.0", "# TYPE corral_errors counter",
                           "corral_errors_total 3", "corral_glock_hits_total 10"})
    CHECK(text.contains(fmt::format("\n{}\n", line)));
  CHECK_FALSE(text.contains("corral_journal"));
  CHECK(text.ends_with(R"(# TYPE corral_request_seconds histogram
# HELP corral_request_seconds Latency of FUSE requests, by opcode
corral_request_seconds_bucket{kind="READ",le="1e-06"} 0
corral_request_seconds_bucket{kind="READ",le="2e-06"} 2
corral_request_seconds_bucket{kind="READ",le="4e-06"} 2
corral_request_seconds_bucket{kind="READ",le="8e-06"} 3
corral_request_seconds_bucket{kind="READ",le="+Inf"} 3
corral_request_seconds_count{kind="READ"} 3
corral_request_seconds_sum{kind="READ"} 0.0015
# EOF
)"));
}
