#include "fuse/kernel/kernel_references.h"

#include <algorithm>
#include <utility>

namespace corral {

void KernelReferences::take_over(Filesystem& filesystem) {
  known_ = filesystem.inodes().known(root_);
  for (const auto& [address, one] : known_)
    if (filesystem.inodes().find(address)->opens != 0) ++voided_[address];
}

void KernelReferences::hand_over(Filesystem& filesystem) {
  filesystem.inodes().remember(std::exchange(known_, {}));
}

std::uint64_t KernelReferences::generation_of(BlockNo inode, std::uint64_t formal_number) const {
  const auto voided = voided_.find(inode);
  if (voided == voided_.end()) return formal_number;
  return formal_number + (std::uint64_t{voided->second} << 24);
}

void KernelReferences::forget(Filesystem* filesystem, const Message& message) {
  std::span<const std::byte> bytes = message.arguments();
  if (message.header().opcode == FUSE_FORGET) {
    if (bytes.size() < sizeof(fuse_forget_in)) return;
    return forget(filesystem, message.header().nodeid, reinterpret_cast<const fuse_forget_in*>(bytes.data())->nlookup);
  }
  if (bytes.size() < sizeof(fuse_batch_forget_in)) return;
  std::size_t count = reinterpret_cast<const fuse_batch_forget_in*>(bytes.data())->count;
  bytes = bytes.subspan(sizeof(fuse_batch_forget_in));
  count = std::min(count, bytes.size() / sizeof(fuse_forget_one));
  for (const auto& one : std::span(reinterpret_cast<const fuse_forget_one*>(bytes.data()), count))
    forget(filesystem, one.nodeid, one.nlookup);
}

void KernelReferences::forget(Filesystem* filesystem, std::uint64_t node, std::uint64_t count) {
  // The mount holds the root inode, which has no lookup count.
  if (node == FUSE_ROOT_ID) return;
  const BlockNo inode(node);
  if (filesystem != nullptr) {
    filesystem->operations().inodes.forget(inode, count);
    if (const InodeRef known = filesystem->inodes().find(inode); known != nullptr && known->lookups != 0) return;
  } else if (auto known = known_.find(inode); known != known_.end()) {
    known->second.lookups -= std::min(count, known->second.lookups);
    if (known->second.lookups != 0) return;
    known_.erase(known);
  }
  voided_.erase(inode);
  if (on_forgotten) on_forgotten(inode);
}

}  // namespace corral
