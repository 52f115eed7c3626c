/// The seam to the place where a snapshot keeps old data. It is an array of chunks, which need not be durable.
#pragma once

#include <cstdint>
#include <memory>

#include "base/async/task.h"
#include "base/memory/aligned_buffer.h"
#include "base/result.h"

namespace corral::snapshot {

/// A transfer shares its buffer, so the waiting coroutine may be destroyed, and the store too.
class Store {
 public:
  virtual ~Store() = default;
  virtual Task<Result<>> write(std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) = 0;
  virtual Task<Result<>> read(std::uint32_t place, std::shared_ptr<AlignedBuffer> chunk) = 0;
};

}  // namespace corral::snapshot
