// Runs in a guest (test/kernel/reservations.py) whose kernel offers one LIO disk over two I_T nexuses.
#include <algorithm>
#include <vector>

#include <sys/stat.h>

#include "base/disk/open_device.h"
#include "base/disk/reservation.h"
#include "base/memory/aligned_buffer.h"
#include "test/support/catch.h"

using namespace corral;

namespace {
constexpr ReservationKey kFirst(0x1001), kSecond(0x2002);

struct Nodes {
  Nodes() {
    for (const char* path : {"/dev/sda", "/dev/sdb"}) {
      auto opened = loop.run_until_done(open_device(loop, path));
      INFO((opened ? "" : opened.error().describe()));
      REQUIRE(opened.has_value());
      devices.push_back(*std::move(opened));
      REQUIRE(devices.back()->reservations() != nullptr);
    }
  }
  ~Nodes() {
    // Leaves nothing behind for the next test.
    for (std::size_t node : {0, 1})
      for (ReservationKey key : {kFirst, kSecond}) [[maybe_unused]]
        int ignored = code(reservations(node).clear(key));
  }
  Reservations& reservations(std::size_t node) { return *devices[node]->reservations(); }
  template <class T>
  int code(Task<Result<T>> task) {
    Result<T> result = loop.run_until_done(std::move(task));
    if (!result) UNSCOPED_INFO(result.error().describe());
    return result ? 0 : result.error().code();
  }
  int write(std::size_t node) {
    AlignedBuffer block(4096);
    return code(devices[node]->write(0, block.span(), WriteMode::write_through));
  }
  std::vector<ReservationKey> keys() {
    auto read = loop.run_until_done(reservations(0).read_keys());
    REQUIRE(read.has_value());
    std::ranges::sort(read->keys);
    return read->keys;
  }
  void reserve() {
    REQUIRE(code(reservations(0).register_key({}, kFirst, false)) == 0);
    REQUIRE(code(reservations(1).register_and_ignore(kSecond, false)) == 0);
    REQUIRE(code(reservations(0).reserve(kFirst)) == 0);
  }

  EventLoop loop;
  std::vector<std::unique_ptr<StorageDevice>> devices;
};
}  // namespace

TEST_CASE("SG_IO: registrants write, others do not") {
  Nodes nodes;
  REQUIRE(nodes.code(nodes.reservations(0).register_key({}, kFirst, false)) == 0);
  REQUIRE(nodes.code(nodes.reservations(0).reserve(kFirst)) == 0);
  REQUIRE(nodes.write(0) == 0);
  REQUIRE(nodes.write(1) == EBADE);
  REQUIRE(nodes.code(nodes.reservations(1).register_and_ignore(kSecond, false)) == 0);
  REQUIRE(nodes.write(1) == 0);
  REQUIRE(nodes.keys() == std::vector{kFirst, kSecond});
  auto state = nodes.loop.run_until_done(nodes.reservations(1).read_reservation());
  REQUIRE(state.has_value());
  REQUIRE(state->holder == kFirst);
  REQUIRE(state->type == ReservationType::write_exclusive_registrants_only);
}

TEST_CASE("SG_IO: a preempted node's writes are refused") {
  Nodes nodes;
  nodes.reserve();
  // PREEMPT AND ABORT is left out: in Linux 6.1 LIO's own worker hangs over it when the nexus is a tcm_loop.
  REQUIRE(nodes.code(nodes.reservations(0).preempt(kFirst, kSecond)) == 0);
  REQUIRE(nodes.keys() == std::vector{kFirst});
  REQUIRE(nodes.write(1) == EBADE);
  REQUIRE(nodes.write(0) == 0);
}

TEST_CASE("SG_IO: release, clear, unregister") {
  Nodes nodes;
  nodes.reserve();
  REQUIRE(nodes.code(nodes.reservations(0).release(kFirst)) == 0);
  REQUIRE(nodes.code(nodes.reservations(1).reserve(kSecond)) == 0);
  REQUIRE(nodes.code(nodes.reservations(0).register_key(kFirst, {}, false)) == 0);
  REQUIRE(nodes.write(0) == EBADE);
  REQUIRE(nodes.code(nodes.reservations(1).clear(kSecond)) == 0);
  REQUIRE(nodes.keys().empty());
  REQUIRE(nodes.write(0) == 0);
}

TEST_CASE("SG_IO: capabilities, and a registration that persists") {
  mkdir("/var/target/pr", 0755);
  Nodes nodes;
  auto capabilities = nodes.loop.run_until_done(nodes.reservations(0).report_capabilities());
  REQUIRE(capabilities.has_value());
  REQUIRE(capabilities->write_exclusive_registrants_only);
  REQUIRE(capabilities->persist_through_power_loss);
  REQUIRE(nodes.code(nodes.reservations(0).register_and_ignore(kFirst, true)) == 0);
  REQUIRE(nodes.keys() == std::vector{kFirst});
}

TEST_CASE("SG_IO: a logical unit reset leaves reservations and everybody at work") {
  Nodes nodes;
  nodes.reserve();
  REQUIRE(nodes.code(nodes.reservations(0).reset_logical_unit()) == 0);
  REQUIRE(nodes.keys() == std::vector{kFirst, kSecond});
  REQUIRE(nodes.write(0) == 0);
  REQUIRE(nodes.write(1) == 0);
}
