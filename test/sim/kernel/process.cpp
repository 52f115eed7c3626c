#include "test/sim/kernel/process.h"

#include <algorithm>

namespace corral::sim {

Process::Process(ModelKernel& kernel, Pace pace, std::uint32_t uid)
    : thread(kernel.threads, pace),
      kernel_(kernel),
      pace_(pace),
      changed_(kernel.threads.executor),
      writing_(kernel.threads.executor) {
  thread.uid = uid;
  thread.descriptor_table = kernel.threads.descriptor_tables.allocate();
  thread.note("begins with uid {} and lock owner {:#x}", uid, thread.descriptor_table);
}

/// complete_signal(). No signal reaches an exiting thread (wants_signal()).
void Process::signal(bool fatal) {
  if (thread.fate != Thread::Fate::alive) return;
  thread.note("gets {}", fatal ? "SIGKILL" : "a signal that it handles");
  thread.has_signal = true;
  if (fatal) {
    thread.fate = Thread::Fate::killed;
    thread.killed_at = kernel_.threads.executor.now();
    kill_workers();
  }
  kernel_.connection.signal(thread);
  changed_.notify_all();
}

void Process::kill_workers() {
  for (Write& write : writes_) {
    if (!write.worker) continue;
    Thread& worker = *write.worker;
    worker.killed_at = thread.killed_at;
    if (worker.fate != Thread::Fate::alive) continue;
    worker.has_signal = true;
    worker.fate = write.is_submitted ? Thread::Fate::exited : Thread::Fate::killed;
    kernel_.connection.signal(worker);
  }
}

void Process::return_to_user() {
  thread.call.clear();
  if (thread.fate == Thread::Fate::alive) thread.has_signal = false;
}

Task<void> Process::sleep(Duration duration) {
  const Time due = kernel_.threads.executor.now() + duration;
  while (!thread.has_signal && kernel_.threads.executor.now() < due)
    co_await changed_.wait_until(due);
}

Task<Result<FileRef>> Process::open(std::uint32_t flags) {
  CO_TRY(const FileRef file, co_await kernel_.open(thread, flags));
  descriptors_.push_back(file);
  co_return file;
}

void Process::add_descriptor(const FileRef& file) {
  ++file->users;
  descriptors_.push_back(file);
}

Task<Result<>> Process::close(FileRef file) {
  descriptors_.erase(std::ranges::find(descriptors_, file));
  co_return co_await kernel_.close(thread, file);
}

Task<void> Process::submit_write(Interface interface, FileRef file, std::uint64_t offset, std::string bytes,
                                 std::function<void(Result<>)> completed) {
  ++file->users;
  Write& write = writes_.emplace_back();
  write.file = std::move(file);
  if (interface == Interface::io_uring) {
    Thread& worker = write.worker.emplace(kernel_.threads, pace_);
    worker.uid = thread.uid;
    worker.descriptor_table = thread.descriptor_table;
    worker.call = fmt::format("io_uring write of t{}", thread.id);
    worker.note("{}", worker.call);
  }
  writing_.spawn(carry_out(write, offset, std::move(bytes), std::move(completed)));
  while (!write.worker && !write.is_submitted)
    co_await changed_.wait();
}

Task<void> Process::carry_out(Write& write, std::uint64_t offset, std::string bytes,
                              std::function<void(Result<>)> completed) {
  const ModelKernel::Transfer how{
      .offset = offset, .asynchronous = true, .on_queued = [this, &write] { note_submitted(write); }};
  const Result<std::uint64_t> written =
      co_await kernel_.write(write.worker ? *write.worker : thread, write.file, how, std::move(bytes));
  note_submitted(write);
  write.is_complete = true;
  if (write.worker) write.worker->call.clear();
  kernel_.put_file(write.file);
  completed(written ? Result<>{} : std::unexpected(written.error()));
}

/// An idle worker may exit although its process lives on (io_wq_worker()).
void Process::note_submitted(Write& write) {
  changed_.notify_all();
  if (std::exchange(write.is_submitted, true) || !write.worker) return;
  if (write.worker->fate == Thread::Fate::alive && !thread.random.chance(1, 4)) return;
  write.worker->fate = Thread::Fate::exited;
  write.worker->note("exits");
}

Task<void> Process::wait_for_all(bool Write::* stage) {
  thread.where = "wait for asynchronous writes";
  while (!is_killed() && !std::ranges::all_of(writes_, stage))
    co_await changed_.wait();
}

Task<void> Process::exit() {
  thread.call = "exit";
  co_await thread.step("begin to exit");
  thread.note("begins to exit");
  kill_workers();  // zap_other_threads()
  if (!is_killed()) thread.fate = Thread::Fate::exited;
  thread.has_signal = false;
  // exit_aio() waits for each completion, but io_uring only for its workers (io_wq_exit_workers()).
  thread.where = "wait for AIO and io-wq";
  const auto delays_exit = [](const Write& write) { return write.worker ? !write.is_submitted : !write.is_complete; };
  while (std::ranges::any_of(writes_, delays_exit))
    co_await changed_.wait();
  // close_files() ignores errors.
  while (!descriptors_.empty())
    static_cast<void>(co_await close(descriptors_.front()));
  kernel_.threads.descriptor_tables.free(thread.descriptor_table);
  thread.call.clear();
  thread.fate = Thread::Fate::exited;
  thread.note("has exited");
}

}  // namespace corral::sim
