/// A process on a modelled kernel: its descriptor table, its asynchronous writes, its signals and its exit
/// (kernel/exit.c, fs/file.c, fs/aio.c, io_uring/io-wq.c).
#pragma once

#include <cstdint>
#include <functional>
#include <list>
#include <string>
#include <vector>

#include "test/sim/kernel/model_kernel.h"

namespace corral::sim {

class Process {
 public:
  Process(ModelKernel& kernel, Pace pace, std::uint32_t uid);

  bool is_killed() const { return thread.killed_at.has_value(); }
  void signal(bool fatal);
  /// The handler of a pending signal runs, unless that is fatal.
  void return_to_user();
  /// A signal ends it early.
  Task<void> sleep(Duration duration);

  Task<Result<FileRef>> open(std::uint32_t flags);
  /// dup(2), or a descriptor that the process inherits.
  void add_descriptor(const FileRef& file);
  Task<Result<>> close(FileRef file);

  enum class Interface { aio, io_uring };
  /// Returns as io_submit(2) or io_uring_enter(2) does. `completed` gets the result, even after the exit.
  Task<void> submit_write(Interface interface, FileRef file, std::uint64_t offset, std::string bytes,
                          std::function<void(Result<>)> completed);
  /// These return early if the process is killed.
  Task<void> wait_for_writes() { return wait_for_all(&Write::is_complete); }
  Task<void> wait_until_submitted() { return wait_for_all(&Write::is_submitted); }

  /// do_exit(). It returns when waitpid(2) would.
  Task<void> exit();
  /// The object must exist until its io_uring writes have completed.
  auto outlast_writes() { return writing_.join(); }

  Thread thread;

 private:
  struct Write {
    FileRef file;
    /// FUSE lacks FMODE_NOWAIT, so io_uring hands each write to a thread of its io-wq (io_queue_iowq()).
    std::optional<Thread> worker{};
    bool is_submitted = false;
    bool is_complete = false;
  };
  Task<void> carry_out(Write& write, std::uint64_t offset, std::string bytes, std::function<void(Result<>)> completed);
  void note_submitted(Write& write);
  Task<void> wait_for_all(bool Write::* stage);
  void kill_workers();

  ModelKernel& kernel_;
  const Pace pace_;
  std::vector<FileRef> descriptors_;
  std::list<Write> writes_;
  Signal changed_;
  Scope writing_;
};

}  // namespace corral::sim
