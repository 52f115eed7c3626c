/// The points in which the modelled Linux versions differ.
#pragma once

#include <array>
#include <cstdint>
#include <string_view>

namespace corral::sim {

struct KernelRules {
  std::string_view name;
  std::uint32_t minor = 0;  ///< of the FUSE protocol
  /// Write-back sends a copy, and the page counts as clean at once (fuse_writepage_locked()). Otherwise the page itself
  /// is sent, after its bytes past i_size are zeroed (iomap_writeback_handle_eof()).
  bool writes_back_copies = false;
  /// A direct handle can be mapped shared, and its reads and writes flush the pages in their range (fuse_direct_io()).
  bool maps_direct_handles = false;
  /// FOPEN_NOFLUSH is known.
  bool skips_flush = false;
  /// An invalidation makes the attributes in a pending SETATTR's reply expire at once (fuse_do_setattr()).
  bool expires_late_setattr = false;
  /// A write, truncate or fallocate past i_size zeroes the cached bytes from the old i_size on.
  bool zeroes_past_old_size = false;
  /// splice(2) from a direct handle bypasses the page cache (fuse_splice_read()).
  bool splices_directly = false;
  /// A direct write drops its pages after it has raised i_size, and after AIO too (fuse_direct_write_iter()).
  bool invalidates_last = false;
  /// AIO on a direct handle is asynchronous without O_DIRECT too (fuse_direct_read_iter()).
  bool always_asynchronous = false;
  bool has_zero_range = false;
  /// NOTIFY_INVAL_ENTRY takes no lock for a name without a dentry (commit c9ba789dad15 and what followed it).
  bool skips_absent_names = false;
  /// A page past i_size is filled with zeros, without a READ (iomap_block_needs_zeroing()).
  bool reads_by_iomap = false;
  /// The pages of a failed buffered write stay up to date (fuse_send_write_pages()).
  bool keeps_failed_write = false;
  /// An application's write-back zeroes a pending append too. Linux does that, but the oracles could not judge it.
  bool zeroes_appends = false;
  /// An append keeps the page that holds the EOF locked until it has raised i_size. This is a posted fix, which no
  /// release has ("fuse: update i_size before unlocking the EOF folio in write-through writes").
  bool locks_eof_page = false;
};

inline constexpr std::array<KernelRules, 4> kKernelRules{{
    {.name = "5.10", .minor = 32, .writes_back_copies = true},
    {.name = "6.12",
     .minor = 41,
     .writes_back_copies = true,
     .maps_direct_handles = true,
     .skips_flush = true,
     .expires_late_setattr = true,
     .has_zero_range = true},
    {.name = "6.19",
     .minor = 45,
     .maps_direct_handles = true,
     .skips_flush = true,
     .expires_late_setattr = true,
     .has_zero_range = true,
     .skips_absent_names = true,
     .reads_by_iomap = true},
    {.name = "7.3",
     .minor = 45,
     .maps_direct_handles = true,
     .skips_flush = true,
     .expires_late_setattr = true,
     .zeroes_past_old_size = true,
     .splices_directly = true,
     .invalidates_last = true,
     .always_asynchronous = true,
     .has_zero_range = true,
     .reads_by_iomap = true,
     .keeps_failed_write = true},
}};

}  // namespace corral::sim
