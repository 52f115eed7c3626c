// When a LUN that was replaced under the kernel's SCSI disk is noticed.
#include "base/disk/scsi/identity_guard.h"

#include <algorithm>

#include "base/memory/aligned_buffer.h"
#include "test/support/catch.h"
#include "test/support/manual_clock.h"
#include "test/support/simulated_device.h"

namespace corral::test {
namespace {

/// What the target and the kernel do.
struct LunState {
  std::uint8_t serial = 1;
  std::uint8_t peripheral = 0;
  int errors = 0;
  int failing_inquiries = 0;
  int bare_refusals = 0;  ///< of inquiries
  int inquiries = 0;
  int looks = 0;
  int replaced_at_look = 0;
  bool kernel_flushes = true;
  bool write_cache = false;
  int flushes = 0;
};

class IdentifiedLun final : public scsi::Transport {
 public:
  explicit IdentifiedLun(LunState& state) : state_(state) {}
  const std::string& name() const override { return name_; }
  Task<Result<scsi::Outcome>> execute(scsi::Command command, std::span<std::byte> data) override {
    if (command.cdb == scsi::synchronize_cache().cdb) {
      ++state_.flushes;
      co_return scsi::Outcome{};
    }
    if (command.cdb == scsi::mode_sense_caching().cdb) {
      const std::array<std::uint8_t, 12> page{0, 10, 0, 0, 0, 0, 0, 0, 8, 2, std::uint8_t(state_.write_cache ? 4 : 0),
                                              0};
      std::ranges::copy(std::as_bytes(std::span(page)), data.begin());
      co_return scsi::Outcome{.transferred_bytes = page.size()};
    }
    ++state_.inquiries;
    if (state_.failing_inquiries-- > 0) co_return fail_device(ECONNABORTED, "the path failed");
    if (state_.bare_refusals-- > 0) co_return scsi::Outcome{.status = scsi::Status::check_condition};
    // One NAA designator of the logical unit.
    const std::array<std::uint8_t, 16> page{state_.peripheral, 0x83, 0, 12, 1, 3, 0, 8, 0x50, 0, 0, 0, 0, 0, 0,
                                            state_.serial};
    std::ranges::copy(std::as_bytes(std::span(page)), data.begin());
    co_return scsi::Outcome{.transferred_bytes = page.size()};
  }
  Task<Result<>> reset_logical_unit() override { co_return fail(EOPNOTSUPP); }

 private:
  LunState& state_;
  std::string name_ = "/dev/sda";
};

struct GuardedLun {
  explicit GuardedLun(LunState state = {}) : lun(state) {
    std::vector<WatchedDisk> disks;
    disks.push_back({.transport = std::make_unique<IdentifiedLun>(lun),
                     .error_counts =
                         [this] {
                           if (++lun.looks == lun.replaced_at_look) replace();
                           return std::to_string(lun.errors);
                         },
                     .kernel_flushes = [this] { return lun.kernel_flushes; }});
    const int watching = status(guard.watch(std::move(disks)));
    REQUIRE(watching == 0);
  }
  void replace() {
    ++lun.serial;
    ++lun.errors;
  }
  int status(Task<Result<>> operation) {
    const Result<> done = run_to_end(clock, executor, std::move(operation));
    return done ? 0 : done.error().code();
  }
  int write(WriteMode mode) { return status(guard.write(0, block.span(), mode)); }

  LunState lun;
  ManualClock clock;
  Executor executor{clock};
  SimulatedDisk disk{DiskImage(1 << 20)};
  SimulatedDevice device{executor, disk, 1};
  IdentityGuard guard{executor, device};
  AlignedBuffer block{4096};
};

TEST_CASE_METHOD(GuardedLun, "a disk is identified again only after a command has failed") {
  CHECK(write(WriteMode::write_through) == 0);
  CHECK(status(guard.flush()) == 0);
  CHECK(lun.inquiries == 1);
  ++lun.errors;
  lun.failing_inquiries = 3;
  CHECK(status(guard.flush()) == 0);
  CHECK(status(guard.flush()) == 0);
  CHECK(lun.inquiries == 5);
}

TEST_CASE_METHOD(GuardedLun, "writes that went to another LUN are never made stable") {
  replace();
  CHECK(write(WriteMode::cached) == 0);
  CHECK(status(guard.flush()) == ESTALE);
  --lun.serial;
  CHECK(write(WriteMode::cached) == ESTALE);
  CHECK(write(WriteMode::write_through) == ESTALE);
  CHECK(status(guard.read(0, block.span())) == ESTALE);
  CHECK(device.counters().writes == 1);
}

TEST_CASE_METHOD(GuardedLun, "a write-through during which the LUN is replaced is not acknowledged") {
  lun.replaced_at_look = lun.looks + 2;
  CHECK(write(WriteMode::write_through) == ESTALE);
  CHECK(device.counters().writes == 1);
}

TEST_CASE_METHOD(GuardedLun, "a LUN that is unmapped for a while does not count as replaced") {
  replace();
  lun.peripheral = 0x3f;
  CHECK(status(guard.flush()) == ENXIO);
  lun.peripheral = 0;
  --lun.serial;
  CHECK(status(guard.flush()) == 0);
}

TEST_CASE_METHOD(GuardedLun, "a flush fails if the disk cannot be identified") {
  ++lun.errors;
  lun.failing_inquiries = 1'000'000;
  CHECK(status(guard.flush()) == ECONNABORTED);
}

TEST_CASE("a disk that refuses its identification page without sense data is used at once") {
  GuardedLun guarded({.bare_refusals = 1000});
  CHECK(guarded.lun.inquiries < 10);
  CHECK(guarded.write(WriteMode::write_through) == 0);
}

TEST_CASE_METHOD(GuardedLun, "a known disk that gives no sense data for a while does not count as replaced") {
  lun.bare_refusals = 20;
  ++lun.errors;
  CHECK(write(WriteMode::write_through) == 0);
}

TEST_CASE("a write cache of which the kernel does not know is flushed") {
  GuardedLun guarded;
  guarded.lun.kernel_flushes = GENERATE(false, true);
  ++guarded.lun.errors;
  REQUIRE(guarded.status(guarded.guard.flush()) == 0);
  REQUIRE(guarded.lun.flushes == 0);
  guarded.lun.write_cache = true;
  ++guarded.lun.errors;
  REQUIRE(guarded.write(WriteMode::cached) == 0);
  REQUIRE(guarded.status(guarded.guard.flush()) == 0);
  REQUIRE(guarded.write(WriteMode::write_through) == 0);
  REQUIRE(guarded.lun.flushes == (guarded.lun.kernel_flushes ? 0 : 2));
}

}  // namespace
}  // namespace corral::test
