// What users and groups have, counted without a mount.
#include "tools/corral/volume/quota_check.h"

#include "test/support/catch.h"
#include "test/support/formatted_volume.h"
#include "test/support/must.h"
#include "test/support/simulated_volume.h"

using namespace corral;
using namespace corral::test;

TEST_CASE("a count that was stopped gives no figures") {
  SimulatedVolume bench(formatted_volume(4096, 24));
  const VolumeReader volume = must(bench.run(VolumeReader::open(bench.device)));
  std::stop_source stop;
  CHECK_FALSE(must(bench.run(count_usage(volume, stop.get_token()))).empty());
  stop.request_stop();
  const auto stopped = bench.run(count_usage(volume, stop.get_token()));
  REQUIRE_FALSE(stopped);
  CHECK(stopped.error().message().contains("counting was interrupted"));
}
