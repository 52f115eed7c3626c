#include "fs/mount/options/mount_arguments.h"

#include <sys/mount.h>

#include "test/support/catch.h"

namespace corral {
namespace {

MountArguments parse(std::string_view options) {
  MountArguments arguments;
  Result<> result = arguments.add_options(options);
  INFO(options);
  REQUIRE(result);
  arguments.finish();
  return arguments;
}

std::string refusal(std::string_view options) {
  MountArguments arguments;
  Result<> result = arguments.add_options(options);
  INFO(options);
  REQUIRE(!result);
  CHECK(result.error().code() == EINVAL);
  return result.error().message();
}

TEST_CASE("no options give GFS2's defaults") {
  MountArguments arguments = parse("");
  CHECK(arguments.kernel_flags == 0);
  CHECK(!arguments.filesystem.read_only);
  CHECK(arguments.filesystem.acl);
  CHECK(arguments.rejoin);
  CHECK(arguments.filesystem.data == DataMode::ordered);
  CHECK(arguments.filesystem.quota == QuotaMode::off);
  CHECK(arguments.filesystem.atime == AtimePolicy::relatime);
  CHECK(arguments.filesystem.errors == ErrorPolicy::withdraw);
  CHECK(arguments.filesystem.cache_bytes > 0);
  CHECK(arguments.filesystem.cache_bytes <= 1u << 30);
  CHECK(!arguments.for_filesystem);
}

TEST_CASE("cpu_affinity is the default, and its former names are refused with the new ones") {
  CHECK(parse("").follows_client);
  CHECK(!parse("nocpu_affinity").follows_client);
  CHECK(parse("nocpu_affinity,cpu_affinity").follows_client);
  for (const auto& [former, present] :
       {std::pair("follow", " cpu_affinity"), std::pair("nofollow", " nocpu_affinity")}) {
    const Result<> added = MountArguments().add_options(former);
    CHECK((!added && added.error().message().ends_with(present)));
  }
}

TEST_CASE("generic flags go to the kernel, the later one wins") {
  CHECK(parse("ro,nosuid,nodev,noexec,sync,dirsync").kernel_flags ==
        (MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC | MS_SYNCHRONOUS | MS_DIRSYNC));
  CHECK(parse("ro,rw,nosuid,suid,nodev,dev,noexec,exec,sync,async").kernel_flags == 0);
  CHECK(parse("rw,ro").filesystem.read_only);
  CHECK(!parse("ro,rw").filesystem.read_only);
}

TEST_CASE("atime options exclude each other") {
  CHECK(parse("noatime").filesystem.atime == AtimePolicy::noatime);
  CHECK(parse("noatime,strictatime").filesystem.atime == AtimePolicy::strictatime);
  CHECK(parse("noatime,strictatime").kernel_flags == MS_STRICTATIME);
  CHECK(parse("strictatime,relatime").filesystem.atime == AtimePolicy::relatime);
  CHECK(parse("lazytime").filesystem.lazytime);
  CHECK(!parse("lazytime,nolazytime").filesystem.lazytime);
}

TEST_CASE("the filesystem's options") {
  MountArguments arguments = parse(
      "noacl,data=writeback,discard,commit=5,quota=account,statfs_percent=10,errors=panic,debug,lockproto=lock_nolock,"
      "locktable=a:b,cache=64M,writeback_cache,spin=70,norejoin,localflocks");
  CHECK(!arguments.filesystem.acl);
  CHECK(arguments.filesystem.data == DataMode::writeback);
  CHECK(arguments.filesystem.discard);
  CHECK(arguments.filesystem.commit_interval == std::chrono::seconds(5));
  CHECK(arguments.filesystem.quota == QuotaMode::account);
  CHECK(arguments.filesystem.statfs_percent == 10);
  CHECK(arguments.filesystem.errors == ErrorPolicy::panic);
  CHECK(arguments.filesystem.debug);
  CHECK(arguments.filesystem.lock_protocol == "lock_nolock");
  CHECK(arguments.filesystem.lock_table == "a:b");
  CHECK(arguments.filesystem.cache_bytes == 64u << 20);
  CHECK(arguments.writeback_cache);
  CHECK(arguments.local_locks);
  CHECK_FALSE(arguments.rejoin);
  CHECK(arguments.spin == std::chrono::microseconds(70));
  CHECK(arguments.for_filesystem);
  CHECK_FALSE(arguments.metrics);
  CHECK(parse("metrics=127.0.0.1:9101").metrics->host == "127.0.0.1");
  CHECK(parse("metrics=127.0.0.1:9101").metrics->port == "9101");
  CHECK(parse("quota").filesystem.quota == QuotaMode::on);
  CHECK(parse("quota=quiet").filesystem.quota == QuotaMode::on);
  CHECK(parse("quota=on,noquota").filesystem.quota == QuotaMode::off);
  CHECK(parse("cache=5000000").filesystem.cache_bytes == 5000000);
}

TEST_CASE("a spectator is read-only") {
  MountArguments arguments = parse("spectator,rw");
  CHECK(arguments.filesystem.spectator);
  CHECK(arguments.filesystem.read_only);
  CHECK(arguments.kernel_flags == MS_RDONLY);
}

TEST_CASE("options for fstab, systemd and udev are accepted") {
  MountArguments arguments =
      parse("defaults,noauto,nofail,_netdev,x-systemd.automount,X-mount.mkdir=0755,user,comment=hi");
  CHECK(arguments.kernel_flags == 0);
  CHECK(!arguments.for_filesystem);
  CHECK(arguments.without_effect.empty());
}

TEST_CASE("options of GFS2 that mean nothing here are accepted and named") {
  CHECK(parse("loccookie,rgrplvb,statfs_quantum=30").without_effect ==
        std::vector<std::string>{"loccookie", "rgrplvb", "statfs_quantum"});
}

TEST_CASE("fstab lines that were written for other filesystems") {
  CHECK(parse("defaults,acl,user_xattr,inode64").remarks.empty());
  CHECK(parse("noatime,nobarrier,hostdata=jid=0:first=1").remarks.empty());
  CHECK(parse("usrquota,grpquota").filesystem.quota == QuotaMode::on);
  CHECK(parse("usrjquota=aquota.user,jqfmt=vfsv1").filesystem.quota == QuotaMode::on);
  CHECK(parse("uqnoenforce").filesystem.quota == QuotaMode::account);
  CHECK(parse("errors=deactivate").remarks.empty());
  CHECK(parse("suiddir").filesystem.suiddir);
  CHECK(parse("wsync").kernel_flags == MS_DIRSYNC);
  const MountArguments debian = parse("errors=remount-ro");
  CHECK(debian.filesystem.errors == ErrorPolicy::withdraw);
  REQUIRE(debian.remarks.size() == 1);
  CHECK(debian.remarks[0].starts_with("option errors=remount-ro: after an error"));
  CHECK(parse("allocsize=64m,stripe=16").remarks ==
        std::vector<std::string>{"option allocsize=64m is for another filesystem, and has no effect",
                                 "option stripe=16 is for another filesystem, and has no effect"});
  CHECK(refusal("prjquota") ==
        "option prjquota: directory quotas need no option: leave it out, and use corral quota set");
  CHECK(refusal("grpid").contains("chmod g+s"));
}

TEST_CASE("a remount names what it cannot change") {
  const MountArguments mounted = parse("noatime,quota=on,addr=192.0.2.1,context=a:b,cache=64M");
  CHECK(mounted.check_remount("remount,ro,noatime,quota=on,addr=192.0.2.1,context=a:b,cache=64M,x-systemd.automount"));
  CHECK(mounted.check_remount("remount,rw,nodev,acl,usrquota"));
  CHECK(mounted.check_remount("rw,relatime,user_id=0,group_id=0,default_permissions,allow_other,blksize=4096,remount"));
  for (const std::string_view option :
       {"quota=off", "noacl", "data=writeback", "addr=192.0.2.2", "norejoin", "cache=1G"}) {
    const Result<> refused = mounted.check_remount(fmt::format("remount,{}", option));
    INFO(option);
    REQUIRE_FALSE(refused);
    CHECK(refused.error().message() ==
          fmt::format("option {}: this cannot change while the volume is mounted: unmount it, and mount it again",
                      option));
  }
}

TEST_CASE("security contexts keep their commas") {
  CHECK(parse("context=\"system_u:object_r:tmp_t:s0:c1,c2\",ro").security_options ==
        "context=\"system_u:object_r:tmp_t:s0:c1,c2\"");
}

TEST_CASE("wrong options are named with what would be right") {
  CHECK(refusal("rw,frobnicate") == "unknown mount option \"frobnicate\"");
  CHECK(refusal("frob=1") == "unknown mount option \"frob=1\"");
  CHECK(refusal("data=journal") == "option data=journal: the value must be one of ordered, writeback");
  CHECK(refusal("commit=abc") == "option commit=abc: the value must be a number from 1 to 3600");
  CHECK(refusal("commit=0") == "option commit=0: the value must be a number from 1 to 3600");
  CHECK(refusal("commit=-1") == "option commit=-1: the value must be a number from 1 to 3600");
  CHECK(refusal("statfs_percent=101") == "option statfs_percent=101: the value must be a number from 0 to 100");
  CHECK(refusal("cache=1K") ==
        "option cache=1K: the value must be a size of 4M or more, in bytes or with K, M, G or T");
  CHECK(refusal("cache=99999999999999999999T").find("cache=") != std::string::npos);
  CHECK(refusal("cache=99999999T").find("cache=") != std::string::npos);
  CHECK(refusal("lockproto=") == "option lockproto: a value is missing");
  CHECK(refusal("ro=1") == "unknown mount option \"ro=1\"");
  CHECK(refusal("data") == "option data=: the value must be one of ordered, writeback");
  CHECK(refusal("port") == "option port=: the value must be a number from 1 to 65535");
  CHECK(refusal("metrics").find("is not a listen address") != std::string::npos);
}

TEST_CASE("remount is told apart") {
  MountArguments arguments = parse("remount,ro");
  CHECK(arguments.remount);
  CHECK(!arguments.for_filesystem);
  CHECK(arguments.kernel_flags == MS_RDONLY);
}

}  // namespace
}  // namespace corral

TEST_CASE("the default commit interval is short on kernels that do not pass sync(2) on") {
  for (const char* release : {"5.10.0-32-amd64", "5.14.0-427.el9.x86_64", "6.1.0", "6.17.13-2-pve", "6.9", ""})
    CHECK(default_commit_interval(release) == std::chrono::seconds(5));
  for (const char* release : {"6.18.0", "6.19-rc1", "7.3.0"})
    CHECK(default_commit_interval(release) == std::chrono::seconds(30));
}

TEST_CASE("coherence is cached or strict") {
  CHECK_FALSE(parse("").strict_coherence);
  CHECK(parse("coherence=strict").strict_coherence);
  CHECK_FALSE(parse("coherence=strict,coherence=cached").strict_coherence);
  CHECK_FALSE(MountArguments().add_options("coherence=loose"));
}
