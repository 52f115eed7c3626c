// Turns requests into system calls. The same code runs in the jobs on the mounts and in the replay on ext4.
#pragma once

#include "test/differential/late/calls.h"

namespace differential::late {

/// The descriptors and the mapping of one process.
class Caller {
 public:
  explicit Caller(std::string directory) : directory_(std::move(directory)) {}
  ~Caller();
  Caller(const Caller&) = delete;
  Caller& operator=(const Caller&) = delete;

  /// The actions that begin with keep_ return only after an error.
  Response perform(const Request& request);
  /// Does what the kernel does before it changes contents: it updates the mtime and drops the file's capabilities.
  void begin_change(const Request& request) const;
  /// Updates the atime of the open file.
  void touch() const;
  uint64_t size() const;

 private:
  std::string path(uint8_t number) const { return directory_ + "/" + kPaths.at(number); }
  /// These return as a system call does: -1 and errno.
  int64_t use_descriptor(const Request& request, Response& response);
  int64_t use_path(const Request& request, Response& response) const;
  int64_t open_file(const Request& request, Response& response);
  int64_t close_file();
  int64_t write(const Request& request, Response& response) const;
  int64_t store(const Request& request, Response& response);
  int64_t read(const Request& request, Response& response) const;
  int64_t set_lock(const Request& request) const;
  int64_t keep_busy(const Request& request) const;
  void unmap();

  std::string directory_;
  int file_ = -1, source_ = -1;
  std::span<uint8_t> mapping_;
};

/// Memory that is aligned for O_DIRECT.
class AlignedBytes {
 public:
  explicit AlignedBytes(size_t size, uint8_t byte = 0);
  ~AlignedBytes();
  AlignedBytes(const AlignedBytes&) = delete;
  AlignedBytes& operator=(const AlignedBytes&) = delete;

  uint8_t* data() const { return data_; }

 private:
  uint8_t* data_;
};

}  // namespace differential::late
