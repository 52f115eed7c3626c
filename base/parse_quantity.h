/// Sizes and times as people type them. Command lines, mount options and settings all use these parsers, so a value
/// means the same everywhere. Numbers are decimal, also with leading zeros, and have no sign.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

namespace corral {

/// Bytes: "4096", "0x1000", "64M", "64m", "64MB" or "64 MiB". K, M, G, T, P and E are powers of 1024. None on overflow.
std::optional<std::uint64_t> parse_size(std::string_view text);

/// "5" or "5s", "1.5s", "1500ms", "2m" or "2min", "1h". None unless it is a whole number of milliseconds.
std::optional<std::chrono::milliseconds> parse_duration(std::string_view text);

/// The same, for values that are kept in whole seconds.
std::optional<std::uint64_t> parse_whole_seconds(std::string_view text);

}  // namespace corral
