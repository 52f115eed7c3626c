/// The blocks that a replay of this journal would write once the running set has committed, listed by owner.
///
/// A block is live from its first change until the tail passes its newest copy or a revoke cancels its copies. That
/// outlasts its write in place, and may outlast its stay in the cache. The length of the log bounds the memory.
#pragma once

#include <cstdint>
#include <unordered_map>

#include <boost/intrusive/list.hpp>

#include "base/strong.h"

namespace corral {

class BlockOwner;

struct LiveBlock {
  using Hook = boost::intrusive::list_member_hook<boost::intrusive::link_mode<boost::intrusive::auto_unlink>>;
  template <Hook LiveBlock::* Member>
  using List = boost::intrusive::list<LiveBlock, boost::intrusive::member_hook<LiveBlock, Hook, Member>,
                                      boost::intrusive::constant_time_size<false>>;
  BlockNo number;
  std::uint64_t set = 0;        ///< of its newest copy
  BlockOwner* owner = nullptr;  ///< exists while `by_owner` is linked
  Hook by_owner;
  Hook by_age;
};

class LiveBlocks {
 public:
  /// The running set `set` logs the block.
  void logged(BlockNo number, BlockOwner& owner, std::uint64_t set);
  /// The running set `set` revokes the block. Its owner cannot be handed over before that set has committed.
  void revoked(BlockNo number, std::uint64_t set);
  /// A replay now begins with this set.
  void tail_moved(std::uint64_t set);

 private:
  std::unordered_map<BlockNo, LiveBlock> blocks_;
  LiveBlock::List<&LiveBlock::by_age> by_age_;
};

}  // namespace corral
