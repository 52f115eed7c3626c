// Each kind of block is zeroed, overwritten or unreadable: under busy nodes, and under a scrub.
#include "test/support/sweep.h"

#include <sstream>

#include <dirent.h>

#include "base/sanitizers.h"
#include "test/fs/scrub/damaged_cluster.h"
#include "test/support/environment.h"
#include "test/support/fsck_corral.h"

using namespace corral;
using namespace corral::test;

namespace {

bool is_any_damage(const Target& /*target*/, Harm /*harm*/) {
  return true;
}

/// The short sweep tries each kind of block with one of the three kinds of harm. Sanitizers get a seventh of the cases.
void for_each_damage(const std::function<void(const Target&, Harm, std::uint64_t seed)>& test,
                     const std::function<bool(const Target&, Harm)>& applies = is_any_damage) {
  std::uint64_t turn = run_seed();
  std::uint64_t seed = number_from_environment("CORRAL_SEED", 1);
  std::uint64_t cases = 0;
  for (const Target& target : filled_volume().targets) {
    const auto sampled = static_cast<Harm>(++turn % 3);
    for (const Harm harm : {Harm::zeros, Harm::garbage, Harm::bad_sector}) {
      ++seed;
      if (!applies(target, harm) || (harm != sampled && !sweeps_are_full())) continue;
      if (cases++ % 7 != 0 && CORRAL_SANITIZED != 0) continue;
      DYNAMIC_SECTION(target.what << ", harm " << static_cast<int>(harm)) {
        test(target, harm, seed);
      }
    }
  }
  CHECK(cases != 0);
}

void check_other_files(DamagedCluster& cluster, std::uint32_t node, const Target& target) {
  for (const auto& [path, contents] : filled_volume().files) {
    if (path.starts_with(target.path)) continue;
    INFO(path);
    CHECK((cluster.must(read_all(cluster[node], cluster.must(resolve(cluster.filesystem(node), path)))) == contents));
  }
}

void check_both_fscks(const DiskImage& image) {
  const std::string complaints = fsck_corral(image) + fsck_gfs2(image);
  if (!complaints.empty()) FAIL_CHECK(complaints);
}

/// fsck's findings, without the free counts, which change with every allocation, and without the journal's state.
std::string without_totals(const std::string& findings) {
  std::string kept;
  std::istringstream lines(findings);
  for (std::string line; std::getline(lines, line);)
    if (!line.starts_with("journal") && !line.contains("statfs") && !line.contains("free blocks")) kept += line + "\n";
  return kept;
}

/// Reads, overwrites, renames and deletes a tree, with each step on the next node.
class TreeUser {
 public:
  TreeUser(DamagedCluster& cluster, const Target& target) : cluster_(cluster), target_(target) {}

