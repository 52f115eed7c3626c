#include "fs/fuse/loss/lost_writers.h"

#include <algorithm>

namespace corral {

namespace {
CallerProcess recorded_caller(const LossRecord::Value& value) {
  return {static_cast<std::uint32_t>(value[0]), static_cast<std::uint32_t>(value[1]), value[2]};
}
}  // namespace

void LostWriters::restore() {
  record_.read(LossRecord::Kind::writer, [this](LossRecord::Key key, const LossRecord::Value& value) {
    writers_[{BlockNo(key.first), static_cast<std::uint32_t>(key.second)}].caller = recorded_caller(value);
  });
  record_.read(LossRecord::Kind::opener, [this](LossRecord::Key key, const LossRecord::Value& value) {
    openers_[key.first] = recorded_caller(value);
  });
  record_.read(LossRecord::Kind::awaited, [this](LossRecord::Key key, const LossRecord::Value& value) {
    awaited_[static_cast<std::uint32_t>(key.first)] = value[0];
  });
}

bool LostWriters::renew(BlockNo inode, std::uint32_t thread) {
  const auto found = writers_.find({inode, thread});
  if (found != writers_.end()) found->second.last_change = ++changes_;
  return found != writers_.end();
}

void LostWriters::add(BlockNo inode, std::uint32_t thread, const CallerProcess& caller) {
  writers_[{inode, thread}] = {caller, ++changes_};
  record_.put({LossRecord::Kind::writer, inode.value, thread}, {caller.process, caller.main_process, caller.seen_at});
}

void LostWriters::drop_between(Writers::iterator first, Writers::iterator end, std::uint64_t mark) {
  while (first != end) {
    const auto writer = first++;
    if (writer->second.last_change > mark) continue;
    record_.erase({LossRecord::Kind::writer, writer->first.first.value, writer->first.second});
    writers_.erase(writer);
  }
}

void LostWriters::drop(BlockNo inode, std::uint64_t mark) {
  drop_between(writers_.lower_bound({inode, 0}), writers_.lower_bound({BlockNo(inode.value + 1), 0}), mark);
}

void LostWriters::drop_all(std::uint64_t mark) {
  drop_between(writers_.begin(), writers_.end(), mark);
}

void LostWriters::opened(std::uint64_t handle, const CallerProcess& opener) {
  openers_[handle] = opener;
  record_.put({LossRecord::Kind::opener, handle}, {opener.process, opener.main_process, opener.seen_at});
}

void LostWriters::closed(std::uint64_t handle) {
  if (openers_.erase(handle) != 0) record_.erase({LossRecord::Kind::opener, handle});
}

const CallerProcess* LostWriters::opener_of(std::uint64_t handle) const {
  const auto found = openers_.find(handle);
  return found != openers_.end() ? &found->second : nullptr;
}

void LostWriters::await(const CallerProcess& writer) {
  for (const std::uint32_t process : {writer.process, writer.main_process}) {
    if (process == 0) continue;
    std::uint64_t& seen_at = awaited_[process];
    seen_at = std::max(seen_at, writer.seen_at);
    record_.put({LossRecord::Kind::awaited, process}, {seen_at});
  }
}

void LostWriters::lose() {
  for (const auto& [key, writer] : writers_)
    await(writer.caller);
  drop_all(changes_);
}

void LostWriters::stop_awaiting() {
  for (const auto& [process, seen_at] : std::exchange(awaited_, {}))
    record_.erase({LossRecord::Kind::awaited, process});
}

}  // namespace corral
