// Whatever opens a device for a user goes through the one place that knows which nodes and programs use the volume.
#include <filesystem>
#include <fstream>
#include <regex>
#include <string>

#include "test/support/catch.h"

namespace files = std::filesystem;

TEST_CASE("no program opens a device but through the gate") {
  const files::path tree = CORRAL_SOURCE_FOLDER;
  const std::regex opens(R"((^|[^_a-z])(open_device|KernelDevice::open|IscsiDevice::open)\()");
  std::size_t looked_at = 0;
  for (const char* folder : {"cluster", "control", "dlm", "fence", "fs", "fsck", "fuse", "journal", "node", "offline",
                             "services", "tools"}) {
    for (const files::directory_entry& entry : files::recursive_directory_iterator(tree / folder)) {
      const std::string kind = entry.path().extension();
      if ((kind != ".cpp" && kind != ".h") || entry.path().filename() == "volume_gate.cpp") continue;
      ++looked_at;
      std::ifstream file(entry.path());
      for (std::string line; std::getline(file, line);) {
        INFO(entry.path().string() << ": " << line << "\nuse cluster::open_volume() (cluster/access/volume_gate.h)");
        const bool is_comment = line.find("//") < line.find("open_");
        CHECK((is_comment || !std::regex_search(line, opens)));
      }
    }
  }
  CHECK(looked_at > 200);
}
