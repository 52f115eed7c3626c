#include "fuse/kernel/kernel_references.h"

#include <algorithm>
#include <utility>

namespace corral {

void KernelReferences::take_over(Filesystem& filesystem) {
  known_ = filesystem.inodes().known(root_);
  for (const auto& [address, one] : known_)
    if (filesystem.inodes().find(address)->opens != 0) make_obsolete(address);
}

void KernelReferences::make_obsolete(BlockNo inode) {
  ledger_.note_voided(inode, ++voided_[inode]);
}

void KernelReferences::survives(BlockNo inode) {
  if (const auto found = voided_.find(inode); found != voided_.end()) ledger_.note_voided(inode, --found->second);
}

std::uint32_t KernelReferences::times_voided(BlockNo inode) const {
  const auto found = voided_.find(inode);
  return found != voided_.end() ? found->second : 0;
}

void KernelReferences::hand_over(Filesystem& filesystem) {
  filesystem.inodes().remember(std::exchange(known_, {}));
}

std::uint64_t KernelReferences::generation_of(BlockNo inode, std::uint64_t formal_number) const {
  return formal_number + (std::uint64_t{times_voided(inode)} << 24);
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
    if (const InodeRef known = filesystem->inodes().find(inode); known != nullptr && known->lookups != 0)
      return ledger_.note_lookups(inode, known->lookups);
  } else if (auto known = known_.find(inode); known != known_.end()) {
    known->second.lookups -= std::min(count, known->second.lookups);
    if (known->second.lookups != 0) return ledger_.note_lookups(inode, known->second.lookups);
    known_.erase(known);
  }
  ledger_.note_lookups(inode, 0);
  voided_.erase(inode);
  if (!inexact_.empty()) inexact_.erase(inode);
  if (on_forgotten) on_forgotten(inode);
}

}  // namespace corral
