#include "test/fs/scrub/damaged_cluster.h"

#include <ranges>

#include "fs/fsck/check.h"
#include "test/support/must.h"

namespace corral::test {

namespace {
using scrub::Remedy;

/// Small blocks give tall trees, hash tables in blocks of their own, and several bitmap blocks.
constexpr std::uint32_t kSmallBlock = 1024;

class VolumeFiller {
 public:
  FilledVolume fill() {
    for (const char* path : {"/v", "/v/small", "/v/large"})
      make(path, directory());
    for (const char* path : {"/v/file", "/v/other"})
      make_file(path, 300'000);
    for (const char* path : {"/v/attributes", "/v/small/a", "/v/small/b"})
      make_file(path, 100);
    for (int i = 0; i < 200; ++i)
      make_file(fmt::format("/v/large/{:n<250}", i), 10);
    const BlockNo tall = make("/v/tall", regular());
    for (const std::uint64_t offset : {0, 20'000'000, 40'000'000})
      cluster_.must(write(cluster_[0], tall, offset, "sparse"));
    for (int i = 0; i < 4; ++i)
      cluster_.must(cluster_[0].attributes.set_xattr(inode("/v/attributes"), fmt::format("user.{}", i),
                                                     std::vector(i == 0 ? 3000 : 600, std::byte{7}), SetMode::create,
                                                     false));
    cluster_.must(filesystem().journal()->empty_log());
    std::vector<Target> targets = find_targets();
    cluster_.unmount_all();
    return {cluster_.disk.contents(), std::move(files_), std::move(targets)};
  }

 private:
  static DiskImage empty_volume() {
    mkfs::FormatOptions options;
    options.block_size = kSmallBlock;
    options.journal_mebibytes = 8;
    options.journals = 3;
    options.resource_group_mebibytes = 32;
    options.lock_table = "test:damage";
    return formatted_volume(options, 160);
  }
  Filesystem& filesystem() { return *cluster_.nodes[0]->filesystem; }
  BlockNo inode(const std::string& path) { return cluster_.must(resolve(filesystem(), path)); }
  BlockNo make(const std::string& path, const NewNode& node) {
    const std::size_t slash = path.rfind('/');
    return cluster_.must(create(cluster_[0], inode(path.substr(0, slash)), path.substr(slash + 1), node));
  }
  void make_file(const std::string& path, std::size_t size) {
    std::string& contents = files_[path];
    while (contents.size() < size)
      contents += std::to_string(cluster_.random.next());
    cluster_.must(write(cluster_[0], make(path, regular()), 0, contents));
  }
  template <class T>
  T field(BlockNo block, std::size_t offset = 0) {
    std::vector<std::byte> bytes(kSmallBlock);
    cluster_.disk.contents().read(block.value * kSmallBlock, bytes);
    return ondisk::view<T>(std::span(bytes), offset);
  }
  BlockNo below(BlockNo block, ondisk::MetaType type, std::size_t index = 0) {
    const bool is_dinode = field<ondisk::MetaHeader>(block).meta_type() == ondisk::MetaType::dinode;
    const BlockNo found(
        field<ondisk::be64>(block, (is_dinode ? sizeof(ondisk::Dinode) : sizeof(ondisk::MetaHeader)) + 8 * index));
    if (type != ondisk::MetaType::none) REQUIRE(field<ondisk::MetaHeader>(found).meta_type() == type);
    return found;
  }
  BlockNo system_file(const std::string& path) {
    const VolumeReader reader = cluster_.must(VolumeReader::open(cluster_.nodes[0]->device));
    return cluster_.must(reader.system_file(path)).number();
  }

  std::vector<Target> find_targets() {
    using enum ondisk::MetaType;
    const BlockNo file = inode("/v/file");
    const BlockNo table = below(inode("/v/large"), journaled_data);
    const BlockNo list(field<ondisk::Dinode>(inode("/v/attributes")).eattr);
    ResourceGroups& groups = filesystem().allocator().groups();
    const BlockNo group = groups.at(groups.find(file)).address();
    std::vector<Target> targets{
        {"dinode", file, "/v/file", Remedy::repaired, false},
        {"indirect block", below(file, indirect, 1), "/v/file", Remedy::repaired},
        {"upper indirect block", below(inode("/v/tall"), indirect, 1), "/v/tall", Remedy::repaired},
        {"data", below(below(file, indirect), none), "/v/file", Remedy::restore},
        {"stuffed directory", inode("/v/small"), "/v/small", Remedy::repaired, false},
        {"hashed directory", inode("/v/large"), "/v/large", Remedy::repaired, false},
        {"hash table", table, "/v/large", Remedy::fsck, false},
        {"leaf", below(table, leaf), "/v/large", Remedy::repaired, false},
        {"list of xattr blocks", list, "/v/attributes", Remedy::repaired},
        {"xattr block", below(list, ea_block, 1), "/v/attributes", Remedy::repaired},
        // The record's header and its name of one byte come first.
        {"xattr value", below(below(list, ea_block), ea_data, 3), "/v/attributes", Remedy::repaired},
        {"resource group", group},
        {"bitmap", group + 1},
        {"journal's tree", below(system_file("jindex/journal1"), indirect)}};
    for (const char* path :
         {"statfs", "quota", "rindex", "inum", "jindex", "jindex/journal2", "per_node", "per_node/inum_range1"})
      targets.push_back({path, system_file(path)});
    return targets;
  }

  MountedCluster cluster_{1, 1, empty_volume()};
  std::map<std::string, std::string> files_;
};

Task<int> end_monitor(scrub::DamageMonitor& monitor) {
  co_await monitor.end();
  co_return 0;
}
}  // namespace

const FilledVolume& filled_volume() {
  static const FilledVolume volume = VolumeFiller().fill();
  return volume;
}

DamagedCluster::DamagedCluster(std::uint32_t count, std::uint64_t seed, DiskImage image)
    : MountedCluster(count, seed, std::move(image)) {
  disk.set_watcher(this);
  for (std::uint32_t node = 0; node < count; ++node)
    monitors.try_emplace(node, filesystem(node), scrub::DamageMonitor::Listener());
}

DamagedCluster::~DamagedCluster() {
  disk.set_watcher(nullptr);
}

void DamagedCluster::harm(BlockNo block, Harm how) {
  AlignedBuffer bytes(kSmallBlock);
  for (std::byte& byte : bytes.span())
    byte = how == Harm::garbage ? static_cast<std::byte>(random.next()) : std::byte{0};
  must(nodes[0]->device.write(block.value * kSmallBlock, bytes.span(), WriteMode::write_through));
  if (how != Harm::bad_sector) return;
  bad_offset_ = block.value * kSmallBlock + 512;
  for (const auto& node : nodes)
    faults_[node->way_to_disk] = node->device.add_fault(
        {.operations = SimulatedFault::reads, .begin_bytes = bad_offset_, .end_bytes = bad_offset_ + 512});
}

void DamagedCluster::disk_event(const DiskEvent& event) {
  if (event.kind != DiskEvent::Kind::end ||
      bad_offset_ - event.operation->offset_bytes >= event.operation->length_bytes)
    return;
  for (const auto& [device, fault] : std::exchange(faults_, {}))
    device->remove_fault(fault);
}

void DamagedCluster::start_client(std::uint32_t node, std::uint32_t operations) {
  sim::Client& client =
      clients_.emplace_back((*this)[node], disk, root(), fmt::format("client-{}", clients_.size()), random.next());
  work_.try_emplace(node, executor).first->second.spawn(client.run(operations));
}

bool DamagedCluster::has_clients() const {
  return std::ranges::any_of(work_, [](const auto& one) { return one.second.running() != 0; });
}

void DamagedCluster::finish_clients() {
  const Time deadline = clock.now() + 600s;
  clock.run_until(executor, [&] { return !has_clients() || clock.now() > deadline; });
  REQUIRE_FALSE(has_clients());
  for (const sim::Client& client : clients_)
    if (client.disagreement()) FAIL_CHECK(*client.disagreement());
}

void DamagedCluster::kill_and_restart(std::uint32_t node) {
  work_.erase(node);
  monitors.erase(node);
  kill(node);
  wait_until_recovered();
  mount(node);
  monitors.try_emplace(node, filesystem(node), scrub::DamageMonitor::Listener());
}

std::vector<scrub::Verdict> DamagedCluster::scrub(std::uint32_t node, const scrub::Options& options) {
  return must(scrub_to_end(filesystem(node), monitors.at(node), options));
}

void DamagedCluster::stop() {
  for (auto& [node, monitor] : monitors) {
    run(end_monitor(monitor));
    if (filesystem(node).volume().withdrawn) FAIL(filesystem(node).volume().withdraw_reason);
  }
  monitors.clear();
  unmount_all();
}

Task<Result<std::vector<scrub::Verdict>>> scrub_to_end(Filesystem& filesystem, scrub::DamageMonitor& monitor,
                                                       scrub::Options options) {
  scrub::Scrub run(filesystem, monitor, std::move(options));
  std::vector<scrub::Verdict> verdicts;
  for (scrub::Position position; position.stage != scrub::Position::Stage::done;) {
    CO_TRY(std::optional<scrub::Verdict> found, co_await run.step(position));
    if (found) verdicts.push_back(*std::move(found));
  }
  co_return verdicts;
}

std::string describe(const std::vector<scrub::Verdict>& verdicts) {
  std::string text;
  for (const scrub::Verdict& verdict : verdicts)
    for (const scrub::Problem& problem : verdict.problems)
      text += fmt::format("{}: {}\n", verdict.path, problem.text);
  return text;
}

Task<Result<BlockNo>> resolve(Filesystem& filesystem, std::string path) {
  BlockNo at = filesystem.root();
  for (const auto name : std::views::split(path, '/')) {
    if (name.empty()) continue;
    CO_TRY(at, co_await find(filesystem.operations(), at, std::string(name.begin(), name.end())));
  }
  co_return at;
}

DiskImage after_fsck(const DiskImage& image, bool preen) {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk(image);
  SimulatedDevice device(executor, disk, 1);
  NullLogSink sink;
  fsck::Findings findings([](const fsck::Finding&) { return fsck::Outcome::repaired; });
  const fsck::CheckOptions options{.write = true, .only_journals = preen};
  CHECK(must(run_to_end(clock, executor, fsck::check_volume(executor, device, findings, options, Logger(sink))))
            .remaining == 0);
  return disk.contents();
}

}  // namespace corral::test
