#include "base/ondisk/damage_record.h"

#include <algorithm>
#include <array>

#include "base/ondisk/crc.h"
#include "base/ondisk/layout.h"
#include "base/quoted.h"

namespace corral::ondisk {

namespace {

using DamageText = std::array<char, 232>;

struct DamageEntry {
  be32 checksum;
  be32 kind;
  be64 object;
  be64 block;
  be64 directory;
  be64 offset_bytes;
  be64 seconds;
  DamageText path;
  DamageText problem;
};
static_assert(sizeof(DamageEntry) == kDamageEntryBytes);

std::uint32_t checksum_of_entry(const DamageEntry& entry) {
  return crc32c(std::as_bytes(std::span(&entry, 1)).subspan(sizeof(entry.checksum)));
}

std::string load_damage_text(const DamageText& field) {
  return escaped(std::string(field.begin(), std::ranges::find(field, '\0')));
}

/// Both ends of a path or message say more than its middle.
void store_damage_text(DamageText& field, std::string text) {
  if (text.size() > field.size()) {
    std::size_t head = field.size() / 2 - 2;
    std::size_t tail = text.size() - head;
    const auto continues_character = [&text](std::size_t at) { return (text[at] & 0xC0) == 0x80; };
    while (head > 0 && continues_character(head))
      --head;
    while (continues_character(tail))
      ++tail;
    text.replace(head, tail - head, "...");
  }
  std::ranges::copy(text, field.begin());
}

}  // namespace

std::string_view name_of(DamageKind kind) {
  constexpr std::array<std::string_view, 5> kNames{"inode", "resource-group", "data", "leftover", "overflow"};
  return kNames.at(static_cast<std::size_t>(kind) - 1);
}

DamageList DamageList::decode(std::span<const std::byte> bytes) {
  DamageList list;
  for (; bytes.size() >= kDamageEntryBytes; bytes = bytes.subspan(kDamageEntryBytes)) {
    const auto& entry = view<DamageEntry>(bytes);
    if (entry.checksum == 0 && entry.kind == 0) continue;
    if (entry.checksum != checksum_of_entry(entry) || entry.kind == 0 ||
        entry.kind > static_cast<std::uint32_t>(DamageKind::overflow)) {
      list.set({.kind = DamageKind::overflow, .problem = "the record of damage is damaged itself"});
      continue;
    }
    list.set({.kind = static_cast<DamageKind>(entry.kind.value()),
              .object = BlockNo(entry.object),
              .block = BlockNo(entry.block),
              .directory = BlockNo(entry.directory),
              .offset_bytes = entry.offset_bytes,
              .seconds = static_cast<std::int64_t>(entry.seconds.value()),
              .path = load_damage_text(entry.path),
              .problem = load_damage_text(entry.problem)});
  }
  return list;
}

std::vector<std::byte> DamageList::encode() const {
  CHECK_INVARIANT(entries_.size() <= kDamageEntries);
  std::vector<std::byte> bytes(kDamageFileBytes);
  std::size_t at = 0;
  for (const auto& [key, damage] : entries_) {
    auto& entry = view<DamageEntry>(std::span(bytes), at);
    at += kDamageEntryBytes;
    entry.kind = static_cast<std::uint32_t>(damage.kind);
    entry.object = damage.object.value;
    entry.block = damage.block.value;
    entry.directory = damage.directory.value;
    entry.offset_bytes = damage.offset_bytes;
    entry.seconds = static_cast<std::uint64_t>(damage.seconds);
    store_damage_text(entry.path, damage.path);
    store_damage_text(entry.problem, damage.problem);
    entry.checksum = checksum_of_entry(entry);
  }
  return bytes;
}

void DamageList::set(Damage damage) {
  // The last two kinds have one entry each, which always fits.
  const auto listed =
      static_cast<std::size_t>(std::distance(entries_.begin(), entries_.lower_bound({DamageKind::leftover, {}})));
  if (damage.kind >= DamageKind::leftover)
    damage.object = {};
  else if (listed >= kDamageEntries - 2 && !entries_.contains(damage.key()))
    damage = {.kind = DamageKind::overflow, .seconds = damage.seconds, .problem = "further damage is not listed"};
  const auto [place, is_new] = entries_.try_emplace(damage.key());
  if (!is_new) damage.seconds = place->second.seconds;
  place->second = std::move(damage);
}

}  // namespace corral::ondisk
