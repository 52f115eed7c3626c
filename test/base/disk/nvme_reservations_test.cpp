// Tests reservations on an NVMe namespace, with the behaviours of different targets.
#include "base/disk/nvme/nvme_reservations.h"

#include <memory>
#include <vector>

#include "test/support/catch.h"
#include "test/support/manual_clock.h"
#include "test/support/must.h"
#include "test/support/simulated_nvme.h"

using namespace corral;
using namespace corral::test;

namespace {
constexpr ReservationKey kFirstHost(0x1001), kSecondHost(0x2002), kThirdHost(0x3003);

struct Hosts {
  Hosts() {
    for (int host : {0, 1})
      hosts.push_back(
          std::make_unique<NvmeReservations>(executor, std::make_unique<NvmeController>(space, host, ahead)));
  }
  template <class T>
  int code(Task<Result<T>> task) {
    const Result<T> result = run_to_end(clock, executor, std::move(task));
    return result ? 0 : result.error().code();
  }
  std::vector<ReservationKey> keys(std::size_t host = 0) {
    return must(run_to_end(clock, executor, hosts[host]->read_keys())).keys;
  }
  ManualClock clock;
  Executor executor{clock};
  NvmeNamespace space;
  std::vector<nvme::Status> ahead;  ///< scripted statuses for the next commands
  std::vector<std::unique_ptr<NvmeReservations>> hosts;
};
}  // namespace

TEST_CASE("NVMe: a host's new key takes the place of its old one, and none stays behind") {
  for (const bool replace_registers : {true, false}) {
    Hosts all;
    all.space.replace_registers = replace_registers;
    NvmeReservations& one = *all.hosts[0];
    REQUIRE(all.code(one.register_and_ignore(kFirstHost, false)) == 0);
    REQUIRE(all.code(one.reserve(kFirstHost)) == 0);
    // The next incarnation of a host that crashed.
    REQUIRE(all.code(one.register_and_ignore(kSecondHost, false)) == 0);
    REQUIRE(all.keys() == std::vector{kSecondHost});
    REQUIRE(must(run_to_end(all.clock, all.executor, one.read_reservation())).holder == kSecondHost);
    REQUIRE(all.code(one.register_key(kFirstHost, {}, false)) == EBADE);
    REQUIRE(all.code(one.register_key(kSecondHost, {}, false)) == 0);
    REQUIRE(all.keys().empty());
    REQUIRE(all.code(one.register_key({}, kThirdHost, false)) == 0);
    REQUIRE(all.code(one.register_key({}, kFirstHost, false)) == EBADE);
    REQUIRE(all.code(one.register_key(kThirdHost, kFirstHost, false)) == 0);
    REQUIRE(all.keys() == std::vector{kFirstHost});
  }
}

TEST_CASE("NVMe: statuses are told apart") {
  Hosts all;
  all.space.preempt_and_abort = false;
  NvmeReservations& one = *all.hosts[0];
  REQUIRE(all.code(one.register_and_ignore(kFirstHost, false)) == 0);
  REQUIRE(all.code(all.hosts[1]->register_and_ignore(kSecondHost, false)) == 0);
  REQUIRE(all.code(one.reserve(kFirstHost)) == 0);
  REQUIRE(all.code(all.hosts[1]->reserve(kSecondHost)) == EBADE);
  REQUIRE(all.code(one.preempt_and_abort(kFirstHost, kSecondHost)) == EOPNOTSUPP);
  all.ahead = {nvme::kInternalError};
  REQUIRE(all.code(one.preempt_and_abort(kFirstHost, kSecondHost)) == EIO);
  all.ahead = {nvme::kHostPathError};
  REQUIRE(all.code(one.preempt_and_abort(kFirstHost, kSecondHost)) == ECONNABORTED);
  REQUIRE(all.space.may_write(1));
  REQUIRE(all.code(one.preempt(kFirstHost, kSecondHost)) == 0);
  REQUIRE_FALSE(all.space.may_write(1));
}

TEST_CASE("NVMe: a report that fails is no report without keys") {
  for (const bool extended : {true, false}) {
    Hosts all;
    all.space.extended = extended;
    REQUIRE(all.code(all.hosts[0]->register_and_ignore(kFirstHost, false)) == 0);
    // The controller is reset.
    all.ahead = {nvme::kHostPathError, nvme::kHostPathError, nvme::kHostPathError};
    REQUIRE(all.keys() == std::vector{kFirstHost});
    all.ahead = {nvme::kInternalError};
    REQUIRE(all.code(all.hosts[0]->read_keys()) == EIO);
    REQUIRE(all.keys() == std::vector{kFirstHost});
  }
}

TEST_CASE("NVMe: registrations persist where the namespace says that they can") {
  for (const bool persists : {true, false}) {
    Hosts all;
    all.space.persists = persists;
    const auto can = must(run_to_end(all.clock, all.executor, all.hosts[0]->report_capabilities()));
    REQUIRE(can.persist_through_power_loss == persists);
    REQUIRE(can.write_exclusive_registrants_only);
    REQUIRE(all.code(all.hosts[0]->register_and_ignore(kFirstHost, can.persist_through_power_loss)) == 0);
  }
}
