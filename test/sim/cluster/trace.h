/// The story of a simulated run, line by line, and a hash over all that the lines are made of: equal hashes are equal
/// stories, byte for byte. Text is made only where it is printed.
///
/// A line never carries an address of memory, nor anything in the order of a hash table: only what the seed decides.
#pragma once

#include <concepts>
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <span>
#include <string_view>

#include <fmt/format.h>

#include "base/clock.h"

namespace corral::sim {

/// A number for the bytes, the same on every machine; for traces and for telling contents apart, not against malice.
std::uint64_t digest(std::span<const std::byte> bytes, std::uint64_t start = 0);
inline std::uint64_t digest(std::string_view text, std::uint64_t start = 0) {
  return digest(std::as_bytes(std::span(text)), start);
}

class Trace {
 public:
  /// The clock outlives it; its time at the making is the run's zero.
  explicit Trace(const Clock& clock) : clock_(clock), begin_(clock.now()) {}

  /// Prints the lines from now on.
  void print_to(std::FILE* out) { out_ = out; }
  /// Since the run's beginning.
  Duration elapsed() const { return clock_.now() - begin_; }

  /// `source` is a node ("b"), or "-" for the world; `kind` says what the line is about ("op", "msg", "disk", "fault",
  /// ...).
  template <class... Args>
  void line(std::string_view source, std::string_view kind, fmt::format_string<Args...> format, Args&&... args) {
    const auto microseconds = std::chrono::duration_cast<std::chrono::microseconds>(elapsed()).count();
    ++lines_;
    absorb(microseconds);
    absorb(source);
    absorb(kind);
    absorb(std::string_view(fmt::string_view(format).data(), fmt::string_view(format).size()));
    (absorb(args), ...);
    if (out_ == nullptr) return;
    fmt::print(out_, "{:>12} {:<3} {:<5} ", microseconds, source, kind);
    fmt::print(out_, format, std::forward<Args>(args)...);
    std::fputc('\n', out_);
  }

  std::uint64_t hash() const { return hash_; }
  std::uint64_t lines() const { return lines_; }

 private:
  void absorb(std::string_view text) { hash_ = digest(text, hash_); }
  template <std::integral Number>
  void absorb(Number number) {
    const auto wide = static_cast<std::uint64_t>(number);
    hash_ = digest(std::as_bytes(std::span(&wide, 1)), hash_);
  }

  const Clock& clock_;
  Time begin_;
  std::FILE* out_ = nullptr;
  std::uint64_t hash_ = 0;
  std::uint64_t lines_ = 0;
};

}  // namespace corral::sim
