#include <string>

#include "fs/mount/host/systemd/bus_message.h"
#include "fs/mount/host/systemd/systemd_connection.h"
#include "test/support/catch.h"

namespace corral {
namespace {

using namespace std::string_literals;

TEST_CASE("a path has the unit name that systemd-escape gives it") {
  CHECK(unit_name_of_path("/") == "-");
  CHECK(unit_name_of_path("/srv/my-data.1") == R"(srv-my\x2ddata.1)");
  CHECK(unit_name_of_path("/.a b/.c:_\\\xc3\xa4") == R"(\x2ea\x20b-.c:_\x5c\xc3\xa4)");
}

TEST_CASE("the length of a D-Bus array excludes the padding before its first element") {
  BusWriter writer;
  writer.array(sizeof(std::uint64_t), [&writer] { writer.uint64(5); });
  CHECK(writer.bytes() == "\x08\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0"s);
}

TEST_CASE("a D-Bus message is decoded only if it is complete") {
  BusCall call{"/a", "b.c", "Member", "as"};
  call.body.strings({"one", "", "three"});
  const std::string bytes = call.encode(1);
  CHECK(BusMessage::length(bytes.substr(0, BusMessage::kFixedBytes)) == bytes.size());
  const BusMessage message = BusMessage::decode(bytes).value_or(BusMessage());
  CHECK(message.member == "Member");
  CHECK(BusReader(message.body).strings() == std::vector<std::string>{"one", "", "three"});
  for (std::size_t length = 0; length < bytes.size(); ++length)
    CHECK_FALSE(BusMessage::decode(bytes.substr(0, length)));
  for (std::size_t length = 0; length < message.body.size(); ++length) {
    BusReader reader(std::string_view(message.body).substr(0, length));
    reader.strings();
    CHECK_FALSE(reader.is_valid());
  }
}

}  // namespace
}  // namespace corral
