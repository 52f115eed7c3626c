/// Parsers for human-readable sizes and durations. Command lines, mount options and settings all use them, so a value
/// means the same everywhere. Numbers are unsigned and decimal, even with leading zeros.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

namespace corral {

/// Parses a size in bytes: "4096", "0x1000", "64M", "64m", "64MB", "64 MiB" or "1.5G". K, M, G, T, P and E are powers
/// of 1024. Returns nullopt on overflow.
std::optional<std::uint64_t> parse_size(std::string_view text);

/// Parses "5" or "5s", "1.5s", "1500ms", "2m" or "2min", or "1h". The units may be spelled out, as in "5sec" or
/// "2 hours". Returns nullopt unless the duration is a whole number of milliseconds.
std::optional<std::chrono::milliseconds> parse_duration(std::string_view text);

/// Like parse_duration(), for values that are stored in whole seconds.
std::optional<std::uint64_t> parse_whole_seconds(std::string_view text);

}  // namespace corral
