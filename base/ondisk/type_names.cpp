#include "base/ondisk/type_names.h"

#include <utility>

#include <fmt/format.h>

namespace corral::ondisk {

namespace {

struct TypeNames {
  MetaType type;
  std::string_view in_listings;
  std::string_view in_errors = in_listings;
};

constexpr TypeNames kTypeNames[] = {
    {MetaType::superblock, "superblock"},
    {MetaType::resource_group, "resource group"},
    {MetaType::resource_group_bitmap, "bitmap", "resource group bitmap"},
    {MetaType::dinode, "dinode"},
    {MetaType::indirect, "indirect block", "indirect"},
    {MetaType::leaf, "leaf", "directory leaf"},
    {MetaType::journaled_data, "journaled data"},
    {MetaType::log_header, "log header"},
    {MetaType::log_descriptor, "log descriptor"},
    {MetaType::ea_block, "extended attributes"},
    {MetaType::ea_data, "extended attribute data"},
    {MetaType::log_block, "log block"},
    {MetaType::quota_change, "quota change"},
};

}  // namespace

std::string describe_type(MetaType type) {
  for (const TypeNames& names : kTypeNames)
    if (names.type == type) return std::string(names.in_listings);
  return fmt::format("type {}", std::to_underlying(type));
}

std::string_view type_name(MetaType type) {
  for (const TypeNames& names : kTypeNames)
    if (names.type == type) return names.in_errors;
  return type == MetaType::none ? "none" : "unknown";
}

}  // namespace corral::ondisk
