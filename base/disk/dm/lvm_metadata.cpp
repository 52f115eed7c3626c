#include "base/disk/dm/lvm_metadata.h"

#include <algorithm>
#include <map>
#include <vector>

#include <boost/crc.hpp>

#include "base/parse_number.h"

namespace corral {

namespace {
constexpr std::size_t kLvmSectorBytes = 512;
constexpr std::uint64_t kMostMetadataBytes = 16 << 20;
constexpr std::size_t kLvmIdBytes = 32;

/// 0 beyond the end.
std::uint64_t little_at(std::string_view bytes, std::size_t offset, std::size_t length) {
  std::uint64_t value = 0;
  for (std::size_t i = 0; i < length && offset + length <= bytes.size(); ++i)
    value |= std::uint64_t{static_cast<unsigned char>(bytes[offset + i])} << (8 * i);
  return value;
}

/// calc_crc() in lib/misc/crc.c starts from F597A6CFh, which Boost takes with its bits reversed.
std::uint32_t lvm_checksum(std::string_view bytes) {
  boost::crc_optimal<32, 0x04C11DB7, 0xF365E9AF, 0, true, true> crc;
  crc.process_bytes(bytes.data(), bytes.size());
  return crc.checksum();
}

/// The label has a pv_header with two lists of offsets and sizes: data areas, then metadata areas. Each list ends with
/// an offset of 0.
std::vector<std::uint64_t> metadata_areas_of(std::string_view label) {
  std::vector<std::uint64_t> areas;
  std::size_t at = little_at(label, 20, 4) + kLvmIdBytes + 8;
  while (little_at(label, at, 8) != 0)
    at += 16;
  for (at += 16; little_at(label, at, 8) != 0; at += 16)
    areas.push_back(little_at(label, at, 8));
  return areas;
}

/// The area is an mda_header, followed by a circular buffer. The first raw_locn locates the committed text.
Result<std::string> read_metadata_area(const ReadPhysicalVolume& read, std::uint64_t start) {
  constexpr std::uint64_t kIgnored = 1;
  TRY(const std::string header, read(start, kLvmSectorBytes));
  const std::uint64_t area_bytes = little_at(header, 32, 8);
  const std::uint64_t offset = little_at(header, 40, 8);
  const std::uint64_t length = little_at(header, 48, 8);
  const bool sound = header.size() == kLvmSectorBytes && little_at(header, 0, 4) == lvm_checksum(header.substr(4));
  if (sound && (offset == 0 || (little_at(header, 60, 4) & kIgnored) != 0)) return "";
  if (!sound || offset >= area_bytes || length > kMostMetadataBytes) return fail(EIO, "LVM's metadata area is damaged");
  TRY(std::string text, read(start + offset, std::min(length, area_bytes - offset)));
  if (text.size() < length) {
    TRY(const std::string wrapped, read(start + kLvmSectorBytes, length - text.size()));
    text += wrapped;
  }
  if (lvm_checksum(text) != little_at(header, 56, 4)) return fail(EIO, "LVM's metadata has a wrong checksum");
  return text;
}

/// Takes a word, a quoted string with its quotes, or one punctuation mark. Returns nothing at the end.
std::string_view take_lvm_token(std::string_view& text) {
  constexpr std::string_view kSpace(" \t\r\n,\0", 6);
  for (;;) {
    text.remove_prefix(std::min(text.find_first_not_of(kSpace), text.size()));
    if (!text.starts_with('#')) break;
    text.remove_prefix(std::min(text.find('\n'), text.size()));
  }
  std::size_t end = 1;
  if (text.starts_with('"')) {
    while (end < text.size() && text[end] != '"')
      end += text[end] == '\\' ? 2 : 1;
    ++end;
  } else {
    end = std::max<std::size_t>(text.find_first_of(" \t\r\n,#={}[]\""), 1);
  }
  const std::string_view token = text.substr(0, end);
  text.remove_prefix(token.size());
  return token;
}

/// The values of each setting, by its path below the group: "/physical_volumes/pv0/id".
class LvmSettings {
 public:
  explicit LvmSettings(std::string_view text) {
    constexpr std::size_t kDeepest = 8;
    std::vector<std::string> sections;
    std::string_view name;
    for (auto token = take_lvm_token(text); !token.empty() && sections.size() < kDeepest;
         token = take_lvm_token(text)) {
      if (token == "{") sections.push_back(sections.empty() ? "" : fmt::format("{}/{}", sections.back(), name));
      if (token == "}" && !sections.empty()) sections.pop_back();
      if (token == "=" && !sections.empty()) values_[fmt::format("{}/{}", sections.back(), name)] = take_values(text);
      name = token;
    }
  }

