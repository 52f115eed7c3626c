/// The D-Bus wire format, for the few types that Corral exchanges with systemd ("Marshaling" and "Message Format" in
/// the D-Bus Specification). The programs are static, so they cannot use the host's libsystemd.
///
/// Both ends run on one host, so values have its byte order.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace corral {

class BusWriter {
 public:
  /// The alignment of a struct, and of a message's body.
  static constexpr std::size_t kStruct = 8;

  void align(std::size_t boundary);
  void byte(std::uint8_t value);
  void uint32(std::uint32_t value);
  void uint64(std::uint64_t value);
  /// A string or an object path.
  void string(std::string_view text);
  /// A variant is a signature, followed by a value of that type.
  void signature(std::string_view types);
  /// `elements` writes the contents, whose type has the given alignment.
  void array(std::size_t alignment, const std::function<void()>& elements);
  void strings(const std::vector<std::string>& texts);

  const std::string& bytes() const { return bytes_; }

 private:
  std::string bytes_;
};

/// A read past the end returns zero or an empty string, and makes is_valid() false.
class BusReader {
 public:
  explicit BusReader(std::string_view bytes) : bytes_(bytes) {}

  void align(std::size_t boundary);
  std::uint8_t byte();
  std::uint32_t uint32();
  std::string string();
  std::string signature();
  std::vector<std::string> strings();

  std::size_t position() const { return position_; }
  bool is_valid() const { return is_valid_; }

 private:
  std::string_view take(std::size_t length);

  std::string_view bytes_;
  std::size_t position_ = 0;
  bool is_valid_ = true;
};

struct BusCall {
  std::string path;
  std::string interface;
  std::string member;
  std::string signature;
  BusWriter body{};

  std::string encode(std::uint32_t serial) const;
};

struct BusMessage {
  enum class Type : std::uint8_t { call = 1, reply = 2, error = 3, signal = 4 };
  /// A message begins with this many bytes, which give its length.
  static constexpr std::size_t kFixedBytes = 16;

  static std::size_t length(std::string_view fixed_part);
  /// Returns nothing if the message is malformed.
  static std::optional<BusMessage> decode(std::string_view bytes);

  Type type = Type::call;
  std::uint32_t reply_serial = 0;
  std::string member;
  std::string body;
};

}  // namespace corral
