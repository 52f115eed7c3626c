#include "tools/doctor/policy_checks.h"

#include <filesystem>
#include <fstream>

#include <fmt/format.h>
#include <unistd.h>

#include "test/support/catch.h"

using corral::doctor::Findings;

namespace {

/// Stands in for /etc and /sys.
class HostFiles {
 public:
  HostFiles() = default;
  ~HostFiles() { std::filesystem::remove_all(top_); }
  HostFiles(const HostFiles&) = delete;
  HostFiles& operator=(const HostFiles&) = delete;

  const std::string& top() const { return top_; }
  void write(const std::string& name, const std::string& text) const {
    std::filesystem::create_directories(std::filesystem::path(top_ + name).parent_path());
    std::ofstream(top_ + name) << text << '\n';
  }

 private:
  std::string top_ = std::filesystem::temp_directory_path() / fmt::format("corral-policy-{}", getpid());
};

}  // namespace

TEST_CASE("an enforcing SELinux is reported with the booleans that are off") {
  const HostFiles host;
  Findings findings;
  host.write("/fs/selinux/enforce", "0");
  corral::doctor::check_selinux(host.top(), findings);
  CHECK(findings.all().empty());
  host.write("/fs/selinux/enforce", "1");
  host.write("/fs/selinux/booleans/virt_use_fusefs", "0 0");
  host.write("/fs/selinux/booleans/httpd_use_fusefs", "1 1");
  corral::doctor::check_selinux(host.top(), findings);
  REQUIRE(findings.all().size() == 1);
  CHECK(findings.all()[0].advice.contains("virt_use_fusefs"));
  CHECK_FALSE(findings.all()[0].advice.contains("httpd_use_fusefs"));
}

TEST_CASE("a missing logical volume is blamed on LVM's devices file only if there is one") {
  const HostFiles host;
  Findings findings;
  corral::doctor::check_lvm_devices_file(host.top(), "/dev/absent-vg/data", findings);
  host.write("/lvm/devices/system.devices", "VERSION=1.1.1");
  corral::doctor::check_lvm_devices_file(host.top(), "/dev/absent-disk", findings);
  CHECK(findings.all().empty());
  corral::doctor::check_lvm_devices_file(host.top(), "/dev/absent-vg/data", findings);
  REQUIRE(findings.all().size() == 1);
  CHECK(findings.all()[0].advice.starts_with("vgimportdevices absent-vg "));
}

TEST_CASE("a line of fstab without _netdev is reported") {
  const HostFiles host;
  host.write("/fstab",
             "/dev/one /good corral _netdev,nofail 0 0\n/dev/two /other corral defaults 0 0\n"
             "/dev/one /by-hand corral noauto 0 0\n/dev/one /early corral nofail 0 0");
  Findings findings;
  corral::doctor::check_fstab(host.top(), "/dev/one", findings);
  REQUIRE(findings.all().size() == 1);
  CHECK(findings.all()[0].found.starts_with("/early "));
}
