/// Memory that outlives its process for as long as another process has its descriptor (memfd_create(2)).
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>

#include "base/file_descriptor.h"
#include "base/result.h"

namespace corral {

class SharedMemory {
 public:
  /// Zero-filled words. `name` appears in /proc/PID/maps.
  static Result<SharedMemory> create(const char* name, std::size_t words);
  static Result<SharedMemory> open(FileDescriptor file);
  SharedMemory(SharedMemory&& other) noexcept;
  SharedMemory& operator=(SharedMemory&& other) noexcept;
  ~SharedMemory();

  int descriptor() const { return file_.get(); }
  std::span<std::uint64_t> words() const { return words_; }
  /// The words may move.
  Result<> grow(std::size_t words);

 private:
  explicit SharedMemory(FileDescriptor file) : file_(std::move(file)) {}
  Result<> map(std::size_t words);

  FileDescriptor file_;
  std::span<std::uint64_t> words_;
};

}  // namespace corral
