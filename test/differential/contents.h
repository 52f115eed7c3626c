// The oracle's arithmetic: what a change does to a file, and whether the result of a call fits the states that the file
// had during the call.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <vector>

namespace differential {

using Bytes = std::span<const uint8_t>;

/// The data of the write with this stamp, from its byte `first` on. No byte is zero.
void generate(uint64_t stamp, uint64_t first, std::span<uint8_t> out);

struct Change {
  enum class Fill : uint8_t { nothing, data, zeros };
  /// How the size follows offset + length.
  enum class Size : uint8_t { keep, grow, set };

  Fill fill;
  Size size;
  /// The offset is the size of the file when the change takes effect.
  bool append;
  /// It consists of requests that may complete in any order.
  bool unordered;
  uint64_t offset, length, stamp;

  static Change resize(uint64_t size) { return {Fill::nothing, Size::set, false, false, size, 0, 0}; }
  std::string describe() const;
};

/// A range of a file, and the size of the file. Bytes past EOF are zero.
struct Contents {
  uint64_t start = 0;
  std::vector<uint8_t> bytes;
  uint64_t size = 0;

  void apply(const Change& change);
  Contents part(uint64_t offset, uint64_t length) const;
};

/// What one call has found out about the file.
struct Observation {
  enum class Type : uint8_t {
    size,
    /// A size that the kernel reports without a request.
    cached_size,
    read,
    /// A read that must show one state of the file.
    atomic_read,
    /// Loads from a mapping. They end early at a SIGBUS.
    load
  };

  Type type;
  /// The size, or the first byte that was asked for.
  uint64_t offset;
  uint64_t asked = 0;
  Bytes found = {};
  /// A synchronous direct read through a handle that has a page cache.
  bool may_continue_cached = false;
};

/// Says what is wrong with the observation, if anything. The file was `before` when the call began, and the changes may
/// have taken effect during the call, in this order. A read that races with a truncate may find zeros between the new
/// EOF and the end of its folio: truncate_inode_partial_folio() clears them while filemap_read() copies.
std::optional<std::string> contradiction(const Observation& observation, const Contents& before,
                                         std::span<const Change> changes, uint64_t folio,
                                         std::span<const Change> history = {});

}  // namespace differential
