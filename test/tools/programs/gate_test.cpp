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
  // Every other directory is covered, so a new module is covered too. base/disk/ defines these functions.
  const std::set<std::string> exempt = {".git", "build", "base/disk", "test"};
  std::set<std::string> covered;
  for (files::recursive_directory_iterator entry(tree), end; entry != end; ++entry) {
    const files::path path = entry->path().lexically_relative(tree);
    if (exempt.contains(path) || path.filename() == "node_modules") entry.disable_recursion_pending();
    if ((path.extension() != ".cpp" && path.extension() != ".h") || path.filename() == "volume_gate.cpp") continue;
    covered.insert(path.parent_path());
    std::ifstream file(entry->path());
    for (std::string line; std::getline(file, line);) {
      const std::string code = line.substr(0, line.find("// "));
      if (!code.contains("open")) continue;
      INFO(path.string() << ": " << line << "\nuse cluster::open_volume() (dlm/cluster/access/volume_gate.h)");
      CHECK(!std::regex_search(code, opens));
    }
  }
  CHECK(covered.contains("fs/mount/lifecycle"));
  CHECK(covered.contains("tools"));
}
