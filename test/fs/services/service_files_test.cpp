#include "fs/services/service_files.h"

#include "fs/services/definition_file.h"
#include "test/support/catch.h"
#include "test/support/mounted_volume.h"

using namespace corral;
using test::MountedVolume;
using test::must;

namespace {
struct Bench {
  BlockNo make(BlockNo directory, const std::string& name, std::uint32_t mode) {
    NewNode node;
    node.mode = mode;
    return must(volume.run(volume.operations().names.create(directory, name, node, {}))).attributes.inode;
  }
  void write(BlockNo file, const std::string& text) {
    must(volume.run(volume.operations().files.write(file, 0, std::as_bytes(std::span(text)), {})));
  }
  void change(BlockNo inode, AttributeChange change) {
    must(volume.run(volume.operations().attributes.set(inode, change, {})));
  }
  Result<Services> read() { return volume.run(read_service_files(*volume.filesystem)); }

  SimulatedDisk disk{test::formatted_volume(4096, 64)};
  MountedVolume volume{disk};
};

AttributeChange mode(std::uint32_t bits) {
  AttributeChange change;
  change.mode = bits;
  return change;
}

AttributeChange owner(std::uint32_t uid) {
  AttributeChange change;
  change.uid = uid;
  return change;
}
}  // namespace

TEST_CASE("services are read where only root can have written them") {
  Bench bench;
  CHECK(must(bench.read()).empty());
  const BlockNo own = bench.make(bench.volume.filesystem->root(), ".corral", S_IFDIR | 0700);
  const BlockNo services = bench.make(own, "services", S_IFDIR | 0700);
  CHECK(must(bench.read()).empty());
  const BlockNo web = bench.make(services, "web.json", S_IFREG | 0600);
  bench.write(web, R"({"format": 1, "command": "true"})");
  bench.make(services, ".new.json", S_IFREG | 0600);
  CHECK_FALSE(must(bench.read()).at("web"));
  const BlockNo lock = bench.make(services, "web.lock", S_IFREG | 0600);
  const auto files = must(bench.read());
  REQUIRE(files.size() == 1);
  CHECK(must(files.at("web")).command == "true");
  CHECK(must(bench.volume.run(find_service_file(*bench.volume.filesystem, "web.lock"))).inode() == lock);
  CHECK(bench.volume.run(find_service_file(*bench.volume.filesystem, "none.lock")).error().code() == ENOENT);

  // A file that another user owns or can write disables one service. Such a directory disables all.
  for (const auto& [spoilt, mended] : {std::pair(owner(7), owner(0)), std::pair(mode(0620), mode(0600))}) {
    bench.change(web, spoilt);
    CHECK(must(bench.read()).at("web").error().code() == EPERM);
    bench.change(web, mended);
    for (const BlockNo directory : {services, own, bench.volume.filesystem->root()}) {
      bench.change(directory, spoilt);
      CHECK(must(bench.read()).at("web").error().code() == EPERM);
      bench.change(directory, directory == bench.volume.filesystem->root() && mended.mode ? mode(0755) : mended);
    }
  }
  // In a sticky directory, others can create entries but cannot remove root's.
  bench.change(bench.volume.filesystem->root(), mode(01777));
  CHECK(must(bench.read()).at("web"));

  bench.write(web, "damage");
  const Result<Service> damaged = must(bench.read()).at("web");
  REQUIRE_FALSE(damaged);
  CHECK(damaged.error().describe().starts_with("web.json: "));
  bench.volume.unmount();
}

TEST_CASE("the system file of definitions keeps contents of any length, with any block size") {
  SimulatedDisk disk{test::formatted_volume(GENERATE(512U, 4096U), 64)};
  MountedVolume volume{disk};
  Filesystem& filesystem = *volume.filesystem;
  CHECK(volume.run(read_definition_file(filesystem)).error().code() == ENOENT);
  for (const std::size_t length : {2U, 65512U, 65513U, 300000U, 0U, 7U}) {
    const std::string contents(length, static_cast<char>('a' + length % 26));
    must(volume.run(write_definition_file(filesystem, contents)));
    CHECK(must(volume.run(read_definition_file(filesystem))) == contents);
  }
  volume.unmount();
}
