#include "base/memory/data_buffers.h"

#include <cstdint>
#include <cstring>
#include <vector>

#include "base/sanitizers.h"
#include "test/support/catch.h"

namespace corral {
namespace {

constexpr std::size_t kMiB = 1u << 20;

TEST_CASE("data buffers are aligned, of the next power of two, and apart from each other") {
  DataBuffers buffers(8 * kMiB);
  std::vector<DataBuffers::Buffer> held;
  for (std::size_t bytes : {std::size_t{1}, std::size_t{4096}, std::size_t{4097}, kMiB / 2, kMiB / 2 + 1, kMiB, kMiB}) {
    held.push_back(buffers.take(bytes));
    DataBuffers::Buffer& buffer = held.back();
    CHECK(buffer.size() >= bytes);
    CHECK(buffer.size() < 2 * std::max(bytes, DataBuffers::kLeastBytes));
    CHECK(reinterpret_cast<std::uintptr_t>(buffer.data()) % AlignedBuffer::kAlignment == 0);
    std::memset(buffer.data(), static_cast<int>(held.size()), buffer.size());
  }
  for (std::size_t i = 0; i < held.size(); ++i) {
    const std::vector<std::byte> expected(held[i].size(), static_cast<std::byte>(i + 1));
    CHECK(std::memcmp(held[i].data(), expected.data(), expected.size()) == 0);
  }
}

#if !CORRAL_SANITIZED
TEST_CASE("data buffers are used again, until they are trimmed or too many") {
  DataBuffers buffers(4 * kMiB);
  for (std::size_t bytes : {std::size_t{4096}, kMiB}) {
    std::byte* first = buffers.take(bytes).data();
    CHECK(buffers.take(bytes).data() == first);
  }
  // Far more than is kept; what is still used survives the others' end.
  std::vector<DataBuffers::Buffer> many;
  many.reserve(33);
  for (int i = 0; i < 33; ++i)
    many.push_back(buffers.take(kMiB));
  DataBuffers::Buffer last = std::move(many.back());
  std::memset(last.data(), 7, last.size());
  many.clear();
  buffers.trim();
  CHECK(last.data()[kMiB - 1] == std::byte{7});
  CHECK(buffers.take(kMiB).data() != last.data());
}
#endif

}  // namespace
}  // namespace corral
