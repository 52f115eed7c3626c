/// Dirty file data of the whole mount: how much there is, when it is written in the background, and the writes.
///
/// Background writing begins for an inode with a long stretch of finished chunks, for the oldest inodes when half the
/// limit is reached or there are very many of them, and for what has grown old. At the limit, writers wait.
/// An inode that has streamed more bytes than it has is being overwritten again and again, so it streams no more until
/// somebody waits for its data.
/// The limit is the memory for dirty data, or what the disk writes in a few seconds (write_rate.h), whichever is less.
///
/// A commit waits for the new data of all files, and each allocating write to a stamped file, such as a VM's image,
/// waits for a commit. So while such a file is open, the limit is what the disk writes in a fraction of a second.
///
/// The kernel holds a file's inode lock during an FSYNC, so other processes' writes and lseek(2) calls wait for all of
/// the file's dirty data. A writer that will cause such a wait keeps that file's backlog short.
#pragma once

#include <cstdint>
#include <memory>
#include <vector>

#include <boost/intrusive/list.hpp>

#include "base/async/sync.h"
#include "base/async/task.h"
#include "base/memory/aligned_buffer.h"
#include "base/memory/data_buffers.h"
#include "base/result.h"
#include "fs/core/data/dirty_data.h"
#include "fs/core/data/write_rate.h"
#include "fs/core/volume.h"

namespace corral {

class WriteOut {
 public:
  WriteOut(Volume& volume, std::uint64_t limit_bytes);
  /// Forgets what was not written.
  ~WriteOut();

  Volume& volume() { return volume_; }
  DataBuffers& buffers() { return buffers_; }
  std::uint32_t block_size() const { return volume_.geometry.block_size(); }
  /// Dirty data of an inode, made if there is none.
  DirtyData& of(Inode& inode);

  /// Waits until there is room for more dirty data. EIO or ENOSPC if there is none because nothing can be written.
  Task<Result<>> make_room();
  /// Buffered writers wait while the disk is too far behind.
  bool is_behind() { return buffered_bytes() >= paced_limit(); }
  Task<void> catch_up();
  /// Waits while this file has more dirty data than the disk writes in a fraction of a second.
  Task<void> catch_up(DirtyData& dirty);
  /// To be called after data was added: begins background writing where it is due.
  void data_added(DirtyData& dirty, std::uint64_t file_bytes);
  /// See FileData::note_stamp().
  void note_stamp(Inode& inode);
  /// Writes what is dirty now, of all inodes; the first error.
  Task<Result<>> write_back_all();
  /// Waiting and being written.
  std::uint64_t dirty_bytes() const { return dirty_bytes_; }
  /// True while data waits for space in the thin pool. It is retried in the background.
  bool has_refused_data() const;

  /// One device write carries at most this much.
  static constexpr std::uint64_t kWriteBytes = 4u << 20;
  static constexpr std::size_t kWriteSpans = 512;
  /// A write of nothing but zeros, by a device that makes them itself.
  static constexpr std::uint64_t kZeroedBytes = 64u << 20;
  std::uint64_t most_write_bytes(bool zeros) const { return zeros && device_zeroes_ ? kZeroedBytes : kWriteBytes; }
  /// What a write of zeros is made of.
  std::span<const std::byte> zeros() const { return zeros_.span(); }

 private:
  friend class DirtyData;
  using DirtyList = boost::intrusive::list<DirtyData, boost::intrusive::constant_time_size<false>>;
  using StampedList = boost::intrusive::list<
      Inode, boost::intrusive::member_hook<Inode, decltype(Inode::among_stamped), &Inode::among_stamped>,
      boost::intrusive::constant_time_size<false>>;

  struct DataWrite {
    FileRange range;
    std::uint64_t buffered_chunks = 0;  ///< 0 for zeros, and for a write from the caller's memory
    bool is_awaited = false;
  };
  std::uint64_t bytes_in(FileRange range) const { return (range.end - range.first) * block_size(); }
  std::uint64_t buffered_bytes() const { return dirty_bytes_ - std::min(dirty_bytes_, unbuffered_bytes_); }
  std::uint64_t paced_limit();
  void spawn_write(DirtyData& dirty, DataWrite what) { tasks_.spawn(write(dirty, what)); }
  Task<void> write(DirtyData& dirty, DataWrite what);
  Task<Result<>> write_to_device(DirtyData& dirty, DataWrite what);
  Task<Result<>> cover_stale_blocks(DirtyData& dirty, FileRange range);
  Task<void> retry_refused();
  Result<> may_write() const;
  Task<void> write_aged();
  void relieve();
  void start_all();
  std::vector<std::shared_ptr<DirtyData>> all_dirty();
  /// Dirty bytes whose writing has not begun.
  std::uint64_t idle_bytes() const { return dirty_bytes_ - in_flight_bytes_; }

  Volume& volume_;
  std::uint64_t limit_bytes_;
  std::uint64_t relieve_at_bytes_ = 0;  ///< with fewer idle bytes, relieve() would find nothing to start
  DataBuffers buffers_;
  AlignedBuffer zeros_;
  DirtyList dirty_;      ///< inodes with dirty data, the earliest to become so first
  StampedList stamped_;  ///< all inodes that have a stamp, and some that had one
  std::uint64_t dirty_bytes_ = 0;
  std::uint64_t in_flight_bytes_ = 0;
  std::uint64_t unbuffered_bytes_ = 0;  ///< among those in flight
  std::uint64_t chunks_in_flight_ = 0;
  std::uint64_t waiting_chunks_ = 0;
  std::uint64_t waiting_inodes_ = 0;  ///< with data whose writing has not begun
  std::uint64_t next_number_ = 1;
  bool aging_ = false;
  bool retrying_ = false;
  bool device_zeroes_ = true;  ///< until it says otherwise
  WriteRate rate_;
  Signal progress_;
  Scope tasks_;
};

}  // namespace corral
