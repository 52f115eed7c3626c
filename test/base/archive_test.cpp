#include "base/archive.h"

#include "test/support/catch.h"

using namespace corral;

namespace {
struct Archived {
  std::int64_t number = 0;
  std::string text;
  std::vector<std::optional<std::uint32_t>> list;
  bool operator==(const Archived&) const = default;
};
void fields(auto& visit, Archived& it) {
  visit(it.number, it.text, it.list);
}
}  // namespace

TEST_CASE("an archive has the documented bytes") {
  CHECK(to_archive(Archived{300, "ab", {std::nullopt, 5}}) == std::string("\xAC\x02\x02"
                                                                          "ab\x02\x00\x01\x05",
                                                                          9));
}

TEST_CASE("an archive is decoded only if it is complete") {
  const Archived value{-1, std::string("a\0b", 3), {UINT32_MAX, std::nullopt, 0}};
  const std::string bytes = to_archive(value);
  CHECK(from_archive<Archived>(bytes) == value);
  for (std::size_t length = 0; length < bytes.size(); ++length)
    CHECK_FALSE(from_archive<Archived>(bytes.substr(0, length)).has_value());
  CHECK_FALSE(from_archive<Archived>(bytes + "x").has_value());
  CHECK_FALSE(from_archive<std::vector<int>>(to_archive(std::uint64_t{1} << 60)).has_value());
}
