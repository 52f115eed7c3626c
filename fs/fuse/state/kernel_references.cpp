#include "fs/fuse/state/kernel_references.h"

#include <algorithm>
#include <utility>

namespace corral {

void KernelReferences::take_over(Filesystem& filesystem) {
  known_ = filesystem.inodes().known(root_);
  filesystem.inodes().on_replaced = nullptr;
}

void KernelReferences::make_obsolete(BlockNo inode) {
  ledger_.note_voided(inode, ++voided_[inode]);
  inexact_[inode] = true;
}

bool KernelReferences::take_doubt(BlockNo inode) {
  const auto found = inexact_.find(inode);
  return found != inexact_.end() && std::exchange(found->second, false);
}

std::uint64_t KernelReferences::formal_number(Filesystem* filesystem, BlockNo inode) const {
  if (filesystem == nullptr) return known_.contains(inode) ? known_.at(inode).formal_number : 0;
  const InodeRef known = filesystem->inodes().find(inode);
  return known != nullptr && (known->lookups != 0 || inode == root_) ? known->formal_number() : 0;
}

std::vector<std::uint64_t> KernelReferences::nodes() const {
  std::vector<std::uint64_t> all;
  all.reserve(known_.size());
  for (const auto& [inode, known] : known_)
    all.push_back(numbers_.to_node(inode));
  return all;
}

void KernelReferences::restore_aliases() {
  record_.read(LossRecord::Kind::node, [this](LossRecord::Key key, const LossRecord::Value& value) {
    numbers_.aliases[BlockNo(key.first)] = value[0];
  });
  record_.read(LossRecord::Kind::retired_node, [this](LossRecord::Key key, const LossRecord::Value& value) {
    retired_[numbers_.to_inode(key.first)][key.first] = value[0];
  });
}

void KernelReferences::retire(BlockNo inode, std::uint64_t lookups) {
  const std::uint64_t old_node = numbers_.to_node(inode);
  retired_[inode][old_node] = lookups;
  record_.put({LossRecord::Kind::retired_node, old_node}, {lookups});
  // The IDs wrap after 4,096 losses. Then only the generation tells two inodes apart.
  const std::uint64_t alias = numbers_.aliases[inode] = old_node + NodeNumbers::kAliasStep;
  record_.put({LossRecord::Kind::node, inode.value}, {alias});
  forgotten(inode);
}

void KernelReferences::drop_alias(BlockNo inode) {
  if (!retired_.contains(inode) && numbers_.aliases.erase(inode) != 0)
    record_.erase({LossRecord::Kind::node, inode.value});
}

void KernelReferences::forget_retired(Filesystem* filesystem, std::uint64_t node, std::uint64_t count) {
  const BlockNo inode = numbers_.to_inode(node);
  std::uint64_t& lookups = retired_[inode][node];
  lookups -= std::min(count, lookups);
  if (lookups != 0) return record_.put({LossRecord::Kind::retired_node, node}, {lookups});
  record_.erase({LossRecord::Kind::retired_node, node});
  retired_[inode].erase(node);
  if (retired_[inode].empty()) retired_.erase(inode);
  if (formal_number(filesystem, inode) == 0) drop_alias(inode);
}

std::uint32_t KernelReferences::times_voided(BlockNo inode) const {
  const auto found = voided_.find(inode);
  return found != voided_.end() ? found->second : 0;
}

void KernelReferences::hand_over(Filesystem& filesystem) {
  filesystem.inodes().on_replaced = [this](BlockNo inode, std::uint64_t lookups) { retire(inode, lookups); };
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
  if (!numbers_.is_current(node)) return forget_retired(filesystem, node, count);
  const BlockNo inode = numbers_.to_inode(node);
  if (!is_exact(inode)) inexact_[inode] = true;
  if (filesystem != nullptr) {
    filesystem->operations().inodes.forget(inode, count);
    if (const InodeRef known = filesystem->inodes().find(inode); known != nullptr && known->lookups != 0)
      return ledger_.note_lookups(inode, known->lookups);
  } else if (auto known = known_.find(inode); known != known_.end()) {
    known->second.lookups -= std::min(count, known->second.lookups);
    if (known->second.lookups != 0) return ledger_.note_lookups(inode, known->second.lookups);
    known_.erase(known);
  }
  forgotten(inode);
}

void KernelReferences::forgotten(BlockNo inode) {
  ledger_.note_lookups(inode, 0);
  drop_alias(inode);
  voided_.erase(inode);
  if (!inexact_.empty()) inexact_.erase(inode);
  if (on_forgotten) on_forgotten(inode);
}

}  // namespace corral
