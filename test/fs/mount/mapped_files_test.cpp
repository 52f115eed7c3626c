// Mapped files: their tables, and the cleanup of devices whose process has died.
#include "fs/mount/host/mapped_files.h"

#include <csignal>
#include <map>
#include <set>

#include <sys/wait.h>
#include <unistd.h>

#include "test/support/catch.h"

using namespace corral;

namespace {

/// Devices by name, with the type of their table's first segment.
class FakeMapper final : public DeviceMapper {
 public:
  Result<> create(const MapDevice& device, std::span<const MapSegment> table, bool) override {
    devices[device.name] = {device, table.front().type};
    return {};
  }
  Result<> replace(const std::string& name, std::span<const MapSegment> table) override {
    if (!devices.contains(name)) return fail(ENXIO);
    if (name == stuck) return fail(EIO);
    CHECK(table.front().sectors == devices[name].device.sectors);
    devices[name].type = table.front().type;
    return {};
  }
  Result<> hold(const MapDevice&) override { return {}; }
  Result<> remove(const std::string& name) override {
    if (open.contains(name)) return fail(EBUSY);
    return devices.erase(name) == 1 ? Result<>{} : fail(ENXIO);
  }
  Result<> remove_later(const std::string&) override { return {}; }
  Result<std::vector<MapDevice>> list(const std::string& identity) override {
    std::vector<MapDevice> found;
    for (const auto& [name, made] : devices)
      if (made.device.identity.starts_with(identity)) found.push_back(made.device);
    return found;
  }

  struct Made {
    MapDevice device;
    std::string type;
  };
  std::map<std::string, Made> devices;
  std::set<std::string> open;
  std::string stuck;
};

}  // namespace

TEST_CASE("a file's table has its blocks in order, and ends where the file does") {
  const std::vector<Extent> extents{{BlockNo(100), 2}, {BlockNo(10), 1}, {BlockNo(500), 3}};
  const auto table = table_of_file(extents, 4096, 5 * 4096 + 512, {{8000, "linear", "8:16 0"}});
  REQUIRE(table.value() == std::vector<MapSegment>{{0, 16, "linear", "8:16 800"},
                                                   {16, 8, "linear", "8:16 80"},
                                                   {24, 17, "linear", "8:16 4000"}});
}

TEST_CASE("devices of a process that has ended give errors, and those of living ones stay") {
  const pid_t child = fork();
  if (child == 0) pause();
  const std::string dead = map_identity(child);
  REQUIRE(kill(child, SIGKILL) == 0);
  siginfo_t ended{};
  REQUIRE(waitid(P_PID, static_cast<id_t>(child), &ended, WEXITED | WNOWAIT) == 0);
  FakeMapper mapper;
  const MapSegment linear{.sectors = 8, .type = "linear", .parameters = "8:0 0"};
  const auto make = [&](const std::string& name, const std::string& identity) {
    REQUIRE(mapper.create({.name = name, .identity = identity, .sectors = 8}, std::span(&linear, 1), false));
  };
  make("unused", dead + "unused");
  make("open", dead + "open");
  make("living", map_identity(getpid()) + "living");
  make("other", "LVM-1234");
  mapper.open.insert("open");
  REQUIRE(fail_left_over_maps(mapper));
  REQUIRE(waitpid(child, nullptr, 0) == child);
  CHECK_FALSE(mapper.devices.contains("unused"));
  CHECK(mapper.devices["open"].type == "error");
  CHECK(mapper.devices["living"].type == "linear");
  CHECK(mapper.devices["other"].type == "linear");
}

TEST_CASE("a placeholder keeps the volume until no mapped file can write") {
  FakeMapper mapper;
  const MapSegment linear{.sectors = 8, .type = "linear", .parameters = "8:0 0"};
  for (const std::string name : {"volume", "volume-1", "volume-2"})
    REQUIRE(mapper.create({.name = name, .identity = "process-" + name, .sectors = 8}, std::span(&linear, 1), false));
  mapper.stuck = "volume-2";
  CHECK_FALSE(fail_maps(mapper, "process-"));
  CHECK(mapper.devices.contains("volume"));
  CHECK_FALSE(mapper.devices.contains("volume-1"));
  mapper.stuck.clear();
  CHECK(fail_maps(mapper, "process-"));
  CHECK(mapper.devices.empty());
}
