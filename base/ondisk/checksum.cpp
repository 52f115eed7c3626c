#include "base/ondisk/checksum.h"

#include "base/ondisk/crc.h"

namespace corral::ondisk {

namespace {
std::uint32_t crc32_of(const void* data, std::size_t bytes) {
  return crc32({static_cast<const std::byte*>(data), bytes});
}
}  // namespace

std::uint32_t name_hash(std::string_view name) {
  return crc32_of(name.data(), name.size());
}

std::uint32_t rgrp_crc(const ResourceGroup& group) {
  ResourceGroup copy = group;
  copy.crc = 0;
  return crc32_of(&copy, sizeof(copy));
}

std::uint32_t log_header_hash(const LogHeader& header) {
  LogHeader copy = header;
  copy.hash = 0;
  return crc32_of(&copy, offsetof(LogHeader, crc));
}

std::uint32_t log_header_crc(std::span<const std::byte> block) {
  return ~crc32c(block.subspan(offsetof(LogHeader, nanoseconds)));
}

}  // namespace corral::ondisk
