#include "fs/mount/host/systemd/bus_message.h"

#include <array>
#include <bit>
#include <cstring>

namespace corral {

namespace {
constexpr std::uint8_t kByteOrderMark = std::endian::native == std::endian::little ? 'l' : 'B';
constexpr std::uint8_t kBusVersion = 1;

enum class HeaderField : std::uint8_t { path = 1, interface = 2, member = 3, reply_serial = 5, signature = 8 };

constexpr std::size_t padded_to(std::size_t boundary, std::size_t length) {
  return (length + boundary - 1) / boundary * boundary;
}

struct FixedPart {
  std::uint8_t byte_order;
  std::uint8_t type;
  std::uint8_t flags;
  std::uint8_t version;
  std::uint32_t body_bytes;
  std::uint32_t serial;
  std::uint32_t field_bytes;
};
static_assert(sizeof(FixedPart) == BusMessage::kFixedBytes);

FixedPart fixed_part_of(std::string_view bytes) {
  std::array<char, sizeof(FixedPart)> copy{};
  bytes.copy(copy.data(), copy.size());
  return std::bit_cast<FixedPart>(copy);
}
}  // namespace

void BusWriter::align(std::size_t boundary) {
  bytes_.resize(padded_to(boundary, bytes_.size()));
}

void BusWriter::byte(std::uint8_t value) {
  bytes_.push_back(static_cast<char>(value));
}

void BusWriter::uint32(std::uint32_t value) {
  align(sizeof(value));
  bytes_.append(std::bit_cast<std::array<char, sizeof(value)>>(value).data(), sizeof(value));
}

void BusWriter::uint64(std::uint64_t value) {
  align(sizeof(value));
  bytes_.append(std::bit_cast<std::array<char, sizeof(value)>>(value).data(), sizeof(value));
}

void BusWriter::string(std::string_view text) {
  uint32(static_cast<std::uint32_t>(text.size()));
  bytes_.append(text);
  byte(0);
}

void BusWriter::signature(std::string_view types) {
  byte(static_cast<std::uint8_t>(types.size()));
  bytes_.append(types);
  byte(0);
}

/// The length does not count the padding before the first element.
void BusWriter::array(std::size_t alignment, const std::function<void()>& elements) {
  uint32(0);
  const std::size_t length_at = bytes_.size() - sizeof(std::uint32_t);
  align(alignment);
  const std::size_t begin = bytes_.size();
  elements();
  const auto length = static_cast<std::uint32_t>(bytes_.size() - begin);
  std::memcpy(&bytes_[length_at], &length, sizeof(length));
}

void BusWriter::strings(const std::vector<std::string>& texts) {
  array(sizeof(std::uint32_t), [&] {
    for (const std::string& text : texts)
      string(text);
  });
}

std::string_view BusReader::take(std::size_t length) {
  is_valid_ = is_valid_ && length <= bytes_.size() - position_;
  if (!is_valid_) return {};
  position_ += length;
  return bytes_.substr(position_ - length, length);
}

void BusReader::align(std::size_t boundary) {
  take(padded_to(boundary, position_) - position_);
}

std::uint8_t BusReader::byte() {
  const std::string_view taken = take(1);
  return taken.empty() ? 0 : static_cast<std::uint8_t>(taken.front());
}

std::uint32_t BusReader::uint32() {
  std::array<char, sizeof(std::uint32_t)> value{};
  align(value.size());
  take(value.size()).copy(value.data(), value.size());
  return std::bit_cast<std::uint32_t>(value);
}

std::string BusReader::string() {
  std::string text(take(uint32()));
  byte();
  return text;
}

std::string BusReader::signature() {
  std::string types(take(byte()));
  byte();
  return types;
}

std::vector<std::string> BusReader::strings() {
  const std::size_t length = uint32();
  std::vector<std::string> texts;
  for (const std::size_t end = position_ + length; is_valid_ && position_ < end;)
    texts.push_back(string());
  return texts;
}

std::string BusCall::encode(std::uint32_t serial) const {
  BusWriter header;
  header.byte(kByteOrderMark);
  header.byte(static_cast<std::uint8_t>(BusMessage::Type::call));
  header.byte(0);
  header.byte(kBusVersion);
  header.uint32(static_cast<std::uint32_t>(body.bytes().size()));
  header.uint32(serial);
  const auto field = [&header](HeaderField code, std::string_view type) -> BusWriter& {
    header.align(BusWriter::kStruct);
    header.byte(static_cast<std::uint8_t>(code));
    header.signature(type);
    return header;
  };
  header.array(BusWriter::kStruct, [&] {
    field(HeaderField::path, "o").string(path);
    field(HeaderField::interface, "s").string(interface);
    field(HeaderField::member, "s").string(member);
    field(HeaderField::signature, "g").signature(signature);
  });
  header.align(BusWriter::kStruct);
  return header.bytes() + body.bytes();
}

std::size_t BusMessage::length(std::string_view fixed_part) {
  const FixedPart fixed = fixed_part_of(fixed_part);
  return padded_to(BusWriter::kStruct, kFixedBytes + fixed.field_bytes) + fixed.body_bytes;
}

std::optional<BusMessage> BusMessage::decode(std::string_view bytes) {
  const FixedPart fixed = fixed_part_of(bytes);
  if (fixed.byte_order != kByteOrderMark || fixed.version != kBusVersion || bytes.size() != length(bytes))
    return std::nullopt;
  BusMessage message;
  message.type = static_cast<Type>(fixed.type);
  message.body = bytes.substr(bytes.size() - fixed.body_bytes);
  BusReader fields(bytes.substr(kFixedBytes, fixed.field_bytes));
  while (fields.is_valid() && fields.position() < fixed.field_bytes) {
    fields.align(BusWriter::kStruct);
    const auto code = static_cast<HeaderField>(fields.byte());
    const std::string type = fields.signature();
    if (type == "u") {
      const std::uint32_t number = fields.uint32();
      if (code == HeaderField::reply_serial) message.reply_serial = number;
    } else if (type == "s" || type == "o" || type == "g") {
      const std::string text = type == "g" ? fields.signature() : fields.string();
      if (code == HeaderField::member) message.member = text;
    } else {
      return std::nullopt;
    }
  }
  return fields.is_valid() ? std::optional(message) : std::nullopt;
}

}  // namespace corral
