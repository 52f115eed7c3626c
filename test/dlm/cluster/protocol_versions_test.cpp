#include "dlm/cluster/protocol_versions.h"

#include "test/support/catch.h"

using namespace corral::cluster;

TEST_CASE("two nodes speak the newest version that both know") {
  const auto common = [](ProtocolVersions one, ProtocolVersions other) {
    const auto version = common_version(one, other);
    CHECK(common_version(other, one) == version);
    return version.value_or(0);
  };
  CHECK(common({4, 0}, {4, 0}) == 4);
  CHECK(common({5, 1}, {4, 0}) == 4);
  CHECK(common({5, 1}, {6, 1}) == 5);
  CHECK(common({5, 1}, {7, 1}) == 0);
  CHECK(common({6, 1}, {4, 0}) == 0);
  // Versions that no node writes, as a damaged slot may have them.
  CHECK(common({0, 200}, {4, 0}) == 0);
}

TEST_CASE("a node that is too old or too new is told so, and what to do") {
  const Speaker old{.name = "b", .versions = {4, 0}};
  const Speaker young{.name = "a", .versions = {6, 1}};
  CHECK(no_common_version(old, young) ==
        "node b has a Corral that is too old for node a: it supports cluster protocol version 4, node a "
        "version 5 to 6; install the release of node a on node b");
  CHECK(
      no_common_version(young, old)
          .ends_with("version 4; upgrade all older nodes to release 0.3.0 and then 0.4.0 first, or unmount the volume "
                     "everywhere and upgrade all nodes"));
  CHECK(upgrade_path({}, {6, 2}).contains("to release 0.4.0 first"));
  CHECK(upgrade_path({9, 1}, {7, 0}).contains("their next release"));
}

TEST_CASE("this release shares a cluster with 0.4.0, and with no earlier one") {
  CHECK(common_version({}, {7, 1}) == 7);
  CHECK_FALSE(common_version({}, {6, 2}));
  CHECK_FALSE(common_version({}, {5, 1}));
  CHECK_FALSE(common_version({}, {4, 0}));
}
