#include "base/ondisk/seal.h"

#include <vector>

#include "base/ondisk/checksum.h"
#include "base/ondisk/crc.h"
#include "base/random.h"
#include "test/support/catch.h"

using namespace corral;
using namespace corral::ondisk;

namespace {

constexpr BlockNo kSealedAt{0x3'0001'2345};

std::vector<std::byte> random_block(std::size_t size, MetaType type) {
  Random random(size);
  std::vector<std::byte> block(size);
  for (std::byte& byte : block)
    byte = static_cast<std::byte>(random.next());
  view<MetaHeader>(block).set(type);
  return block;
}

}  // namespace

TEST_CASE("a CRC-32C is the same in lanes as byte by byte", "[seal]") {
  const std::vector<std::byte> bytes = random_block(4200, MetaType::dinode);
  std::uint32_t crc = 0;
  for (std::size_t size = 1; size <= bytes.size(); ++size) {
    crc = crc32c(std::span(bytes).subspan(size - 1, 1), crc);
    REQUIRE(crc32c(std::span(bytes).first(size)) == crc);
  }
}

TEST_CASE("each flipped bit breaks a seal, and is found", "[seal]") {
  const MetaType type = GENERATE(MetaType::dinode, MetaType::resource_group, MetaType::resource_group_bitmap);
  const std::size_t size = GENERATE(512U, 4096U);
  std::vector<std::byte> block = random_block(size, type);
  seal(block, kSealedAt, kFirstEpoch);
  REQUIRE(seal_of(block, kSealedAt) == Seal::intact);
  CHECK_FALSE(find_flipped_bit(block, kSealedAt));
  for (std::size_t bit = 0; bit < 8 * size; bit += bit < 1024 ? 1 : 61) {
    CAPTURE(type, size, bit);
    flip_bit(block, bit);
    if (type == MetaType::resource_group && bit / 32 == offsetof(ResourceGroup, crc) / 4) {
      REQUIRE(view<ResourceGroup>(block).crc != rgrp_crc(view<ResourceGroup>(block)));
    } else {
      REQUIRE_FALSE(check_seal(block, kSealedAt, kFirstEpoch));
      REQUIRE(find_flipped_bit(block, kSealedAt) == bit);
    }
    flip_bit(block, bit);
  }
}

TEST_CASE("two flipped bits are not taken for one", "[seal]") {
  std::vector<std::byte> block = random_block(4096, MetaType::indirect);
  seal(block, kSealedAt, kFirstEpoch);
  flip_bit(block, 1000);
  for (std::size_t bit = 1001; bit < 8 * block.size(); bit += 307) {
    flip_bit(block, bit);
    REQUIRE(seal_of(block, kSealedAt) == Seal::broken);
    REQUIRE_FALSE(find_flipped_bit(block, kSealedAt));
    flip_bit(block, bit);
  }
}

TEST_CASE("a misplaced block is damage in any epoch, and a broken seal only in its own", "[seal]") {
  std::vector<std::byte> block = random_block(1024, MetaType::leaf);
  seal(block, kSealedAt, kFirstEpoch);
  const Epoch later(~kFirstEpoch.value);
  CHECK(seal_of(block, kSealedAt + (std::uint64_t{1} << 32)) == Seal::misplaced);
  CHECK_FALSE(check_seal(block, kSealedAt + 1, later));
  flip_bit(block, 5000);
  CHECK_FALSE(check_seal(block, kSealedAt, kFirstEpoch));
  CHECK(check_seal(block, kSealedAt, later));
  seal(block, kSealedAt, Epoch());
  CHECK(seal_of(block, kSealedAt) == Seal::none);
}

TEST_CASE("a sealed resource group keeps a right CRC, or none", "[seal]") {
  std::vector<std::byte> block = random_block(1024, MetaType::resource_group);
  seal(block, kSealedAt, kFirstEpoch);
  CHECK(view<ResourceGroup>(block).crc == rgrp_crc(view<ResourceGroup>(block)));
  view<ResourceGroup>(block).crc = 0;
  seal(block, kSealedAt, kFirstEpoch);
  CHECK(view<ResourceGroup>(block).crc == 0);
}

TEST_CASE("an edit can keep a seal's flipped bit", "[seal]") {
  std::vector<std::byte> block = random_block(1024, MetaType::dinode);
  seal(block, kSealedAt, kFirstEpoch);
  flip_bit(block, 400);
  const std::uint32_t syndrome = seal_syndrome(block);
  block.back() = ~block.back();
  set_seal_syndrome(block, syndrome);
  CHECK(find_flipped_bit(block, kSealedAt) == 400);
}
