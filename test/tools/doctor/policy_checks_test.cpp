#include "tools/doctor/policy_checks.h"

#include <filesystem>
#include <fstream>

#include <fmt/format.h>
#include <unistd.h>

#include "test/support/catch.h"
#include "tools/doctor/monitor_checks.h"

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

TEST_CASE("IMA is reported only if it has a policy") {
  const HostFiles host;
  Findings findings;
  host.write("/cmdline", "quiet ima_policy=secure_boot");
  host.write("/kernel/security/ima/runtime_measurements_count", "1");
  corral::doctor::check_ima(host.top(), host.top(), findings);
  CHECK(findings.all().empty());
  host.write("/kernel/security/ima/runtime_measurements_count", "412");
  corral::doctor::check_ima(host.top(), host.top(), findings);
  REQUIRE(findings.all().size() == 1);
  CHECK(findings.all()[0].advice.contains("dont_measure fsname=fuseblk"));
}

TEST_CASE("a scanner is a warning if it guards a Corral filesystem, and nothing if it only marks a mount") {
  const HostFiles host;
  host.write("/self/mountinfo", "40 1 8:16 / /mydata rw - fuseblk.corral /dev/sdb rw");
  host.write("/17/comm", "clamonacc");
  std::filesystem::create_directories(host.top() + "/17/fd");
  std::filesystem::create_symlink("anon_inode:[fanotify]", host.top() + "/17/fd/3");
  const auto findings_for = [&host](const std::string& mark) {
    host.write("/17/fdinfo/3", "fanotify flags:4 event-flags:8000\nfanotify " + mark);
    Findings findings;
    corral::doctor::check_on_access_scanners(host.top(), findings);
    return findings;
  };
  CHECK(findings_for("mnt_id:28 mflags:0 mask:10000 ignored_mask:0").all().empty());
  CHECK(findings_for("sdev:800010 mflags:0 mask:20 ignored_mask:10000").all().empty());
  CHECK(findings_for("sdev:800001 mflags:0 mask:10000 ignored_mask:0").worst() == corral::doctor::Severity::note);
  CHECK(findings_for("ino:12 sdev:800010 mflags:0 mask:8010000 ignored_mask:0").worst() ==
        corral::doctor::Severity::warning);
}
