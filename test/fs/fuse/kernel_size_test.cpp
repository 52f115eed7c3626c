#include "fs/fuse/state/kernel_size.h"

#include <algorithm>
#include <functional>
#include <tuple>
#include <utility>

#include "base/random.h"
#include "test/support/catch.h"

using namespace corral;

namespace {
/// A kernel whose threads apply their replies late, and a server that follows KernelSize's plans.
class LateKernel {
 public:
  explicit LateKernel(std::uint64_t seed) : random_(seed) {}

  void step() {
    const std::uint64_t size = random_.below(6);
    switch (random_.below(6)) {
      case 0:
        take_lock(true);
        known.will_raise(size, random_.chance(1, 2), false);
        unapplied_ = [this, size] { i_size = std::max(i_size, size); };
        break;
      case 1:
        take_lock(false);
        known.will_overwrite(size, random_.chance(1, 2));
        unapplied_ = [this, size] { i_size = size; };
        break;
      case 2:
        apply();
        break;
      case 3:
        known.saw(i_size);
        break;
      case 4:
        known.lose_track(size);
        break;
      default:
        settle(size);
    }
  }

  KernelSize known;
  std::uint64_t i_size = 0;

 private:
  void apply() {
    if (const auto reply = std::exchange(unapplied_, nullptr)) reply();
  }
  void take_lock(bool by_write) {
    apply();
    known.lock_was_taken(by_write);
  }
  void settle(std::uint64_t size) {
    const KernelSize::Writers writers{.any = true};
    if (known.plan(size, KernelSize::Goal::exact, writers).needs_pin) take_lock(false);
    const KernelSize::Plan::Step next = known.plan(size, KernelSize::Goal::exact, writers).step;
    if (next == KernelSize::Plan::Step::lower) {
      known.begin_lowering(size);
      i_size = size;
      known.end_lowering(size, true);
    } else if (next == KernelSize::Plan::Step::raise) {
      known.prepare_raise(size);
      known.begin_raise();
      i_size = std::max(i_size, size);
      known.end_raise(size);
    }
    REQUIRE(i_size == size);
    apply();
    REQUIRE(i_size == size);
  }

  Random random_;
  std::function<void()> unapplied_;
};
}  // namespace

TEST_CASE("i_size stays within its bounds and follows the plans, however late replies are applied") {
  for (std::uint64_t seed = 1; seed <= 100; ++seed) {
    INFO("seed " << seed);
    LateKernel kernel(seed);
    for (int step = 0; step < 40; ++step) {
      kernel.step();
      REQUIRE(kernel.known.low() <= kernel.i_size);
      REQUIRE(kernel.i_size <= kernel.known.high());
      const KernelSize handed_over = KernelSize::restore(kernel.known.save());
      REQUIRE(std::tuple(handed_over.low(), handed_over.expected(), handed_over.high()) ==
              std::tuple(kernel.known.low(), kernel.known.expected(), kernel.known.high()));
      REQUIRE(handed_over.trust() == kernel.known.trust());
      REQUIRE(handed_over.reply() == kernel.known.reply());
    }
  }
}

TEST_CASE("no attribute reply is harmless until a direct write has raised i_size") {
  KernelSize size(10);
  size.lock_was_taken(true);
  size.will_raise(20, false, false);
  CHECK_FALSE(size.is_harmless(10));
  CHECK_FALSE(size.is_harmless(20));
  size.saw(10);
  size.lock_was_taken(true);
  CHECK(size.trust() == KernelSize::Trust::exposed);
  size.saw(20);
  CHECK(size.is_harmless(20));
  size.begin_lowering(5);
  CHECK_FALSE(size.is_harmless(20));
  size.end_lowering(5, false);
  CHECK(size.is_lost());
}
