// Finds a device's underlying disks in a fake sysfs.
#include "base/disk/dm/underlying_disks.h"

#include <filesystem>
#include <fstream>
#include <map>

#include <stdlib.h>
#include <sys/sysmacros.h>

#include "base/disk/dm/mapped_writers.h"
#include "base/disk/multipath/kernel_paths.h"
#include "test/support/catch.h"
#include "test/support/must.h"

using namespace corral;
using namespace corral::test;
namespace files = std::filesystem;

namespace {

/// A fake sysfs block device tree in a temporary directory.
class Devices {
 public:
  Devices() {
    std::string name = (files::temp_directory_path() / "corral-test-XXXXXX").string();
    REQUIRE(mkdtemp(name.data()) != nullptr);
    sys_ = name;
  }
  ~Devices() { files::remove_all(sys_); }

  void disk(const std::string& name, unsigned minor, const std::string& wwid) {
    add(name, 8, minor);
    put(name + "/device/wwid", wwid);
  }
  void partition(const std::string& disk, const std::string& name, unsigned minor) {
    add(disk + "/" + name, 8, minor);
    put(disk + "/" + name + "/partition", "1");
  }
  void map(unsigned minor, const std::string& uuid, std::vector<std::string> types,
           const std::vector<std::string>& slaves) {
    const std::string name = fmt::format("dm-{}", minor);
    add(name, 253, minor);
    put(name + "/dm/uuid", uuid);
    put(name + "/dm/name", "map-" + std::to_string(minor));
    files::create_directories(sys_ / "devices" / name / "slaves");
    for (const std::string& slave : slaves) {
      files::create_directory_symlink(sys_ / "devices" / slave,
                                      sys_ / "devices" / name / "slaves" / files::path(slave).filename());
      files::create_directories(sys_ / "devices" / slave / "holders");
      files::create_directory_symlink(sys_ / "devices" / name, sys_ / "devices" / slave / "holders" / name);
    }
    types_[makedev(253, minor)] = std::move(types);
  }
  void set(const std::string& attribute, const std::string& value = "1") { put(attribute, value); }
  /// Both paths are relative to the root of sysfs.
  void link(const std::string& name, const std::string& target) {
    files::create_directories((sys_ / name).parent_path());
    files::create_directories(sys_ / target);
    files::create_directory_symlink(sys_ / target, sys_ / name);
  }
  void remove(const std::string& name) { files::remove_all(sys_ / "devices" / name); }

  Result<std::vector<UnderlyingDisk>> beneath(unsigned major, unsigned minor) const {
    return underlying_disks(makedev(major, minor), sys_,
                            [this](dev_t device) -> Result<std::vector<std::string>> { return types_.at(device); });
  }
  /// Returns the names of the device's underlying disks, each followed by a space.
  std::string names(unsigned major, unsigned minor) const {
    std::string names;
    for (const UnderlyingDisk& disk : must(beneath(major, minor)))
      names += disk.name + " ";
    return names;
  }
  const files::path& sys() const { return sys_; }

 private:
  void add(const std::string& name, unsigned major, unsigned minor) {
    put(name + "/dev", fmt::format("{}:{}", major, minor));
    files::create_directories(sys_ / "dev/block");
    files::create_directory_symlink(sys_ / "devices" / name, sys_ / "dev/block" / fmt::format("{}:{}", major, minor));
  }
  void put(const std::string& name, const std::string& line) {
    files::create_directories((sys_ / "devices" / name).parent_path());
    std::ofstream(sys_ / "devices" / name) << line << '\n';
  }

  files::path sys_;
  std::map<dev_t, std::vector<std::string>> types_;
};

}  // namespace

TEST_CASE("the disks beneath are found through partitions, maps and multipath, in the order of their identities") {
  Devices devices;
  devices.disk("sda", 0, "naa.9");
  devices.disk("sdb", 16, "naa.5");
  devices.disk("sdc", 32, "naa.7");
  devices.disk("sdd", 48, "naa.7");
  devices.partition("sda", "sda1", 1);
  devices.partition("sda", "sda2", 2);
  devices.map(0, "mpath-37", {}, {"sdc", "sdd"});
  devices.map(1, "part1-mpath-37", {"linear"}, {"dm-0"});
  devices.map(2, "LVM-a", {"linear", "linear", "striped"}, {"sda/sda1", "sda/sda2", "sdb", "dm-1"});

  CHECK(devices.names(8, 0) == "sda ");
  CHECK(devices.names(8, 2) == "sda ");
  CHECK(devices.names(253, 0) == "dm-0 ");
  CHECK(devices.names(253, 2) == "sdb dm-0 sda ");
  const auto disks = must(devices.beneath(253, 2));
  CHECK(disks[1].paths == std::vector<std::string>{"sdc", "sdd"});
  CHECK(disks[0].paths == std::vector<std::string>{"sdb"});

  CHECK_FALSE(is_part_of_disks(makedev(8, 0), devices.sys()));
  CHECK_FALSE(is_part_of_disks(makedev(253, 0), devices.sys()));
  CHECK(is_part_of_disks(makedev(8, 1), devices.sys()));
  CHECK(is_part_of_disks(makedev(253, 2), devices.sys()));
}

