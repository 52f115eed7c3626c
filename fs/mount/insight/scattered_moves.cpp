#include "fs/mount/insight/scattered_moves.h"

#include <algorithm>
#include <map>

namespace corral {

ScatteredMoves::ScatteredMoves(const Activity::Sample& sample,
                               const std::function<bool(BlockNo, const Activity::Moves&)>& stands_out) {
  std::map<BlockNo, std::uint64_t> weights;
  std::uint64_t total = 0;
  for (const auto& [inode, moves] : sample.moving.entries()) {
    // A system file has no directory.
    if (moves.is_resource_group || moves.name.directory == BlockNo{} || stands_out(inode, moves)) continue;
    ++files;
    sum.of_inode += moves.hand_overs();
    sum.of_exclusive_data += moves.of_exclusive_data;
    sum.changes += moves.changes;
    sum.access_times += moves.access_times;
    sum.lost += moves.lost;
    if (moves.thread.leader != 0) sum.thread.add(moves.thread.leader, 1);
    weights[moves.name.directory] += moves.weight();
    total += moves.weight();
  }
  if (weights.empty()) return;
  const auto heaviest = std::ranges::max_element(weights, {}, [](const auto& entry) { return entry.second; });
  directory = heaviest->first;
  is_mostly_there = 2 * heaviest->second >= total;
}

std::string ScatteredMoves::path(const FileNames& names) const {
  const std::string above = names.path_of(directory);
  return (above == "/" ? "" : above) + (is_mostly_there ? "/*" : "/* and elsewhere");
}

}  // namespace corral
