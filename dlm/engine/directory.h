/// The resource directory. Each family's name hashes to one member, which records the family's master.
#pragma once

#include <unordered_map>

#include "dlm/engine/this_node.h"

namespace corral::dlm {

/// The member that holds the family's entry. The view must not be empty.
Member directory_node(const View& view, const ResourceName& family);

/// This node's part of the directory.
class Directory {
 public:
  explicit Directory(ThisNode& node) : node_(node) {}

  /// Drops one entry, because a new view rehashes the names. Returns false if there was none.
  bool drop_entry();
  /// Forwards a request for a resource that is not mastered here to the directory node, or from there to the master. If
  /// there is no master, the requester becomes it.
  void pass_on(Member from, Request request);

  // Messages for this node's part of the directory.

  void handle(Member from, const Register& entry);
  void handle(Member from, const FindMaster& question);
  void handle(Member from, const Forget& forget);

 private:
  Member find_or_appoint(const ResourceName& family, Member candidate);

  ThisNode& node_;
  std::unordered_map<ResourceName, Member> masters_;
};

}  // namespace corral::dlm
