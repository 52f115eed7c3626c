/// Test cases that cannot run on this machine. Catch2 2 has no notion of them, and would count them as passed.
#pragma once

#include <string_view>

namespace corral::test {

/// Prints "SKIPPED: test case: reason", which test/run lists in its summary; the caller then returns. If every test
/// case of a run is skipped, the exit status is 77 and ctest reports the whole test as skipped.
void skip(std::string_view reason);

}  // namespace corral::test
