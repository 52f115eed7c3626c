#include "fs/mount/insight/file_names.h"

#include <fmt/format.h>

#include "base/deleted_mark.h"
#include "base/quoted.h"

namespace corral {

namespace {
std::string shortened(const std::string& raw) {
  std::string path = escaped(raw);
  if (path.size() <= FileNames::kPathBytesMax) return path;
  // The cut may split a character.
  return "..." + escaped(path.substr(path.size() - FileNames::kPathBytesMax));
}
}  // namespace

void FileNames::want(BlockNo inode, const SeenName& seen) {
  if (SeenName& known = wanted_[inode]; known.name.empty()) known = seen;
}

std::set<BlockNo> FileNames::unnamed() const {
  std::set<BlockNo> inodes;
  for (const auto& [inode, seen] : wanted_)
    if (const BlockNo above = walk(inode).unnamed; above != BlockNo{}) inodes.insert({inode, above});
  return inodes;
}

void FileNames::learn(const ProcessFinder::Found& processes) {
  if (!processes) return;
  for (const auto& [id, process] : *processes)
    for (const auto& [inode, path] : process.files)
      if (!path.empty()) learned_[inode] = without_deleted_mark(path);
}

/// Other nodes' renames can leave a loop among the names. The limit on the length ends it.
FileNames::Walked FileNames::walk(BlockNo inode) const {
  std::string below;
  for (BlockNo at = inode; below.size() <= kPathBytesMax;) {
    if (at == root_) return {below.empty() ? "/" : shortened(below)};
    const Inode* known = inodes_.peek(at);
    const auto seen = wanted_.find(at);
    SeenName name = seen != wanted_.end() ? seen->second : SeenName{};
    if (known != nullptr && !known->found_as().empty()) name = {known->found_in, known->found_as()};
    if (!name.name.empty() && name.directory == BlockNo{}) return {fmt::format("(system file {})", escaped(name.name))};
    if (name.name.empty()) {
      if (const auto own = learned_.find(inode); own != learned_.end()) return {shortened(own->second)};
      if (const auto above = learned_.find(at); above != learned_.end()) return {shortened(above->second + below)};
      return {fmt::format("(inode {}){}", at.value, shortened(below)), at};
    }
    below.insert(0, '/' + name.name);
    at = name.directory;
  }
  return {shortened(below)};
}

std::string better_path(const std::string& one, const std::string& other) {
  if (one.starts_with('/') != other.starts_with('/')) return one.starts_with('/') ? one : other;
  return one.starts_with('/') || one.size() >= other.size() ? one : other;
}

}  // namespace corral
