#define CATCH_CONFIG_RUNNER
#include <cstdio>
#include <set>
#include <string>

#include "test/support/catch.h"
#include "test/support/freed_memory.h"
#include "test/support/skip.h"

#if __has_include(<catch2/catch_all.hpp>)
#include <catch2/reporters/catch_reporter_event_listener.hpp>
#include <catch2/reporters/catch_reporter_registrars.hpp>
using ListenerBase = Catch::EventListenerBase;
#else
using ListenerBase = Catch::TestEventListenerBase;
#endif

namespace {
constexpr int kAllSkipped = 77;

std::set<std::string> skipped_cases;
std::size_t started_cases = 0;

struct CaseCounter final : ListenerBase {
  using ListenerBase::ListenerBase;
  void testCaseStarting(const Catch::TestCaseInfo& info) override {
    ListenerBase::testCaseStarting(info);
    ++started_cases;
  }
};
}  // namespace

CATCH_REGISTER_LISTENER(CaseCounter)

void corral::test::skip(std::string_view reason) {
  const std::string name = Catch::getResultCapture().getCurrentTestName();
  if (skipped_cases.insert(name).second) std::printf("\nSKIPPED: %s: %s\n", name.c_str(), std::string(reason).c_str());
}

int main(int argc, char** argv) {
  corral::test::keep_freed_memory();
  // Catch2 2 returns the number of failures, which could be kAllSkipped.
  if (Catch::Session().run(argc, argv) != 0) return 1;
  return started_cases != 0 && skipped_cases.size() == started_cases ? kAllSkipped : 0;
}
