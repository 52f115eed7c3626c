#include "test/sim/cluster/snapshot_user.h"

#include <algorithm>

#include "fs/node/take_snapshot.h"
#include "test/sim/cluster/judge.h"
#include "test/sim/cluster/simulation.h"
#include "test/support/simulated_store.h"

namespace corral::sim {

using namespace std::chrono_literals;
using snapshot::ByteRange;
using snapshot::kChunkBytes;

namespace {

/// Where the volume has blocks, found without FreeChunks. A range stays within one chunk.
struct Layout {
  std::vector<ByteRange> journals;
  std::vector<ByteRange> others;
};

Task<Result<Layout>> find_layout(Device& device, std::vector<OfflineJournal> journals) {
  CO_TRY(const VolumeReader volume, co_await VolumeReader::open(device));
  CO_TRY(const cluster::ClusterArea area, co_await cluster::ClusterArea::find(volume));
  CO_TRY(const OfflineInode file, co_await volume.system_file("rindex"));
  CO_TRY(const std::vector<std::byte> index, co_await volume.read_contents(file, 1 << 20));
  const ondisk::Geometry& geometry = volume.geometry();
  std::vector<bool> is_journal(volume.volume_blocks());
  for (const OfflineJournal& journal : journals)
    for (const JournalMap::Extent& extent : journal.map.extents())
      std::fill_n(is_journal.begin() + static_cast<std::ptrdiff_t>(extent.start.value), extent.length, true);
  Layout layout;
  const auto add = [&](std::uint64_t block) {
    const std::uint64_t offset = geometry.offset_bytes(BlockNo(block));
    // Heartbeats bypass the gate.
    if (offset >= area.offset_bytes() && offset < area.offset_bytes() + cluster::kAreaBytes) return;
    std::vector<ByteRange>& ranges = is_journal[block] ? layout.journals : layout.others;
    if (ranges.empty() || ranges.back().end() != offset || offset % kChunkBytes == 0) ranges.push_back({offset, 0});
    ranges.back().length += geometry.block_size();
  };
  using Entry = ondisk::ResourceGroupIndexEntry;
  for (std::size_t at = 0; at < index.size(); at += sizeof(Entry)) {
    const auto& group = ondisk::view<Entry>(std::span(index).subspan(at));
    std::vector<std::byte> bitmap;
    for (std::uint32_t i = 0; i < group.length; ++i) {
      CO_TRY(const AlignedBuffer block, co_await volume.read_block(BlockNo(group.addr + i)));
      bitmap.append_range(block.span().subspan(i == 0 ? sizeof(ondisk::ResourceGroup) : sizeof(ondisk::MetaHeader)));
      add(group.addr + i);
    }
    for (std::uint32_t block = 0; block < group.data; ++block)
      if ((bitmap[block / 4] >> block % 4 * 2 & std::byte{3}) != std::byte{}) add(group.data0 + block);
  }
  co_return layout;
}

Result<Layout> layout_of(const DiskImage& image) {
  ManualClock clock;
  Executor executor(clock);
  SimulatedDisk disk(image);
  SimulatedDevice device(executor, disk, 1);
  return run_to_end(clock, executor, find_layout(device, VolumeMap(image).journals));
}

class SnapshotUser {
 public:
  SnapshotUser(Simulation& simulation, Host& host, Random random)
      : simulation_(simulation), host_(host), executor_(host.processor().executor), random_(random) {}

