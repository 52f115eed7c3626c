// What the server decides when facts are missing. test/e2e/caches/racing_users.py compares its other decisions with the
// kernel's.
#include "fs/fuse/requests/open_permission.h"

#include <fcntl.h>
#include <sys/stat.h>

#include "test/support/catch.h"

using namespace corral;

namespace {

OpenAttempt attempt_of_stranger(std::uint32_t mode, std::uint32_t flags) {
  OpenAttempt attempt;
  attempt.caller = {.uid = 10, .gid = 20, .pid = 0, .umask = 0};
  attempt.flags = flags;
  attempt.file.mode = S_IFREG | mode;
  attempt.file.uid = 11;
  attempt.file.gid = 21;
  attempt.directory.mode = S_IFDIR | 0777;
  return attempt;
}

int error_of_open(const OpenAttempt& attempt) {
  const Result<> checked = check_open(attempt);
  return checked ? 0 : checked.error().code();
}

}  // namespace

TEST_CASE("an open that depends on unknown groups, capabilities, ID maps or sysctls is left to the kernel") {
  CHECK(error_of_open(attempt_of_stranger(0666, O_RDWR)) == 0);
  CHECK(error_of_open(attempt_of_stranger(0660, O_RDWR)) == ESTALE);
  CHECK(error_of_open(attempt_of_stranger(0606, O_RDWR)) == ESTALE);
  CHECK(error_of_open(attempt_of_stranger(0644, O_RDONLY | O_TRUNC)) == ESTALE);
  CHECK(error_of_open(attempt_of_stranger(0666, O_RDONLY | O_NOATIME)) == ESTALE);
  OpenAttempt attempt = attempt_of_stranger(0666, O_RDWR);
  SECTION("root") {
    attempt.caller.uid = 0;
    attempt.file.mode = S_IFREG | 0600;
  }
  SECTION("a sticky directory") {
    attempt.directory.mode |= S_ISVTX;
  }
  SECTION("an idmapped mount") {
    attempt.may_be_idmapped = true;
  }
  CHECK(error_of_open(attempt) == ESTALE);
}

TEST_CASE("a thread's groups and capabilities count only if it has the request's IDs") {
  const std::string_view status =
      "Name:\tx\nUid:\t1\t1\t1\t10\nGid:\t2\t2\t2\t20\nGroups:\t5 600 \nNStgid:\t7\nCapEff:\t000000000000001a\n";
  const auto found = parse_credentials(status, {.uid = 10, .gid = 20, .pid = 7, .umask = 0});
  CHECK(found.value_or(OpenerCredentials{}).groups == std::vector<std::uint32_t>{5, 600});
  CHECK(found.value_or(OpenerCredentials{}).capabilities == 0x1a);
  CHECK(!parse_credentials(status, {.uid = 1, .gid = 20, .pid = 7, .umask = 0}));
  CHECK(!parse_credentials(status, {.uid = 10, .gid = 2, .pid = 7, .umask = 0}));
  CHECK(!parse_credentials("", {.uid = 0, .gid = 0, .pid = 7, .umask = 0}));
}

TEST_CASE("a user namespace maps the IDs of its map") {
  const std::string_view all = "0 0 4294967295\n";
  const std::string_view some = "0 1000 1\n1 100000 65536\n";
  CHECK(maps_id(all, all, 4294967294));
  CHECK(maps_id(some, all, 165535));
  CHECK(!maps_id(some, all, 165536));
  CHECK(!maps_id(some, all, 0));
  CHECK(maps_id(some, some, 0));
  CHECK(!maps_id("", all, 0));
}

TEST_CASE("fs.protected_regular refuses another user's file in a shared sticky directory, whatever the capabilities") {
  OpenAttempt attempt = attempt_of_stranger(0666, O_RDONLY);
  attempt.credentials = OpenerCredentials{.groups = {}, .capabilities = ~std::uint64_t{0}};
  const auto error_with = [&attempt](unsigned level, std::uint32_t directory_mode) {
    attempt.protected_regular = level;
    attempt.directory.mode = S_IFDIR | directory_mode;
    return error_of_open(attempt);
  };
  CHECK(error_with(0, 01777) == 0);
  CHECK(error_with(1, 01777) == EACCES);
  CHECK(error_with(1, 01775) == 0);
  CHECK(error_with(2, 01775) == EACCES);
  CHECK(error_with(2, 01755) == 0);
  CHECK(error_with(2, 0777) == 0);
  attempt.directory.uid = attempt.file.uid;
  CHECK(error_with(2, 01777) == 0);
}
