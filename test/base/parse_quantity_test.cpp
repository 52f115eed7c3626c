#include "base/parse_quantity.h"

#include "test/support/catch.h"

using namespace corral;

TEST_CASE("a size is decimal, and its unit is a power of 1024 in either case") {
  for (const char* text :
       {"10M", "10m", "010M", "10MB", "10 MiB", "10Mi", "10240k", "10485760", "10485760B", "0xa00000"}) {
    INFO(text);
    CHECK(parse_size(text) == 10u << 20);
  }
  CHECK(parse_size("15E") == std::uint64_t{15} << 60);
  CHECK(parse_size("1.5G") == 1536U << 20);
  CHECK(parse_size("0.1 KiB") == 102);
  CHECK(parse_size("15.99999999999999999999999E") == UINT64_MAX);
  for (const char* wrong :
       {"", "M", "-1", "+1", "1.5", "1.G", "1.2.3G", "1X", "1MM", "1 ", " 1", "16E", "0x", "0x-1", "1e3"}) {
    INFO(wrong);
    CHECK_FALSE(parse_size(wrong));
  }
}

TEST_CASE("a time is in seconds unless it has a unit") {
  for (const char* text : {"90", "090", "90s", "90.0S", "90000ms", "1.5m", "1.5 min", ".025h"}) {
    INFO(text);
    CHECK(parse_duration(text) == std::chrono::seconds(90));
    CHECK(parse_whole_seconds(text) == 90);
  }
  for (const char* text : {"7200000msec", "7200sec", "7200 seconds", "120mins", "120 Minutes", "2hr", "2 hours"}) {
    INFO(text);
    CHECK(parse_duration(text) == std::chrono::hours(2));
  }
  CHECK(parse_duration("0.1") == std::chrono::milliseconds(100));
  CHECK_FALSE(parse_whole_seconds("1500ms"));
  for (const char* wrong : {"", ".", "s", "-1", "nan", "inf", "1.2.3", "0.5ms", "1d", "5 ", "9999999999999999h"}) {
    INFO(wrong);
    CHECK_FALSE(parse_duration(wrong));
  }
}
