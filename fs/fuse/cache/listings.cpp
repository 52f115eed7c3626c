#include "fs/fuse/cache/listings.h"

#include <algorithm>

namespace corral {

Listings::Listing* Listings::find(BlockNo directory) {
  const auto found = listings_.find(directory);
  return found != listings_.end() ? &found->second : nullptr;
}

Task<bool> Listings::open(BlockNo directory, std::uint64_t handle) {
  Listing& listing = listings_[directory];
  if (listing.handle != 0) co_return false;
  listing.handle = handle;
  // The kernel would never complete a partial listing whose pages are gone, so that one waits for before_end().
  if (listing.outdated && listing.complete) co_await drop_pages(directory, true);
  co_return true;
}

void Listings::release(BlockNo directory, std::uint64_t handle) {
  if (Listing* listing = find(directory); listing != nullptr && listing->handle == handle) listing->handle = 0;
}

Task<void> Listings::before_end(BlockNo directory, std::uint64_t handle) {
  Listing* listing = find(directory);
  if (listing == nullptr || listing->handle != handle) co_return;
  if (listing->outdated)
    co_await drop_pages(directory, true);
  else
    listing->complete = true;
}

Task<void> Listings::invalidate(BlockNo directory) {
  Listing* listing = find(directory);
  if (listing == nullptr) co_return;
  listing->outdated = true;
  // rewinddir(3) sends no request. Without a handle, the next OPENDIR comes first.
  if (listing->handle != 0 && listing->complete) co_await drop_pages(directory, false);
}

/// `is_only_reader`: the caller withholds a reply from the handle, so no page comes back meanwhile.
Task<void> Listings::drop_pages(BlockNo directory, bool is_only_reader) {
  co_await context_.control.invalidate_pages(context_.numbers.to_node(directory), {ByteRange{}});
  Listing* listing = find(directory);
  // If it is not outdated any more, the handle has filled it again.
  if (listing == nullptr || (!listing->outdated && !is_only_reader)) co_return;
  listing->complete = false;
  if (is_only_reader) listing->outdated = false;
}

std::vector<BlockNo> Listings::directories() const {
  std::vector<BlockNo> all;
  all.reserve(listings_.size());
  for (const auto& [directory, listing] : listings_)
    all.push_back(directory);
  std::ranges::sort(all);
  return all;
}

}  // namespace corral
