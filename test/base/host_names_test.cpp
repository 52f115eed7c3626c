#include "base/process/host_names.h"

#include "test/support/catch.h"

using namespace corral;

TEST_CASE("users and groups are found by name and number") {
  CHECK(id_of_account(Accounts::users, "root") == 0);
  CHECK(name_of_account(Accounts::users, 0) == "root");
  CHECK(id_of_account(Accounts::groups, "root") == 0);
  CHECK(name_of_account(Accounts::groups, 0) == "root");
  CHECK_FALSE(id_of_account(Accounts::users, "no such user"));
  CHECK(name_of_account(Accounts::groups, 4'000'000'007).empty());
}

TEST_CASE("the host's getent answers for what libc does not know") {
  const std::vector<std::string> root = ask_getent("passwd", "root", ':');
  REQUIRE(root.size() == 7);
  CHECK(root[0] == "root");
  CHECK(root[2] == "0");
  CHECK(ask_getent("ahosts", "127.0.0.1", ' ').front() == "127.0.0.1");
  CHECK(ask_getent("passwd", "no such user", ':').empty());
  CHECK(ask_getent("passwd", "--help", ':').empty());
}

TEST_CASE("an address in digits stays as it is") {
  CHECK(address_of_host("192.0.2.7").value() == "192.0.2.7");
  CHECK(address_of_host("2001:db8::7").value() == "2001:db8::7");
}
