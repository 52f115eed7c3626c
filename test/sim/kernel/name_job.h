/// A job that creates, links, renames, removes and looks up a few names. One such job runs at a time, on any node.
///
/// A call that succeeds has taken effect, and one that fails never does. The kernel relies on that, because it keeps
/// its dentries after an error. So the directory has one possible content, and each lookup is compared with it.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <optional>

#include "test/sim/kernel/job.h"
#include "test/sim/kernel/model_directory.h"

namespace corral::sim {

/// What the directory must contain. The permission bits tell the inodes apart.
struct ExpectedNames {
  static constexpr std::size_t kCount = 5;
  /// The mode of an inode, which its links share. It is null for a name that does not exist.
  using Mode = std::shared_ptr<std::uint32_t>;
  std::array<Mode, kCount> modes;
  std::uint32_t last_permissions = 0;
};

class NameJob : public Job {
 public:
  NameJob(const Setup& setup, ExpectedNames& names) : Job(setup), names_(names) {}

  /// These return as waitpid(2) does.
  Task<void> run();
  Task<void> check_all();

 private:
  /// Returns the node ID, which is 0 for a name that does not exist.
  Task<Result<std::uint64_t>> look_up(DirectoryCall& call, std::size_t index);
  std::uint32_t next_mode(std::uint32_t type);
  Task<Result<>> change();

  Task<Result<>> stat(std::size_t index);
  Task<Result<>> make(std::size_t index);
  Task<Result<>> link(std::size_t from, std::size_t to);
  Task<Result<>> remove(std::size_t index);
  Task<Result<>> rename(std::size_t from, std::size_t to, std::uint32_t flags);
  Task<Result<>> chmod(std::size_t index);

  ExpectedNames& names_;
};

}  // namespace corral::sim
