// Which disks may be sent a write that they should refuse.
#include "fence/probe_writer.h"

#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "test/support/catch.h"

namespace {

/// Asks about a disk in a fake sysfs. `adapter` is the driver of the device above its SCSI host.
bool may_probe_through(const std::string& adapter, const std::string& proc_name) {
  namespace files = std::filesystem;
  std::string name = files::temp_directory_path() / "corral-test-XXXXXX";
  REQUIRE(mkdtemp(name.data()) != nullptr);
  const files::path sys = name;
  const files::path disk = sys / "devices/adapter/host2/target2:0:0/2:0:0:1/block/sda";
  for (const files::path& directory : {disk, sys / "block", sys / "class/scsi_host/host2"})
    files::create_directories(directory);
  files::create_directory_symlink(disk, sys / "block/sda");
  if (!adapter.empty()) files::create_directory_symlink("../../bus/drivers/" + adapter, sys / "devices/adapter/driver");
  std::ofstream(sys / "class/scsi_host/host2/proc_name") << proc_name << '\n';
  const bool may = corral::leads_straight_to_storage("sda", sys);
  files::remove_all(sys);
  return may;
}

}  // namespace

TEST_CASE("the write probe is sent through no adapter that a hypervisor may emulate") {
  CHECK(may_probe_through("", "iscsi_tcp"));
  CHECK(may_probe_through("lpfc", "lpfc"));
  CHECK(may_probe_through("qla2xxx", "(null)"));
  for (const char* driver : {"virtio_scsi", "hv_storvsc", "vmw_pvscsi", "megaraid_sas", "mptsas", "sym53c8xx", ""}) {
    INFO(driver);
    CHECK_FALSE(may_probe_through(driver, driver));
  }
}