  Task<void> run() {
    co_await executor_.sleep_for(random_.below(3000) * 1ms);
    if (!host_.working()) co_return;
    is_store_weak_ = random_.chance(1, 5);
    store_->latency = random_.below(3000) * 1us;
    auto made = host_.mount().devices.snapshots.serve(
        {.id = random_.next() | 1,
         .store = std::make_unique<test::SimulatedStore>(executor_, store_),
         .limit_bytes = is_store_weak_ ? random_.between(1, 200) * kChunkBytes : kDiskMebibytes << 20});
    if (!made) co_return;
    server_ = *std::move(made);
    const Result<> taken = co_await take_snapshot(*server_, host_.filesystem().freezer(), 10s);
    simulation_.trace.line(host_.name(), "snapshot", "{}", taken ? "is taken" : taken.error().describe());
    if (!taken && taken.error().code() != EBUSY) expect_excuse(taken.error());
    if (!taken) co_return;
    cut_ = simulation_.disk.contents();
    // A node that has stalled at the end of its cut may have been abandoned or fenced since.
    if (const Result<> valid = co_await server_->confirm(); !valid) co_return expect_excuse(valid.error());
    co_await compare_until(executor_.now() + random_.between(500, 20'000) * 1ms);
  }

 private:
  Task<void> compare_until(Time end) {
    const Result<Layout> layout = layout_of(cut_);
    if (!layout) co_return simulation_.fail_run("the cut is damaged: " + layout.error().describe());
    if (random_.chance(1, 4)) {
      if (auto wrong = check_frozen_volume(cut_)) co_return simulation_.fail_run("the cut is damaged: " + *wrong);
    }
    Scope readers(executor_);
    for (int i = 0; i < 3; ++i)
      readers.spawn(keep_reading(layout->others, end));
    co_await readers.join();
    for (const std::vector<ByteRange>* ranges : {&layout->others, &layout->journals})
      for (const ByteRange& range : *ranges)
        if (!server_->has_ended() && has_changed(range)) co_await compare({&range, 1});
    if (!server_->has_ended()) ++simulation_.report.snapshots_compared;
  }

  /// Journals are large, and their old contents do not race with anything.
  Task<void> keep_reading(const std::vector<ByteRange>& ranges, Time end) {
    while (host_.working() && !server_->has_ended() && executor_.now() < end) {
      // Most reads come while the snapshot is young, when chunks are saved for the first time.
      co_await compare(draw_neighbours(ranges));
      if (++reads_ > 600) co_await executor_.sleep_for(random_.below(100) * 1ms);
      if (is_store_weak_ && random_.chance(1, 1000)) store_->write_error = EIO;
    }
  }

  /// They lie in up to four consecutive chunks, of which some may be saved and others not.
  std::span<const ByteRange> draw_neighbours(std::span<const ByteRange> ranges) {
    ranges = ranges.subspan(random_.below(ranges.size()));
    const std::uint64_t end = ranges.front().first_chunk() + random_.between(1, 4);
    const auto last = std::ranges::adjacent_find(ranges, [end](ByteRange one, ByteRange next) {
      return next.first_chunk() > one.end_chunk() || next.first_chunk() >= end;
    });
    return last == ranges.end() ? ranges : std::span(ranges.begin(), last + 1);
  }

  static std::vector<std::byte> bytes_in(const DiskImage& image, ByteRange range) {
    std::vector<std::byte> bytes(range.length);
    image.read(range.offset, bytes);
    return bytes;
  }
  bool has_changed(ByteRange range) const {
    return bytes_in(cut_, range) != bytes_in(simulation_.disk.contents(), range);
  }

  Task<void> compare(std::span<const ByteRange> ranges) {
    // See DiskWatch::expects_snapshots.
    const std::uint64_t begin = ranges.front().first_chunk() * kChunkBytes;
    AlignedBuffer chunks(ranges.back().end_chunk() * kChunkBytes - begin, false);
    const Result<> read = co_await server_->read(begin, chunks.span());
    if (!read && read.error().message().contains("was free space"))
      co_return simulation_.fail_run("a snapshot takes a used block for free: " + read.error().describe());
    if (!read) co_return expect_excuse(read.error());
    for (const ByteRange& range : ranges) {
      if (std::ranges::equal(chunks.span().subspan(range.offset - begin, range.length), bytes_in(cut_, range)))
        continue;
      co_return simulation_.fail_run(
          fmt::format("the snapshot of node {} returns {} bytes at {} that differ from its cut", host_.name(),
                      range.length, range.offset));
    }
  }

  void expect_excuse(const Error& error) {
    simulation_.trace.line(host_.name(), "snapshot", "{}", error.describe());
    if (simulation_.swarm.faults.empty() && !is_store_weak_)
      simulation_.fail_run(
          fmt::format("a snapshot of node {} fails without a fault: {}", host_.name(), error.describe()));
  }

  Simulation& simulation_;
  Host& host_;
  Executor& executor_;
  Random random_;
  bool is_store_weak_ = false;
  std::uint64_t reads_ = 0;
  std::shared_ptr<test::SimulatedStore::State> store_ = std::make_shared<test::SimulatedStore::State>();
  std::unique_ptr<snapshot::Server> server_;
  DiskImage cut_{0};
};

}  // namespace

Task<void> take_snapshots(Simulation& simulation, Host& host, Random random) {
  while (host.working()) {
    SnapshotUser user(simulation, host, random.split());
    co_await user.run();
  }
}

}  // namespace corral::sim