TEST_CASE("what keeps notes of its own beside the blocks is no place for several hosts") {
  Devices devices;
  devices.disk("sda", 0, "naa.1");
  for (const char* type : {"thin", "snapshot-origin", "snapshot", "raid", "mirror", "crypt", "error", "cache"}) {
    INFO(type);
    Devices with;
    with.disk("sda", 0, "naa.1");
    with.map(0, "LVM-a", {"linear", type}, {"sda"});
    with.map(1, "LVM-b", {"linear"}, {"dm-0"});
    const auto found = with.beneath(253, 1);
    REQUIRE_FALSE(found);
    CHECK(found.error().code() == EOPNOTSUPP);
    CHECK(found.error().message().starts_with(fmt::format("map-0 is mapped by \"{}\"", type)));
  }
}

TEST_CASE("a disk that is gone from under a map is not forgotten") {
  Devices devices;
  devices.disk("sda", 0, "naa.1");
  devices.disk("sdb", 16, "naa.2");
  devices.map(0, "LVM-a", {"linear"}, {"sda", "sdb"});
  REQUIRE(devices.names(253, 0) == "sda sdb ");
  devices.remove("sdb");
  const auto found = devices.beneath(253, 0);
  REQUIRE_FALSE(found);
  CHECK(found.error().code() == ENODEV);
}

TEST_CASE("a multipath device is found with a deleted path, and with none") {
  Devices devices;
  devices.disk("sda", 0, "naa.1");
  devices.disk("sdb", 16, "naa.1");
  devices.map(0, "mpath-31", {}, {"sda", "sdb"});
  devices.map(1, "LVM-a", {"linear"}, {"dm-0"});
  devices.map(2, "mpath-32", {}, {});
  devices.remove("sda");
  CHECK(devices.names(253, 1) == "dm-0 ");
  const std::vector<FoundPath> paths = find_paths_of(devices.sys() / "devices/dm-0");
  REQUIRE(paths.size() == 2);
  CHECK_FALSE(paths[0].online);
  CHECK(paths[1].online);
  CHECK(must(devices.beneath(253, 2)).front().is_multipath());
}

TEST_CASE("mapped files of other processes count as writers of a disk until they are suspended") {
  Devices devices;
  devices.disk("sda", 0, "naa.1");
  devices.disk("sdb", 16, "naa.2");
  devices.partition("sda", "sda1", 1);
  devices.map(0, "LVM-volume", {"linear"}, {"sda/sda1"});
  devices.map(1, "CORRAL-1-20-5-placeholder", {"linear"}, {"dm-0"});
  devices.set("dm-1/ro");
  devices.map(2, "CORRAL-1-20-5-on-the-partition", {"linear"}, {"sda/sda1"});
  devices.map(3, "CORRAL-1-20-5-on-the-volume", {"linear"}, {"dm-0"});
  devices.map(4, "CORRAL-1-10-5-own", {"linear"}, {"sda/sda1"});
  devices.map(5, "CORRAL-1-20-5-on-another-disk", {"linear"}, {"sdb"});
  const auto writers = [&] { return must(mapped_writers(devices.sys() / "devices/sda", "CORRAL-1-10-5-")); };
  CHECK(writers() == std::vector<std::string>{"map-2", "map-3"});
  devices.set("dm-2/dm/suspended");
  devices.remove("dm-3");
  CHECK(writers().empty());
}

TEST_CASE("a hypervisor's disk is recognized by its driver or its controller's vendor") {
  Devices devices;
  devices.link("block/nvme0n1", "devices/real/nvme/nvme0/nvme0n1");
  devices.set("real/vendor", "0x144d");
  devices.set("real/subsystem_vendor", "0x144d");
  CHECK(!is_paravirtual("nvme0n1", devices.sys()));

  devices.link("block/vda", "devices/virtio0/block/vda");
  devices.link("devices/virtio0/driver", "drivers/virtio_blk");
  CHECK(is_paravirtual("vda", devices.sys()));

  devices.link("block/sda", "devices/emulated/host0/block/sda");
  devices.set("emulated/vendor", "0x1000");
  devices.set("emulated/subsystem_vendor", "0x15ad");
  CHECK(is_paravirtual("sda", devices.sys()));

  devices.link("block/nvme1n1", "devices/virtual/subsystem1/nvme1n1");
  devices.link("devices/virtual/subsystem1/nvme1n1/device", "devices/virtual/subsystem1");
  devices.link("devices/virtual/subsystem1/nvme1", "devices/cloud/nvme/nvme1");
  CHECK(!is_paravirtual("nvme1n1", devices.sys()));
  devices.set("cloud/vendor", "0x1d0f");
  CHECK(is_paravirtual("nvme1n1", devices.sys()));
}
