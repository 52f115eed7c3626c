/// Judges a repair by what a mount reads before and after it: the invariant "a repair makes nothing worse".
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/strong.h"
#include "test/support/disk_image.h"

namespace corral::test {

enum class Repairer : std::uint8_t { fsck, scrub };

struct Repaired {
  DiskImage image;
  std::string report;
  std::set<BlockNo> named_as_lost{};  ///< inodes
  bool refused = false;               ///< fsck has failed, or the volume cannot be mounted for a scrub
};
Repaired repair_with(Repairer repairer, const DiskImage& image);

class RepairJudge {
 public:
  struct File {
    std::string path;
    BlockNo inode;
    std::set<std::uint64_t> places{};  ///< file blocks: at both ends of each extent, inside and outside
    std::set<BlockNo> metadata{};      ///< with the dinode
    std::uint64_t data_blocks = 0;
  };
  /// What a mount gives for the type, the size, an xattr or a block of a file. Whatever fails is left out.
  using Readings = std::map<std::pair<BlockNo, std::string>, std::string>;

  /// Watches everything below these directories of a healthy volume. The root is "".
  RepairJudge(DiskImage healthy, const std::vector<std::string>& directories);

  const DiskImage& healthy() const { return healthy_; }
  std::uint32_t block_size() const { return block_size_; }
  const std::vector<File>& files() const { return files_; }
  const File& file(std::string_view path) const;
  /// The files' metadata, the superblock, the system files' dinodes, and each group's header and first bitmap block.
  const std::vector<BlockNo>& metadata() const { return metadata_; }

  /// Nothing if the volume cannot be mounted.
  Readings read(const DiskImage& image) const;
  bool is_whole(const DiskImage& image) const { return read(image) == truth_; }
  /// How the repair has broken the invariant, or nothing. `before` is read() of the damaged volume.
  std::string violation(const Readings& before, const Repaired& repaired, const std::set<BlockNo>& damaged) const;

 private:
  std::string harm_to_bystanders(const DiskImage& image, const std::set<BlockNo>& damaged) const;

  DiskImage healthy_;
  std::uint32_t block_size_ = 0;
  std::vector<File> files_;
  std::vector<BlockNo> metadata_;
  Readings truth_;
};

}  // namespace corral::test
