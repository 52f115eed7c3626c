/// A compact encoding of plain structures, for state that one process leaves to the next (docs/internals/SPEC.md,
/// "Handover").
///
/// A structure takes part through a function `void fields(auto& visit, Type& value)` in its namespace, which calls
/// `visit` with its members. Every number is an unsigned LEB128 integer. A sequence starts with its length.
#pragma once

#include <array>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/strong.h"

namespace corral {

template <class Tag, class Integer>
void fields(auto& visit, Strong<Tag, Integer>& number) {
  visit(number.value);
}
void fields(auto& visit, WallTime& time) {
  visit(time.seconds, time.nanoseconds);
}

/// Encodes or decodes. One traversal serves both directions, so they cannot disagree.
template <bool kDecodes>
class Archive {
 public:
  Archive() = default;
  explicit Archive(std::string_view input) : input_(input) {}

  void operator()(auto&... values) { (visit(values), ...); }
  std::string take_output() { return std::move(output_); }
  /// Whether the input held exactly what was decoded.
  bool is_complete() const { return !failed_ && input_.empty(); }

 private:
  template <class T>
  void visit(T& value) {
    if constexpr (std::is_integral_v<T> || std::is_enum_v<T>) {
      const std::uint64_t number = transfer(static_cast<std::uint64_t>(value));
      if constexpr (kDecodes) value = static_cast<T>(number);
    } else {
      fields(*this, value);
    }
  }
  void visit(Time& time) {
    auto nanoseconds = time.time_since_epoch().count();
    visit(nanoseconds);
    if constexpr (kDecodes) time = Time(Duration(nanoseconds));
  }
  void visit(std::string& text) {
    const std::size_t length = transfer_length(text.size());
    if constexpr (kDecodes) {
      text = input_.substr(0, length);
      input_.remove_prefix(length);
    } else {
      output_ += text;
    }
  }
  template <class T>
  void visit(std::vector<T>& values) {
    const std::size_t length = transfer_length(values.size());
    if constexpr (kDecodes) values.resize(length);
    for (T& value : values)
      visit(value);
  }
  template <class T, std::size_t kLength>
  void visit(std::array<T, kLength>& values) {
    for (T& value : values)
      visit(value);
  }
  template <class T>
  void visit(std::optional<T>& value) {
    if (transfer(value ? 1 : 0) != 0) visit(value ? *value : value.emplace());
  }

  std::uint64_t transfer(std::uint64_t number) {
    if constexpr (kDecodes) {
      number = 0;
      for (unsigned shift = 0; shift < 64 && !input_.empty(); shift += 7) {
        const auto byte = static_cast<std::uint8_t>(input_.front());
        input_.remove_prefix(1);
        number |= std::uint64_t{byte & 0x7FU} << shift;
        if (byte < 0x80) return number;
      }
      failed_ = true;
      return 0;
    } else {
      std::uint64_t rest = number;
      for (; rest >= 0x80; rest >>= 7)
        output_.push_back(static_cast<char>(rest | 0x80));
      output_.push_back(static_cast<char>(rest));
      return number;
    }
  }
  /// Each element takes at least a byte, which bounds what bad input can allocate.
  std::size_t transfer_length(std::size_t length) {
    length = transfer(length);
    if (kDecodes && length > input_.size()) failed_ = true;
    return failed_ ? 0 : length;
  }

  std::string_view input_;
  std::string output_;
  bool failed_ = false;
};

template <class T>
std::string to_archive(const T& value) {
  Archive<false> archive;
  archive(const_cast<T&>(value));  // encoding only reads
  return archive.take_output();
}

/// Empty if the bytes are truncated or too long.
template <class T>
std::optional<T> from_archive(std::string_view bytes) {
  Archive<true> archive(bytes);
  std::optional<T> value(std::in_place);
  archive(*value);
  if (!archive.is_complete()) value.reset();
  return value;
}

}  // namespace corral
