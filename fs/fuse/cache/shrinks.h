/// Other nodes' truncates, as this node follows them.
///
/// While i_size is too high, a READ past the EOF must wait. Lowering i_size needs the inode lock, and a write that
/// holds the lock may be waiting for that READ's page. So a node that shrinks a file first sends a notice in advance.
/// Each receiver pins its inode lock while READs can still be served, and keeps the pin until i_size has followed. A
/// receiver that does not have the file open delays its OPENs instead. FileChange::begin_truncate() is the sender's
/// side.
///
/// A truncate that extends the file is prepared too. Raising i_size needs the same lock, and the READ needs the data
/// glock, which an unprepared truncate may be unable to give up.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <utility>

#include "fs/fuse/cache/cached_file.h"

namespace corral {

class Shrinks {
 public:
  /// A process that waits for the inode lock cannot be killed, and without quorum the second notice may take for ever.
  /// So a pin is given up after this time. A sender that has been delayed prepares again.
  static constexpr Duration kLongestPin = std::chrono::seconds(30);

  explicit Shrinks(CacheContext& context) : context_(context), changed_(context.executor) {}

  /// A notice of kind `truncated`. `open` is null if this node does not have the file open.
  void noticed(NodeSet sender, const FileNotice& notice, const std::shared_ptr<CachedFile>& open,
               PeerListener::Acknowledge acknowledge);
  /// These nodes may have shrunk their files, and send no further notice.
  void senders_left(NodeSet gone);
  /// The context was cut off.
  void abandon();

  bool delays_open(BlockNo inode) const;
  Task<Result<>> outwait(BlockNo inode);

 private:
  struct Shrink {
    Shrink(Executor& executor, std::shared_ptr<CachedFile> open)
        : file(std::move(open)), prepared(executor), over(executor) {}
    std::shared_ptr<CachedFile> file;  ///< null if it was not open
    Event prepared;
    Event over;
  };
  using Key = std::pair<BlockNo, NodeSet>;

  Task<void> hold(Key key, std::shared_ptr<Shrink> shrink);
  static Task<void> acknowledge_when_prepared(std::shared_ptr<Shrink> shrink, PeerListener::Acknowledge acknowledge);
  static Task<void> follow(std::shared_ptr<Shrink> shrink, PeerListener::Acknowledge acknowledge);
  static Task<void> follow_unprepared(std::shared_ptr<CachedFile> file, std::uint64_t size,
                                      PeerListener::Acknowledge acknowledge);
  std::shared_ptr<Shrink> take(Key key);

  CacheContext& context_;
  std::map<Key, std::shared_ptr<Shrink>> announced_;  ///< by inode and sender, until the second notice
  Signal changed_;
};

}  // namespace corral
