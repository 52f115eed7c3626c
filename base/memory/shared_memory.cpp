#include "base/memory/shared_memory.h"

#include <cstring>

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>

#include "base/memory/memory_reserve.h"

namespace corral {

Result<SharedMemory> SharedMemory::create(const char* name, std::size_t words) {
  SharedMemory memory{FileDescriptor(memfd_create(name, MFD_CLOEXEC))};
  if (!memory.file_) return fail(errno, "memfd_create: {}", std::strerror(errno));
  TRY_VOID(memory.grow(words));
  return memory;
}

Result<SharedMemory> SharedMemory::open(FileDescriptor file) {
  struct stat status{};
  if (fstat(file.get(), &status) != 0) return fail(errno, "shared memory: {}", std::strerror(errno));
  SharedMemory memory(std::move(file));
  TRY_VOID(memory.map(static_cast<std::size_t>(status.st_size) / sizeof(std::uint64_t)));
  return memory;
}

SharedMemory::SharedMemory(SharedMemory&& other) noexcept
    : file_(std::move(other.file_)), words_(std::exchange(other.words_, {})) {}

SharedMemory& SharedMemory::operator=(SharedMemory&& other) noexcept {
  std::swap(file_, other.file_);
  std::swap(words_, other.words_);
  return *this;
}

SharedMemory::~SharedMemory() {
  if (!words_.empty()) munmap(words_.data(), words_.size_bytes());
}

/// The pages are allocated now. A store to a hole raises SIGBUS if the kernel refuses to commit its page
/// (shmem_acct_blocks() in mm/shmem.c).
Result<> SharedMemory::grow(std::size_t words) {
  const auto attempt = [&]() -> Result<> {
    if (TEMP_FAILURE_RETRY(fallocate(file_.get(), 0, 0, static_cast<off_t>(words * sizeof(std::uint64_t)))) != 0)
      return fail(errno, "cannot grow shared memory: {}", std::strerror(errno));
    return map(words);
  };
  const Result<> grown = attempt();
  return !grown && release_memory_reserve() ? attempt() : grown;
}

Result<> SharedMemory::map(std::size_t words) {
  const std::size_t bytes = words * sizeof(std::uint64_t);
  void* mapped = words_.empty() ? mmap(nullptr, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, file_.get(), 0)
                                : mremap(words_.data(), words_.size_bytes(), bytes, MREMAP_MAYMOVE);
  if (mapped == MAP_FAILED) return fail(errno, "cannot map shared memory: {}", std::strerror(errno));
  words_ = {static_cast<std::uint64_t*>(mapped), words};
  return {};
}

}  // namespace corral
