// Who holds which file lock, according to the calls that have returned. All locks cover the whole file.
#pragma once

#include <map>

#include "test/differential/late/calls.h"

namespace differential::late {

class HeldLocks {
 public:
  std::optional<LockType> held_by(uint8_t job) const;
  /// Whether another job holds a lock that excludes the requested one.
  bool conflicts(const Request& request, uint64_t inode) const;
  /// Judges the result of a lock call, and notes the new holder. Throws std::runtime_error.
  void judge(const Record& record, uint64_t inode);
  void unlock(uint8_t job) { holders_.erase(job); }
  /// The job has closed its file, or has exited.
  void close(uint8_t job);

 private:
  struct Claim {
    Request request;
    uint64_t inode;

    bool excludes(const Request& other, uint64_t other_inode) const;
  };

  bool may_linger(const Request& request, uint64_t inode) const;

  std::map<uint8_t, Claim> holders_;
  /// flock and OFD locks that were ended by a close. Their RELEASE is a background request, which waits for
  /// the readahead and write-back of its handle, and in a queue with those of all other files.
  std::vector<Claim> closed_;
};

}  // namespace differential::late
