#include "base/ondisk/seal.h"

#include <algorithm>
#include <array>
#include <bit>
#include <vector>

#include "base/ondisk/checksum.h"
#include "base/ondisk/crc.h"
#include "base/ondisk/type_names.h"

namespace corral::ondisk {

namespace {

std::uint32_t address_tag(BlockNo address) {
  return static_cast<std::uint32_t>(address.value ^ address.value >> 32);
}

bool has_seal(std::span<const std::byte> block) {
  const auto& header = view<MetaHeader>(block);
  return header.epoch != 0 || header.checksum != 0;
}

bool is_group_header(std::span<const std::byte> block) {
  return view<MetaHeader>(block).meta_type() == MetaType::resource_group;
}

/// rg_crc covers the checksum, so the checksum cannot cover rg_crc.
std::uint32_t block_checksum(std::span<const std::byte> block) {
  std::array<std::byte, sizeof(ResourceGroup)> start;
  std::ranges::copy(block.first(start.size()), start.begin());
  view<MetaHeader>(start).checksum = 0;
  if (is_group_header(start)) view<ResourceGroup>(start).crc = 0;
  return crc32c(block.subspan(start.size()), crc32c(start));
}

}  // namespace

void seal(std::span<std::byte> block, BlockNo address, Epoch epoch) {
  auto& header = view<MetaHeader>(block);
  header.epoch = epoch.value;
  header.checksum = 0;
  if (epoch) {
    header.jid = address_tag(address);
    header.checksum = block_checksum(block);
  }
  // Kernels before 4.16 leave rg_crc 0, which means that it is not kept.
  if (auto& group = view<ResourceGroup>(block); is_group_header(block) && group.crc != 0) group.crc = rgrp_crc(group);
}

Seal seal_of(std::span<const std::byte> block, BlockNo address) {
  if (!has_seal(block)) return Seal::none;
  if (seal_syndrome(block) != 0) return Seal::broken;
  return is_addressed_to(block, address) ? Seal::intact : Seal::misplaced;
}

bool is_addressed_to(std::span<const std::byte> block, BlockNo address) {
  return view<MetaHeader>(block).jid == address_tag(address);
}

Epoch epoch_of(std::span<const std::byte> block) {
  return Epoch(view<MetaHeader>(block).epoch);
}

bool is_same_epoch(Epoch in_seal, Epoch of_volume) {
  return of_volume && std::popcount(in_seal.value ^ of_volume.value) <= 1;
}

Error seal_error(std::span<const std::byte> block, BlockNo address) {
  const auto& header = view<MetaHeader>(block);
  const std::string type = describe_type(header.meta_type());
  if (seal_of(block, address) == Seal::misplaced)
    return fail_corrupt("block {} ({}) holds what was written for block {}", address.value, type, header.jid.value())
        .error();
  return fail_corrupt(
             "block {} ({}) fails its checksum: it is damaged, or fsck.gfs2 or an older fsck.corral has changed it; "
             "fsck.corral -y repairs both",
             address.value, type)
      .error();
}

Result<> check_seal(std::span<const std::byte> block, BlockNo address, Epoch epoch) {
  const Seal state = seal_of(block, address);
  if (state == Seal::misplaced || (state == Seal::broken && has_epoch(block, epoch)))
    return std::unexpected(seal_error(block, address));
  return {};
}

std::optional<std::size_t> find_flipped_bit(std::span<const std::byte> block, BlockNo address) {
  // This rules out nearly all data at no cost.
  if (std::popcount(view<MetaHeader>(block).jid ^ address_tag(address)) > 1) return std::nullopt;
  if (seal_of(block, address) != Seal::broken) return std::nullopt;
  std::vector<std::byte> changed(block.begin(), block.end());
  const auto explains = [&](std::size_t bit) {
    flip_bit(changed, bit);
    const bool is_intact = seal_of(changed, address) == Seal::intact;
    flip_bit(changed, bit);
    return is_intact;
  };
  if (const auto bit = find_crc32c_bit(seal_syndrome(block), block.size()); bit && explains(*bit)) return bit;
  // The CRC does not cover the checksum itself, and the type decides whether it covers rg_crc.
  for (std::size_t bit = 8 * offsetof(MetaHeader, type); bit < 8 * offsetof(MetaHeader, format); ++bit)
    if (explains(bit)) return bit;
  return std::nullopt;
}

std::uint32_t seal_syndrome(std::span<const std::byte> block) {
  return view<MetaHeader>(block).checksum ^ block_checksum(block);
}

void set_seal_syndrome(std::span<std::byte> block, std::uint32_t syndrome) {
  if (has_seal(block)) view<MetaHeader>(block).checksum = block_checksum(block) ^ syndrome;
}

}  // namespace corral::ondisk
