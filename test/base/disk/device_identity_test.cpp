#include "base/disk/device_identity.h"

#include <filesystem>

#include "test/support/catch.h"
#include "test/support/temporary_file.h"

using namespace corral;

TEST_CASE("a file has an identity that its copy has not, whatever it is called") {
  const TemporaryFile file;
  const std::string copy = file.path() + ".copy";
  const std::string link = file.path() + ".link";
  std::filesystem::copy_file(file.path(), copy);
  std::filesystem::create_hard_link(file.path(), link);
  CHECK(device_identity(file.path()) != 0);
  CHECK(device_identity(file.path()) == device_identity(link));
  CHECK(device_identity(file.path()) != device_identity(copy));
  std::filesystem::remove(copy);
  std::filesystem::remove(link);
  CHECK(device_identity(copy) == 0);
}

TEST_CASE("a LUN behind iSCSI is the same by every way to its target") {
  const std::uint64_t one = device_identity("iscsi://192.0.2.1/iqn.2026-11.x:y/1");
  CHECK(one == device_identity("iscsi://[2001:db8::1]:3261/iqn.2026-11.x:y/1?timeout=5"));
  CHECK(one != device_identity("iscsi://192.0.2.1/iqn.2026-11.x:y/2"));
}

TEST_CASE("devices without an identity are not known to be one") {
  CHECK(is_same_device(4711, 4711));
  CHECK_FALSE(is_same_device(4711, 4712));
  CHECK_FALSE(is_same_device(kNoDeviceIdentity, kNoDeviceIdentity));
  CHECK_FALSE(is_same_device(0, 0));
}