  std::string_view text(const std::string& path, std::size_t index = 0) const {
    const auto found = values_.find(path);
    return found != values_.end() && index < found->second.size() ? found->second[index] : "";
  }
  std::uint64_t number(const std::string& path, std::size_t index = 0) const {
    return parse_number(text(path, index)).value_or(0);
  }
  /// The UUID of a section, without the dashes that only the text has.
  std::string id(const std::string& section) const {
    std::string plain(text(section + "/id"));
    std::erase(plain, '-');
    return plain;
  }
  /// Empty if there is none.
  std::string logical_volume(std::string_view uuid) const {
    for (const auto& [path, values] : values_) {
      const std::string section = path.substr(0, path.rfind('/'));
      if (path.starts_with("/logical_volumes/") && path.ends_with("/id") && id(section) == uuid) return section;
    }
    return {};
  }

 private:
  static std::vector<std::string_view> take_values(std::string_view& text) {
    std::vector<std::string_view> values;
    std::string_view token = take_lvm_token(text);
    const bool list = token == "[";
    if (list) token = take_lvm_token(text);
    for (; !token.empty() && token != "]"; token = list ? take_lvm_token(text) : "")
      values.push_back(token.starts_with('"') ? token.substr(1, token.size() - 2) : token);
    return values;
  }

  std::map<std::string, std::vector<std::string_view>> values_;
};

/// LVM calls a linear segment "striped", with one stripe. Sizes are in sectors or in extents.
MapTarget target_of_segment(const LvmSettings& group, const std::string& segment) {
  const std::uint64_t extent = group.number("/extent_size");
  const std::uint64_t stripes = group.number(segment + "/stripe_count");
  MapTarget other{.sectors = group.number(segment + "/extent_count") * extent, .type = "other"};
  if (group.text(segment + "/type") != "striped" || stripes == 0) return other;
  MapTarget target{.sectors = other.sectors, .type = stripes == 1 ? "linear" : "striped"};
  if (stripes > 1) target.parameters = fmt::format("{} {}", stripes, group.number(segment + "/stripe_size"));
  for (std::uint64_t i = 0; i < stripes; ++i) {
    const std::string disk = fmt::format("/physical_volumes/{}", group.text(segment + "/stripes", 2 * i));
    if (group.id(disk).empty()) return other;
    target.parameters +=
        fmt::format(" {} {}", group.id(disk),
                    group.number(disk + "/pe_start") + group.number(segment + "/stripes", 2 * i + 1) * extent);
  }
  return target;
}
}  // namespace

Result<std::string> read_lvm_metadata(const ReadPhysicalVolume& read) {
  TRY(const std::string first, read(0, 4 * kLvmSectorBytes));
  Result<std::string> text = "";
  for (std::size_t at = 0; at + kLvmSectorBytes <= first.size(); at += kLvmSectorBytes) {
    const std::string_view label = std::string_view(first).substr(at, kLvmSectorBytes);
    if (!label.starts_with("LABELONE") || label.substr(24, 8) != "LVM2 001") continue;
    for (const std::uint64_t area : metadata_areas_of(label))
      if (text && text->empty()) text = read_metadata_area(read, area);
    break;
  }
  return text;
}

/// The UUID is "LVM-", the group's and the volume's (build_dm_uuid() in lib/misc/lvm-string.c). A hidden layer has a
/// suffix as well.
std::optional<LvmLayout> find_lvm_layout(std::string_view metadata, std::string_view uuid) {
  if (!uuid.starts_with("LVM-") || uuid.size() != 4 + 2 * kLvmIdBytes) return std::nullopt;
  const LvmSettings group(metadata);
  if (group.id("") != uuid.substr(4, kLvmIdBytes)) return std::nullopt;
  LvmLayout layout{.sequence = group.number("/seqno")};
  const std::string volume = group.logical_volume(uuid.substr(4 + kLvmIdBytes));
  for (int number = 1; !volume.empty(); ++number) {
    const std::string segment = fmt::format("{}/segment{}", volume, number);
    if (group.text(segment + "/type").empty()) break;
    layout.table.push_back(target_of_segment(group, segment));
  }
  return layout;
}

}  // namespace corral
