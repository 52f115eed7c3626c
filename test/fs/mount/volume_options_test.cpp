#include "fs/mount/options/volume_options.h"

#include <sys/mount.h>

#include "dlm/cluster/area/settings.h"
#include "test/support/catch.h"

using namespace corral;

namespace {
MountArguments mounted_with(const std::string& given, std::string_view on_volume) {
  MountArguments arguments;
  arguments.given = given;
  const Result<MountArguments> both = with_volume_options(arguments, on_volume);
  REQUIRE(both);
  return *both;
}
}  // namespace

TEST_CASE("every profile is as safe as no option, and files is the default") {
  CHECK(mounted_with("", cluster::kProfiles[2].mount_options).is_like(mounted_with("", ""), ~0UL));
  for (const cluster::Profile& profile : cluster::kProfiles) {
    const auto settings = cluster::with_setting({}, "mount-options", fmt::format("{}, quota=on", profile.name));
    REQUIRE(settings);
    CHECK(settings->mount_options == fmt::format("{},quota=on", profile.mount_options));
    const MountArguments arguments = mounted_with("", settings->mount_options);
    CHECK((arguments.restarts && arguments.rejoin && arguments.end_lock_holders));
    CHECK(arguments.lost_writers == MountArguments::LostWriters::kill);
  }
}

TEST_CASE("a volume stores nothing that runs a program, names a place or grants something") {
  for (const char* option : {"events=/tmp", "recovery_hook=/bin/sh", "services", "addr=192.0.2.1", "port=1",
                             "metrics=9101", "node=a", "map", "lockproto=lock_nolock", "localflocks", "suid", "dev",
                             "suiddir", "context=a:b", "remount", "x-a", "quota=maybe"}) {
    INFO(option);
    CHECK_FALSE(with_volume_options({}, fmt::format("noatime,{}", option)));
  }
}

TEST_CASE("the command line wins over the volume") {
  CHECK(describe_options(mounted_with("oncrash=abort,relatime,commit=7", "oncrash=restart,noatime,nodev,commit=9")) ==
        "oncrash=abort,nodev,commit=7");
  CHECK_FALSE(mounted_with("norejoin", "oncrash=restart").demands_restart);
  CHECK_FALSE(mounted_with("lockproto=lock_nolock", "oncrash=restart").demands_restart);
  CHECK(mounted_with("oncrash=restart", "norejoin").rejoin);
}

TEST_CASE("a running mount takes what it can of new options, and passes that on") {
  MountArguments running = mounted_with("noatime", "lostwriters=wait");
  cluster::SlotSettings said = follow_volume_options(running, "lockholders=wait,lostwriters=keep");
  CHECK(said.mount_options == "lockholders=wait,lostwriters=keep,noatime");
  CHECK_FALSE((said.needs_mount || said.overrides));
  said = follow_volume_options(running, "lockholders=wait,oncrash=abort,strictatime");
  CHECK(said.mount_options == "lockholders=wait,noatime");
  CHECK((said.needs_mount && said.overrides));
  CHECK_FALSE(follow_volume_options(running, "lockholders=wait,lostwriters=wait").needs_mount);
  CHECK(follow_volume_options(running, "of_a_later_release").needs_mount);
  running.remounted(MS_SYNCHRONOUS | MS_STRICTATIME);
  const Result<MountArguments> successor = restore_options(mounted_with("noatime", ""), save_options(running));
  REQUIRE(successor);
  CHECK(describe_options(*successor) == "lockholders=wait,lostwriters=wait,sync,strictatime");
}

TEST_CASE("a slot keeps the options that other nodes depend on, however many there are") {
  MountArguments running = mounted_with(
      "ro,localflocks,noacl,quota=account,oncrash=abort,lockholders=wait,lostwriters=wait,onloss=wait,"
      "coherence=strict,sync,dirsync,data=writeback,errors=panic,nosuid,nodev,noexec",
      "");
  const std::string options = follow_volume_options(running, "").mount_options;
  CHECK(options.size() <= cluster::kMostSlotOptionsBytes);
  CHECK(options.starts_with(
      "ro,localflocks,noacl,quota=account,oncrash=abort,lockholders=wait,lostwriters=wait,onloss=wait,"));
  CHECK(options.ends_with(",..."));
}
