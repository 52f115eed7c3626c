/// Names that a kernel before Linux 6.18 may remember, although it cannot be made to forget them at once.
///
/// Such a kernel drops a name only under its directory's lock (fuse_reverse_inval_entry()), which a process may have
/// while it waits for the glock. But before it uses any name it checks the right to search the directory, and asks for
/// the directory's attributes if those were dropped (may_lookup() in fs/namei.c, fuse_permission() with
/// default_permissions; Linux 5.10 to 6.17). Dropping attributes waits for nothing. So the glock goes to the other node
/// at once, and the directory is in doubt from then on. The next GETATTR of it is answered when the names that the
/// kernel was promised have been compared with the directory, and those that have changed are dropped. No other answer
/// lets the kernel remember the attributes of a directory in doubt.
///
/// A process that was making a name at that moment asks while it has the directory's lock. It waits until the promises
/// for the changed names have run out. So promises are short, and a directory that others have just wanted gives none.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>

#include "base/helper_threads.h"
#include "fuse/kernel_side.h"

namespace corral {

class PromisedNames {
 public:
  explicit PromisedNames(KernelSide& side);

  /// Before the answer to a LOOKUP: for how many seconds it may be remembered. `inode`: 0 where there is no such name.
  std::uint64_t promise(BlockNo directory, const std::string& name, BlockNo inode);
  /// This node has made or removed the name. The kernel asks again at its next use.
  void changed(BlockNo directory, std::string_view name);
  /// This node has renamed it. The kernel keeps the promise under the new name (d_move()).
  void moved(BlockNo from, const std::string& old_name, BlockNo to, const std::string& new_name, bool exchange);
  /// Answers that were held reach the kernel now, and their time begins to run.
  void renew_all();

  /// Other nodes may change the directory.
  void doubt(BlockNo directory);
  void doubt_all();
  bool in_doubt(BlockNo directory) const;
  /// Returns when the kernel goes by no name in the directory that was changed before the call.
  Task<Result<>> confirm(BlockNo directory);

 private:
  struct Promise {
    BlockNo inode;
    Time until;
    bool operator==(const Promise&) const = default;
  };
  using Names = std::map<std::string, Promise, std::less<>>;
  struct Directory {
    Names names;
    std::uint64_t doubt = 0;  ///< the number of the last one; 0: there is none
  };

  /// The doubt, and the names that it has proved right for.
  Task<Result<Directory>> find_changed(BlockNo directory);
  Task<void> drop(BlockNo directory, Directory changed, std::shared_ptr<Event> dropped);
  Names::node_type take(BlockNo directory, std::string_view name);
  void forget_old(Time now);

  KernelSide& side_;
  std::unordered_map<BlockNo, Directory> directories_;
  const std::size_t most_;
  std::size_t count_ = 0;  ///< of all promises, at the most
  std::uint64_t doubts_ = 0;
  Time next_forgetting_{};
  HelperThreads threads_;
};

}  // namespace corral
