#include "base/quoted.h"

#include "test/support/catch.h"

using corral::quoted;

TEST_CASE("text of unknown origin is shown in one line that a terminal can take") {
  CHECK(quoted("") == R"("")");
  CHECK(quoted("a file, größer") == "\"a file, größer\"");
  CHECK(quoted("two\nlines\x1b[2J") == R"("two\x0alines\x1b[2J")");
  CHECK(quoted(R"(a "b" \c)") == R"("a \x22b\x22 \x5cc")");
  // Characters that are cut off at the end, or never were any.
  CHECK(quoted("number 1\xe4"
               "0") == R"("number 1\xe40")");
  CHECK(quoted("\xc3") == R"("\xc3")");
  CHECK(quoted("\xc0\xaf\xff") == R"("\xc0\xaf\xff")");
  // A control character of two bytes.
  CHECK(quoted("\xc2\x9b") == R"("\xc2\x9b")");
}

TEST_CASE("an escaped text has no control characters, and can be escaped again") {
  const std::string once = corral::escaped("\"größer\" \\ \x1b[2J\n\xe4\xc2\x9b");
  CHECK(once == R"("größer" \ \x1b[2J\x0a\xe4\xc2\x9b)");
  CHECK(corral::escaped(once) == once);
  const std::string right_to_left_override{'\xe2', '\x80', '\xae'};
  CHECK(corral::escaped(right_to_left_override) == R"(\xe2\x80\xae)");
  CHECK(corral::is_utf8("größer\n"));
  CHECK_FALSE(corral::is_utf8("gr\xf6"));
}
