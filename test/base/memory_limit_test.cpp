#include "base/memory/memory_limit.h"

#include <filesystem>
#include <fstream>

#include <fmt/format.h>
#include <unistd.h>

#include "test/support/catch.h"

TEST_CASE("the memory limit is the lowest one from the cgroup up") {
  namespace files = std::filesystem;
  const std::string top = files::temp_directory_path() / fmt::format("corral-cgroups-{}", getpid());
  const auto write = [&top](const std::string& name, const std::string& text) {
    files::create_directories(files::path(top + name).parent_path());
    std::ofstream(top + name) << text << '\n';
  };
  write("/mountinfo", fmt::format("1 0 0:1 / {0}/v2 rw - cgroup2 none rw\n"
                                  "2 0 0:2 /pod {0}/v1 rw - cgroup none rw,memory",
                                  top));
  write("/cgroup", "0::/system.slice/data.mount");
  write("/v2/system.slice/data.mount/memory.max", "max");
  CHECK_FALSE(corral::cgroup_memory_limit(top));
  write("/v2/system.slice/memory.max", "3000");
  write("/v2/user.slice/memory.max", "10");
  CHECK(corral::cgroup_memory_limit(top) == 3000);
  write("/v2/system.slice/data.mount/memory.high", "2000");
  CHECK(corral::cgroup_memory_limit(top) == 2000);
  // A container sees only its own part of a v1 hierarchy.
  write("/cgroup", "4:memory:/pod\n3:cpu:/other");
  write("/v1/memory.limit_in_bytes", "1000");
  CHECK(corral::cgroup_memory_limit(top) == 1000);
  files::remove_all(top);
}
