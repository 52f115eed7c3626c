/// A model of the system calls that change the names in the root directory (fs/namei.c, fs/fuse/dir.c).
///
/// It caches nothing: each call looks its names up, and forgets their inodes when it returns. test/sim/names/ models
/// cached dentries. The model's contended file has none of these names.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "test/sim/kernel/model_kernel.h"

namespace corral::sim {

/// One system call. It holds the directory's lock from its first lookup until it is destroyed.
class DirectoryCall {
 public:
  DirectoryCall(ModelKernel& kernel, Thread& thread) : kernel_(kernel), thread_(thread) {}
  ~DirectoryCall();
  DirectoryCall(const DirectoryCall&) = delete;
  DirectoryCall& operator=(const DirectoryCall&) = delete;

  /// The node ID is 0 if the name does not exist.
  Task<Result<fuse_entry_out>> look_up(std::string name);

  /// The caller of these has looked up each name.
  /// mkdir(2) or mknod(2), by the type in `mode`.
  Task<Result<>> make(std::string name, std::uint32_t mode);
  /// open(2) with O_CREAT and O_EXCL, and close(2).
  Task<Result<>> create(std::string name, std::uint32_t mode);
  Task<Result<>> link(std::uint64_t node, std::string name);
  Task<Result<>> remove(std::string name, bool is_directory);
  Task<Result<>> rename(std::string from, std::string to, std::uint32_t flags);
  Task<Result<>> chmod(std::uint64_t node, std::uint32_t mode);

 private:
  Task<Result<Connection::Reply>> ask(std::uint32_t opcode, std::uint64_t node, std::string arguments);
  Task<Result<Connection::Reply>> ask_for_entry(std::uint32_t opcode, std::string arguments);

  ModelKernel& kernel_;
  Thread& thread_;
  std::optional<Mutex::Guard> lock_;
  std::vector<std::uint64_t> looked_up_;
};

}  // namespace corral::sim
