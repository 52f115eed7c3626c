// Every tool must open devices through the access check, which knows which nodes and tools use the volume.
#include <filesystem>
#include <fstream>
#include <regex>
#include <set>
#include <string>

#include "test/support/catch.h"

namespace files = std::filesystem;

TEST_CASE("no program opens a device but through the gate") {
  const files::path tree = CORRAL_SOURCE_FOLDER;
  const std::regex opens(R"((^|[^_a-z])(open_device|KernelDevice::open|IscsiDevice::open)\()");
  // Every other directory is covered, so a new module is covered too. disk/ defines these functions.
  const std::set<std::string> exempt = {".git", "build", "disk", "test"};
  std::set<std::string> covered;
  for (const files::directory_entry& module : files::directory_iterator(tree)) {
    if (!module.is_directory() || exempt.contains(module.path().filename())) continue;
    for (const files::directory_entry& entry : files::recursive_directory_iterator(module)) {
      const std::string kind = entry.path().extension();
      if ((kind != ".cpp" && kind != ".h") || entry.path().filename() == "volume_gate.cpp") continue;
      if (entry.path().string().contains("/node_modules/")) continue;
      covered.insert(module.path().filename());
      std::ifstream file(entry.path());
      for (std::string line; std::getline(file, line);) {
        const std::string code = line.substr(0, line.find("// "));
        if (!code.contains("open")) continue;
        INFO(entry.path().string() << ": " << line << "\nuse cluster::open_volume() (cluster/access/volume_gate.h)");
        CHECK(!std::regex_search(code, opens));
      }
    }
  }
  CHECK(covered.contains("mount"));
  CHECK(covered.contains("tools"));
}
