#include "fs/mount/host/file_store.h"

#include <cstring>
#include <mutex>

#include "base/async/sync.h"
#include "fs/snapshot/chunks.h"

namespace corral {

struct FileStore::Shared {
  /// Returns 0 or errno.
  int transfer(bool writes, std::uint32_t place, std::span<std::byte> rest) const {
    for (auto offset = static_cast<off_t>(place * snapshot::kChunkBytes); !rest.empty();) {
      const ssize_t done = writes ? pwrite(file.get(), rest.data(), rest.size(), offset)
                                  : pread(file.get(), rest.data(), rest.size(), offset);
      if (done <= 0) return done == 0 ? EIO : errno;
      rest = rest.subspan(static_cast<std::size_t>(done));
      offset += done;
    }
    return 0;
  }

  FileDescriptor file;
  std::mutex mutex;
  EventLoop* loop = nullptr;  ///< null after the store is destroyed
};

FileStore::FileStore(EventLoop& loop, FileDescriptor file)
    : executor_(loop.executor()), shared_(std::make_shared<Shared>()) {
  shared_->file = std::move(file);
  shared_->loop = &loop;
}

/// A thread with a descriptor table of its own may have a copy, so the close alone might free nothing.
FileStore::~FileStore() {
  const std::scoped_lock lock(shared_->mutex);
  shared_->loop = nullptr;
  worker_.post([shared = shared_] {
    const FileDescriptor file = std::move(shared->file);
    std::ignore = ftruncate(file.get(), 0);
  });
}

Task<Result<>> FileStore::write(std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) {
  return transfer(true, place, std::move(chunk));
}

Task<Result<>> FileStore::read(std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) {
  return transfer(false, place, std::move(chunk));
}

Task<Result<>> FileStore::transfer(bool writes, std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) {
  const auto done = std::make_shared<Completion<int>>(executor_);
  worker_.post([shared = shared_, writes, place, chunk = std::move(chunk), done] {
    const int error = shared->transfer(writes, place, chunk->span());
    const std::scoped_lock lock(shared->mutex);
    if (shared->loop != nullptr) shared->loop->post([done, error] { done->set(error); });
  });
  const int error = co_await done->wait();
  if (error == 0) co_return Result<>{};
  if (!writes) co_return fail(error);
  co_return fail(error, "its store cannot be written: {}; choose another directory with --store", std::strerror(error));
}

}  // namespace corral