  void use(const std::string& parent, const std::string& name, bool is_directory) {
    const std::string path = parent + "/" + name;
    INFO(path);
    const bool is_damaged = path.starts_with(target_.path);
    const auto expect = [](const auto& result, bool may_fail) {
      if (!result && !(may_fail && (result.error().code() == EIO || result.error().code() == ENOTEMPTY)))
        FAIL_CHECK(result.error().describe());
      return result.has_value();
    };
    std::array<BlockNo, 2> found;
    for (std::uint32_t node = 0; node < 3; ++node) {
      found[0] = cluster_.must(resolve(cluster_.filesystem(node), parent));
      const Result<BlockNo> inode = cluster_.run(find(cluster_[node], found[0], name));
      if (!expect(inode, is_damaged && !target_.can_be_deleted)) return;
      found[1] = *inode;
    }
    const auto [directory, inode] = found;
    if (is_directory) {
      std::map<std::string, bool> names;
      const auto collect = [&names](std::string_view child, const DirectoryEntry& entry, DirectoryCookie) {
        if (child[0] != '.') names.emplace(child, entry.type == DT_DIR);
        return true;
      };
      expect(cluster_.run(next().names.list(inode, 0, collect)), is_damaged);
      for (const auto& [child, type] : names)
        use(path, child, type);
    } else {
      AlignedBuffer buffer(400'000);
      expect(cluster_.run(next().files.read(inode, 0, buffer.span())), is_damaged);
      expect(cluster_.run(next().attributes.list_xattr(inode)), is_damaged);
      for (const std::uint64_t offset : {10, 200'000})
        expect(cluster_.run(write(next(), inode, offset, "overwritten")), is_damaged);
    }
    const bool may_stay = !target_.can_be_deleted && (is_damaged || target_.path.starts_with(path));
    if (!expect(cluster_.run(next().names.rename(directory, name, directory, "renamed", RenameMode::no_replace)),
                may_stay))
      return;
    NameOperations& names = next().names;
    if (!expect(cluster_.run(is_directory ? names.remove_directory(directory, "renamed")
                                          : names.unlink(directory, "renamed")),
                may_stay))
      return cluster_.must(names.rename(directory, "renamed", directory, name, RenameMode::no_replace));
    for (std::uint32_t node = 0; node < 3; ++node)
      cluster_[node].inodes.forget(inode, UINT64_MAX);
  }

 private:
  Operations& next() { return cluster_[++turn_ % 3]; }

  DamagedCluster& cluster_;
  const Target& target_;
  std::uint32_t turn_ = 0;
};

}  // namespace

TEST_CASE("a damaged block harms no other file, and no node leaves", "[damage]") {
  for_each_damage([](const Target& target, Harm harm, std::uint64_t seed) {
    DamagedCluster cluster(3, seed);
    cluster.harm(target.block, harm);
    for (std::uint32_t node = 0; node < 3; ++node)
      cluster.start_client(node, 40);
    check_other_files(cluster, 1, target);
    TreeUser(cluster, target).use("", "v", true);
    cluster.finish_clients();
    cluster.stop();
    check_both_fscks(after_fsck(cluster.disk.contents()));
  });
}

TEST_CASE("a scrub names each damage, and repairs it or says what does", "[damage]") {
  for_each_damage([](const Target& target, Harm harm, std::uint64_t seed) {
    DamagedCluster cluster(2, seed);
    cluster.harm(target.block, harm);
    const std::vector<scrub::Verdict> found = cluster.scrub(0, {.data = true});
    INFO(describe(found));
    // GFS2 has no checksums for data.
    const bool is_visible = target.remedy != scrub::Remedy::restore || harm == Harm::bad_sector;
    REQUIRE(found.size() == (is_visible ? 1 : 0));
    if (!is_visible) return cluster.stop();
    if (target.path.starts_with('/')) CHECK(found[0].path == target.path);
    cluster.pass(2s);
    CHECK(cluster.monitors.at(1).file().contains({found[0].kind, found[0].object}));

    const std::vector<scrub::Verdict> repaired = cluster.scrub(1, {.data = true, .repair = true});
    REQUIRE(repaired.size() == 1);
    CHECK(repaired[0].remedy == target.remedy);
    const bool remains = target.remedy != scrub::Remedy::repaired;
    CHECK((remains || !repaired[0].losses.empty()));
    cluster.pass(2s);
    CHECK(cluster.monitors.at(0).file().contains({found[0].kind, found[0].object}) == remains);
    CHECK(describe(cluster.scrub(0, {.data = true})) == (remains ? describe(found) : ""));
    check_other_files(cluster, 0, target);
    cluster.stop();
    // Only the record makes a preen look at the volume.
    check_both_fscks(after_fsck(cluster.disk.contents(), true));
  });
}

TEST_CASE("a crash at any point of a repair leaves the damage or its repair", "[damage]") {
  const auto is_repaired = [](const Target& target, Harm harm) {
    return target.remedy == scrub::Remedy::repaired && harm == Harm::garbage;
  };
  const auto cut_repair = [](const Target& target, Harm harm, std::uint64_t seed) {
    DamagedCluster cluster(1, seed);
    cluster.harm(target.block, harm);
    cluster.scrub(0, {.path = target.path});
    const std::string before = fsck_corral(cluster.disk.contents());
    cluster.disk.forget_history();
    cluster.scrub(0, {.path = target.path, .repair = true});
    const std::string after = fsck_corral(cluster.disk.contents());
    CHECK(without_totals(before) != without_totals(after));
    for (std::uint64_t event = 0; event <= cluster.disk.event_count(); event += CORRAL_SANITIZED ? 10 : 1) {
      const std::string found = without_totals(fsck_corral(cluster.disk.after({.event = event, .seed = seed + event})));
      INFO("event " << event << ", before the repair:\n" << before);
      if (found != without_totals(before)) REQUIRE(found == without_totals(after));
    }
    cluster.stop();
  };
  for_each_damage(cut_repair, is_repaired);
}
