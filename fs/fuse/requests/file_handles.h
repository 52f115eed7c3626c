/// FUSE file handles (fh). A handle identifies an open file and also encodes how it was opened.
#pragma once

#include <cstdint>

namespace corral {

struct SavedFront;

class FileHandles {
 public:
  /// The handle of a file that this process has opened on its own mount (kernel_control.h). It is not counted.
  static constexpr std::uint64_t kOwn = 0;

  struct Of {
    bool direct = false;       ///< opened with FOPEN_DIRECT_IO
    bool synchronous = false;  ///< opened with O_DSYNC, which not every request reports
  };
  std::uint64_t make(Of of) { return ++opened_ << 2 | (of.synchronous ? 2 : 0) | (of.direct ? 1 : 0); }
  static std::uint64_t number(std::uint64_t handle) { return handle >> 2; }
  std::uint64_t latest_number() const { return opened_; }
  static bool is_direct(std::uint64_t handle) { return (handle & 1) != 0; }
  static bool is_synchronous(std::uint64_t handle) { return (handle & 2) != 0; }

  /// All earlier handles belong to a lost incarnation.
  void begin_incarnation() { first_of_incarnation_ = opened_ + 1; }
  /// The handles of directories outlive an incarnation, except those that release 0.3.0 has voided before an upgrade.
  bool is_valid_for_directory(std::uint64_t handle) const { return handle >> 2 >= first_of_directories_; }
  void save(SavedFront& saved) const;
  void restore(const SavedFront& saved);
  bool is_of_this_incarnation(std::uint64_t handle) const { return handle >> 2 >= first_of_incarnation_; }

 private:
  std::uint64_t opened_ = 0;  ///< number of handles issued
  std::uint64_t first_of_incarnation_ = 0;
  std::uint64_t first_of_directories_ = 0;
};

}  // namespace corral
