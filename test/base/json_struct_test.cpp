#include "base/json_struct.h"

#include "test/support/catch.h"

using namespace corral;
using nlohmann::json;

namespace json_struct_test {
struct Extent {
  std::uint32_t first = 0;
  std::int64_t length = 0;
};
JSON_KEYS(Extent, first, length)

struct Sample {
  std::string name{};
  bool up = true;
  double load = 0;
  std::optional<std::uint64_t> absent{};
  Nullable<std::uint64_t> null{};
  std::optional<Nullable<Extent>> either{};
  std::optional<Flat<Extent>> flat{};
  std::map<std::string, std::vector<Extent>> nested{};
  std::pair<std::uint8_t, bool> both{};
};
JSON_KEYS(Sample, name, up, load, absent, null, either, flat, nested, both)

std::string error_of(const char* text) {
  const Result<Sample> decoded = decode<Sample>(json::parse(text, nullptr, false));
  return decoded ? "none" : decoded.error().describe();
}

TEST_CASE("an empty member is absent or null in JSON, as its type says") {
  CHECK(json_line(Sample()) == R"({"both":[0,false],"load":0.0,"name":"","nested":{},"null":null,"up":true})");
}

TEST_CASE("a struct survives its JSON") {
  for (const char* text :
       {R"({"both":[0,false],"either":null,"load":0.0,"name":"","nested":{},"null":null,"up":true})",
        R"({"absent":18446744073709551615,"both":[255,true],"either":{"first":1,"length":-2},"first":3,"length":4,)"
        R"("load":0.5,"name":"n","nested":{"a":[{"first":5,"length":6}]},"null":0,"up":false})"})
    CHECK(json_line(decode<Sample>(json::parse(text)).value()) == text);
}

TEST_CASE("the JSON of another release may lack keys, and have further ones") {
  const Sample sample = decode<Sample>({{"load", 2}, {"new", "x"}}).value();
  CHECK(json(sample) == json(Sample{.load = 2}));
}

TEST_CASE("a value of the wrong type or range is an error that names its key") {
  for (const char* text : {"", "[]", "null", "7"})
    CHECK(error_of(text) == "it has the wrong type or range");
  const std::vector<std::pair<const char*, std::string>> cases{
      {R"({"name": 1})", "/name"},
      {R"({"up": 1})", "/up"},
      {R"({"load": "1"})", "/load"},
      {R"({"absent": null})", "/absent"},
      {R"({"null": -1})", "/null"},
      {R"({"null": 1e30})", "/null"},
      {R"({"first": 4294967296})", "/first"},
      {R"({"length": 9223372036854775808})", "/length"},
      {R"({"either": []})", "/either"},
      {R"({"both": [1]})", "/both"},
      {R"({"nested": []})", "/nested"},
      {R"({"nested": {"a": {}}})", "/nested"},
      {R"({"nested": {"a": [{"first": true}]}})", "/nested/first"}};
  for (const auto& [text, key] : cases)
    CHECK(error_of(text) == key + " has the wrong type or range");
}
}  // namespace json_struct_test
