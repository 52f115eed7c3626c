/// A snapshot's store in a local file. Its disk may hang, so one thread does all I/O, and nobody waits for that thread.
#pragma once

#include <memory>

#include "base/async/detached_worker.h"
#include "base/async/event_loop.h"
#include "base/file_descriptor.h"
#include "fs/snapshot/store.h"

namespace corral {

class FileStore final : public snapshot::Store {
 public:
  /// The loop must outlive this object.
  FileStore(EventLoop& loop, FileDescriptor file);
  /// The file is emptied and closed in the background, because that takes long for a large one.
  ~FileStore() override;

  Task<Result<>> write(std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) override;
  Task<Result<>> read(std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) override;

 private:
  struct Shared;
  Task<Result<>> transfer(bool writes, std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk);

  Executor& executor_;
  std::shared_ptr<Shared> shared_;
  DetachedWorker worker_;
};

}  // namespace corral
