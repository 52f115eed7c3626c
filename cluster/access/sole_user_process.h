/// A process that shows a program as the volume's sole user (sole_user.h) for as long as the program lives.
///
/// It is a process of its own so that the heart beats on while the program computes, asks a question or was stopped,
/// and so that the slot is put back however the program ends. Only the end of the host leaves the slot behind.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include <sys/types.h>

#include "base/event_loop.h"
#include "base/file_descriptor.h"
#include "base/result.h"
#include "base/task.h"
#include "cluster/area/area_format.h"

namespace corral::cluster {

class SoleUserProcess {
 public:
  /// Returns when no other node or program can come in any more. `silent`: SoleUserOptions. Errors: those of
  /// SoleUser::begin() and of opening the device.
  static Task<Result<std::unique_ptr<SoleUserProcess>>> start(EventLoop& loop, std::string device,
                                                              std::vector<Slot> silent);
  /// Returns (blocking) when the slot is as it was; after some seconds although the disk has not answered.
  ~SoleUserProcess();
  SoleUserProcess(const SoleUserProcess&) = delete;
  SoleUserProcess& operator=(const SoleUserProcess&) = delete;

 private:
  SoleUserProcess(pid_t process, FileDescriptor line) : process_(process), line_(std::move(line)) {}

  pid_t process_;
  FileDescriptor line_;  ///< the process ends when it is closed
};

}  // namespace corral::cluster
