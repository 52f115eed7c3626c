/// The numbers by which the kernel knows open files. Each tells more than which one it is.
#pragma once

#include <cstdint>

namespace corral {

class FileHandles {
 public:
  /// The handle of a file that this process has opened on its own mount (kernel_control.h). It is not counted.
  static constexpr std::uint64_t kOwn = 0;

  struct Of {
    bool direct = false;       ///< opened with FOPEN_DIRECT_IO
    bool synchronous = false;  ///< opened with O_DSYNC, which not every request tells
  };
  std::uint64_t make(Of of) { return ++opened_ << 2 | (of.synchronous ? 2 : 0) | (of.direct ? 1 : 0); }
  static bool is_direct(std::uint64_t handle) { return (handle & 1) != 0; }
  static bool is_synchronous(std::uint64_t handle) { return (handle & 2) != 0; }

  /// What was opened before is of a life that was lost.
  void begin_incarnation() { first_of_incarnation_ = opened_ + 1; }
  bool is_of_this_incarnation(std::uint64_t handle) const { return handle >> 2 >= first_of_incarnation_; }

 private:
  std::uint64_t opened_ = 0;  ///< so far
  std::uint64_t first_of_incarnation_ = 0;
};

}  // namespace corral
