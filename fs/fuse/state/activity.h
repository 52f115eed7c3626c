/// Accounts requests to threads and files, and glock hand-overs to files, for operators (fs/mount/insight/).
///
/// Only the sums of the waits are always kept. Everything else is counted while a Sample exists, in tables of bounded
/// size. No result of the filesystem depends on any of it.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <tuple>
#include <vector>

#include <boost/intrusive/list.hpp>

#include "base/async/cancellation_token.h"
#include "base/process/process_state.h"
#include "fs/core/filesystem.h"
#include "fs/core/locks/file_locks.h"
#include "fs/fuse/kernel/channel.h"
#include "fs/fuse/state/busiest_table.h"

namespace corral {

struct RequestLoad {
  /// In load(), so much data counts as one request.
  static constexpr std::uint64_t kBytesOfRequest = 16384;

  std::uint64_t requests = 0;
  std::uint64_t read_bytes = 0;
  std::uint64_t written_bytes = 0;
  WaitTimes waits{};

  RequestLoad& operator+=(const RequestLoad& other);
  std::uint64_t load() const { return requests + (read_bytes + written_bytes) / kBytesOfRequest; }
  /// The load, and one more for each millisecond of waiting.
  std::uint64_t weight() const {
    return load() + static_cast<std::uint64_t>(waits.total() / std::chrono::milliseconds(1));
  }
};

/// Finds in constant space the candidate that has most of the weight (Boyer and Moore's vote). If none has, it ends
/// with a recent one.
template <class T>
struct MajorityVote {
  T leader{};
  std::uint64_t lead = 0;

  void add(T candidate, std::uint64_t weight) {
    if (candidate == leader) {
      lead += weight;
    } else if (weight < lead) {
      lead -= weight;
    } else {
      leader = candidate;
      lead = weight - lead;
    }
  }
};

/// A file's name when it was first seen, because it may be gone at the end of the sample.
struct SeenName {
  BlockNo directory{};
  std::string name;
  bool is_directory = false;
};

class Activity final : public GlockObserver {
 public:
  /// `filesystem` is the server's pointer to the current incarnation.
  Activity(Executor& executor, Filesystem* const& filesystem) : executor_(executor), filesystem_(filesystem) {}

  /// A request from its arrival until its coroutine ends.
  class Tracked : public boost::intrusive::list_base_hook<> {
   public:
    Tracked(Activity& activity, const Request& request, BlockNo inode, CancellationToken& token);
    ~Tracked();
    Tracked(const Tracked&) = delete;
    Tracked& operator=(const Tracked&) = delete;

   private:
    friend class Activity;
    Activity& activity_;
    CancellationToken& token_;
    std::uint64_t unique_;
    std::uint32_t thread_;
    std::uint32_t opcode_;
    BlockNo inode_;
    Time begun_;
    std::optional<FileLock> wanted_;
  };

  struct ThreadLoad : RequestLoad {
    MajorityVote<BlockNo> file;
    std::optional<ThreadFacts> facts;  ///< from its first request, because it may have exited at the end
  };
  struct FileLoad : RequestLoad {
    MajorityVote<std::uint32_t> thread;
    SeenName name;
  };
  /// An inode with its inode and data glocks, or a resource group.
  struct Moves {
    bool is_resource_group = false;
    std::uint64_t of_inode = 0;
    std::uint64_t of_data = 0;
    std::uint64_t of_exclusive_data = 0;
    std::uint64_t changes = 0;
    std::uint64_t access_times = 0;
    Duration lost{};
    MajorityVote<std::uint32_t> thread;
    SeenName name;

    /// One hand-over of a file may take both glocks.
    std::uint64_t hand_overs() const { return std::max(of_inode, of_data); }
    std::uint64_t weight() const {
      return hand_overs() + static_cast<std::uint64_t>(lost / std::chrono::milliseconds(1));
    }
  };

  /// What happens between its construction and stop().
  class Sample {
   public:
    static constexpr std::size_t kMostThreads = 4096;
    static constexpr std::size_t kMostFiles = 4096;
    static constexpr std::size_t kMostMoving = 1024;

    enum class Scope : std::uint8_t { hand_overs, everything };
    Sample(Activity& activity, Scope scope);
    ~Sample() { stop(); }
    Sample(const Sample&) = delete;
    Sample& operator=(const Sample&) = delete;
    void stop();

    Duration duration{};
    RequestLoad total;
    BusiestTable<std::uint32_t, ThreadLoad> threads{kMostThreads};
    BusiestTable<BlockNo, FileLoad> files{kMostFiles};
    BusiestTable<BlockNo, Moves> moving{kMostMoving};

   private:
    friend class Activity;
    Activity* activity_;
    Time begun_;
    std::uint64_t threads_read_ = 0;
  };

  /// `thread` is 0 for the kernel's own requests.
  void add(std::uint32_t thread, BlockNo inode, const RequestLoad& load) {
    for (Sample* sample : full_samples_)
      add_to(*sample, thread, inode, load);
  }
  std::size_t full_samples() const { return full_samples_.size(); }
  /// Since the mount began, including the requests that still wait.
  WaitTimes waits();

  struct LockWait {
    std::uint64_t unique;
    std::uint32_t thread;
    std::uint32_t opcode;
    BlockNo inode;
    Duration since;
    std::string glock;                  ///< CancellationToken::waits_for()
    std::optional<FileLock> file_lock;  ///< of a SETLKW, or of the refused SETLK
    bool retries = false;               ///< no request is waiting, but the process keeps asking
  };
  /// The oldest requests that wait for locks or other nodes, and then the retried ones. `left_out` counts the rest.
  std::vector<LockWait> lock_waits(std::size_t most, std::size_t& left_out) const;

  /// Notes the result of a request for a file lock. SQLite and many others wait by asking again and again.
  void note_lock_attempt(BlockNo inode, const FileLock& wanted, std::uint32_t thread, bool is_refused);

  void handed_over(GlockName name, GlockMode from, std::uint32_t thread) override;
  void waited(GlockName name, Duration time, std::uint32_t thread) override;
  void changed(std::uint64_t inode, Change change) override;

 private:
  /// The refusals of one lock to one owner, without a grant or a long pause between them.
  struct Refusals {
    FileLock wanted;
    std::uint32_t thread;
    Time first;
    Time last;
    Duration pause{};  ///< before the last one

    /// The process has probably given up when it is overdue.
    bool continue_at(Time now) const;
  };

  void add_to(Sample& sample, std::uint32_t thread, BlockNo inode, const RequestLoad& load);
  void take_waits(Tracked& request);
  const Inode* find_inode(BlockNo inode) const;
  SeenName name_of(BlockNo inode) const;
  Moves& enter_moving(Sample& sample, GlockName name);

  Executor& executor_;
  Filesystem* const& filesystem_;
  boost::intrusive::list<Tracked> running_;  ///< oldest first
  std::vector<Sample*> samples_;
  std::vector<Sample*> full_samples_;  ///< those of Scope::everything
  WaitTimes waits_;
  /// By inode, kind, owner and first byte.
  std::map<std::tuple<BlockNo, FileLockKind, std::uint64_t, std::uint64_t>, Refusals> refusals_;
  Time next_refusal_sweep_{};
};

}  // namespace corral
