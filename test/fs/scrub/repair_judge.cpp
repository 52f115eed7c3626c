#include "test/fs/scrub/repair_judge.h"

#include <cstdlib>
#include <ranges>

#include "test/fs/scrub/damaged_cluster.h"
#include "test/support/file_census.h"
#include "test/support/must.h"

namespace corral::test {

namespace {

Task<Result<std::unique_ptr<Filesystem>>> mount_alone(SimulatedVolume& bench) {
  MountOptions options;
  options.lock_protocol = "lock_nolock";
  co_return co_await Filesystem::mount({bench.executor, bench.device, bench.log, 1}, options);
}

Task<Result<>> scrub_and_unmount(Filesystem& filesystem, Repaired& repaired) {
  scrub::DamageMonitor monitor(filesystem, {});
  const auto verdicts = co_await scrub_to_end(filesystem, monitor, {.repair = true});
  co_await monitor.end();
  CO_TRY_VOID(co_await filesystem.unmount());
  if (!verdicts) co_return std::unexpected(verdicts.error());
  repaired.report = describe(*verdicts);
  for (const scrub::Verdict& verdict : *verdicts)
    if (!verdict.losses.empty()) repaired.named_as_lost.insert(verdict.object);
  co_return Result<>{};
}

Task<int> read_file(Filesystem& filesystem, const RepairJudge::File& file, RepairJudge::Readings& readings) {
  const Result<BlockNo> inode = co_await resolve(filesystem, file.path);
  if (!inode) co_return 0;
  Operations& operations = filesystem.operations();
  const Result<Attributes> attributes = co_await operations.attributes.get(*inode);
  if (!attributes) co_return 0;
  readings[{file.inode, "type"}] = std::to_string(attributes->mode & S_IFMT);
  const auto names = co_await operations.attributes.list_xattr(*inode);
  for (const std::string& name : names.value_or(std::vector<std::string>()))
    if (const auto value = co_await operations.attributes.get_xattr(*inode, name))
      readings[{file.inode, "xattr " + name}].assign(reinterpret_cast<const char*>(value->data()), value->size());
  if (!S_ISREG(attributes->mode)) co_return 0;
  readings[{file.inode, "size"}] = std::to_string(attributes->size_bytes);
  AlignedBuffer buffer(filesystem.volume().geometry.block_size());
  for (const std::uint64_t place : file.places)
    if (const auto got = co_await operations.files.read(*inode, place * buffer.size(), buffer.span()))
      readings[{file.inode, fmt::format("block {}", place)}].assign(reinterpret_cast<const char*>(buffer.data()), *got);
  co_return 0;
}

Result<std::vector<FileExtent>> extents_of(SimulatedVolume& bench, const VolumeReader& reader, BlockNo number) {
  TRY(const OfflineInode inode, bench.run(reader.read_inode(number)));
  return bench.run(reader.map(inode, FileBlock(reader.geometry().blocks_for(inode.size_bytes()))));
}

/// Appends everything below the directories that are in the list.
void list_below(SimulatedVolume& bench, const VolumeReader& reader, std::vector<RepairJudge::File>& files) {
  for (std::size_t i = 0; i < files.size(); ++i) {
    const OfflineInode inode = must(bench.run(reader.read_inode(files[i].inode)));
    if (!inode.is_directory()) continue;
    for (const OfflineDirent& entry : must(bench.run(reader.list(inode))))
      if (entry.name != "." && entry.name != "..") files.push_back({files[i].path + "/" + entry.name, entry.inode});
  }
}

using FileData = std::map<std::uint64_t, std::vector<std::byte>>;

/// By file block.
FileData data_of(const DiskImage& image, const std::vector<FileExtent>& extents, std::uint32_t block_size) {
  FileData data;
  for (const FileExtent& extent : extents)
    for (std::uint64_t i = 0; i < extent.length; ++i)
      image.read((extent.start.value + i) * block_size,
                 data.try_emplace(extent.first.value + i, block_size).first->second);
  return data;
}

}  // namespace

Repaired repair_with(Repairer repairer, const DiskImage& image) {
  SimulatedVolume bench(image);
  bench.disk.keep_no_history();
  Repaired repaired{image, {}};
  if (repairer == Repairer::fsck) {
    const CheckedImage checked = check_image(bench, true);
    repaired.report = words_of(checked);
    repaired.refused = !checked.outcome;
    for (const fsck::Finding& finding : checked.findings) {
      if (!finding.repair.contains("lost") && !finding.repair.starts_with("remove")) continue;
      for (const auto after : std::views::split(finding.problem, std::string_view("inode ")) | std::views::drop(1))
        repaired.named_as_lost.emplace(std::strtoull(after.data(), nullptr, 10));
    }
  } else if (const auto mounted = bench.run(mount_alone(bench))) {
    must(bench.run(scrub_and_unmount(**mounted, repaired)));
  } else {
    repaired.refused = true;
  }
  repaired.image = bench.disk.contents();
  return repaired;
}

RepairJudge::RepairJudge(DiskImage healthy, const std::vector<std::string>& directories)
    : healthy_(std::move(healthy)) {
  SimulatedVolume bench(healthy_);
  const VolumeReader reader = must(bench.run(VolumeReader::open(bench.device)));
  block_size_ = reader.geometry().block_size();
  const OfflineInode root = must(bench.run(reader.read_inode(BlockNo(reader.superblock().root_dir.addr))));
  for (const std::string& path : directories)
    files_.push_back({path, path.empty() ? root.number() : must(bench.run(reader.find(root, path))).number()});
  list_below(bench, reader, files_);
  const Census census = must(bench.run(take_census(bench.executor, bench.device)));
  std::set<BlockNo> metadata{reader.geometry().superblock()};
  for (File& file : files_) {
    std::set<std::uint64_t> blocks = census.at(file.inode).blocks;
    const OfflineInode inode = must(bench.run(reader.read_inode(file.inode)));
    if (S_ISREG(inode.dinode().mode)) {
      file.places = {0};
      for (const FileExtent& extent : must(bench.run(reader.map(inode, FileBlock(UINT64_MAX))))) {
        const std::uint64_t first = extent.first.value;
        file.places.insert({first - (first != 0 ? 1 : 0), first, first + extent.length - 1, first + extent.length});
        blocks.erase(blocks.find(extent.start.value), blocks.lower_bound(extent.start.value + extent.length));
        file.data_blocks += extent.length;
      }
      std::erase_if(file.places, [&](auto place) { return place >= reader.geometry().blocks_for(inode.size_bytes()); });
    }
    for (const std::uint64_t block : blocks)
      file.metadata.emplace(block);
    metadata.insert(file.metadata.begin(), file.metadata.end());
  }
  std::vector<File> system{{"", BlockNo(reader.superblock().master_dir.addr)}};
  list_below(bench, reader, system);
  for (const File& file : system)
    metadata.insert(file.inode);
  const auto index = must(bench.run(reader.read_contents(must(bench.run(reader.system_file("rindex"))), 1 << 20)));
  for (std::size_t at = 0; at < index.size(); at += sizeof(ondisk::ResourceGroupIndexEntry)) {
    const auto& entry = ondisk::view<ondisk::ResourceGroupIndexEntry>(index, at);
    metadata.insert({BlockNo(entry.addr), BlockNo(entry.addr + (entry.length > 1 ? 1 : 0))});
  }
  metadata_.assign(metadata.begin(), metadata.end());
  truth_ = read(healthy_);
  REQUIRE(truth_.size() >= files_.size());
}

const RepairJudge::File& RepairJudge::file(std::string_view path) const {
  const auto found = std::ranges::find(files_, path, &File::path);
  REQUIRE((found != files_.end()));
  return *found;
}

RepairJudge::Readings RepairJudge::read(const DiskImage& image) const {
  SimulatedVolume bench(image);
  Readings readings;
  if (const auto mounted = bench.run(mount_alone(bench)))
    for (const File& file : files_)
      bench.run(read_file(**mounted, file, readings));
  return readings;
}

/// A mount cannot reach a file whose directory is lost, and reads nothing without the system files. Such a file's
/// data must stay as it is, too, in its own blocks or in copies.
std::string RepairJudge::harm_to_bystanders(const DiskImage& image, const std::set<BlockNo>& damaged) const {
  SimulatedVolume before(healthy_);
  SimulatedVolume after(image);
  const VolumeReader old_reader = must(before.run(VolumeReader::open(before.device)));
  const VolumeReader new_reader = must(after.run(VolumeReader::open(after.device)));
  for (const File& file : files_) {
    if (file.places.empty() || std::ranges::any_of(damaged, [&](BlockNo hit) { return file.metadata.contains(hit); }))
      continue;
    const auto now = extents_of(after, new_reader, file.inode);
    if (!now) return fmt::format("{}: {}", file.path, now.error().describe());
    const FileData was = data_of(healthy_, must(extents_of(before, old_reader, file.inode)), block_size_);
    const FileData is = data_of(image, *now, block_size_);
    if (was.size() != is.size()) return fmt::format("{} has lost or gained blocks", file.path);
    if (const auto differs = std::ranges::mismatch(was, is).in1; differs != was.end())
      return fmt::format("{}: its block {} has changed", file.path, differs->first);
  }
  return {};
}

std::string RepairJudge::violation(const Readings& before, const Repaired& repaired,
                                   const std::set<BlockNo>& damaged) const {
  const Readings after = read(repaired.image);
  for (const auto& [what, right] : truth_) {
    const auto was = before.find(what);
    const auto is = after.find(what);
    if (is != after.end() && is->second == right) continue;
    const auto name = [&] {
      return fmt::format("{} of {}", what.second, std::ranges::find(files_, what.first, &File::inode)->path);
    };
    if (was != before.end() && was->second == right)
      return fmt::format("{} was right, and is {} now", name(), is == after.end() ? "unreadable" : "wrong");
    if (was == before.end() && is != after.end() && !repaired.named_as_lost.contains(what.first))
      return fmt::format("{} was unreadable, and is wrong now without being named as lost", name());
  }
  return repaired.refused ? "" : harm_to_bystanders(repaired.image, damaged);
}

}  // namespace corral::test
