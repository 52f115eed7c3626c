#include "dlm/engine/directory.h"

#include "base/check.h"

namespace corral::dlm {

Member directory_node(const View& view, const ResourceName& family) {
  CHECK_INVARIANT(!view.members.empty());
  const auto upper_half = family.hash() >> 32;
  return view.members[static_cast<std::size_t>((upper_half * view.members.size()) >> 32)];
}

bool Directory::drop_entry() {
  if (masters_.empty()) return false;
  masters_.erase(masters_.begin());
  return true;
}

/// Returns the master, and appoints `candidate` if there was none.
Member Directory::find_or_appoint(const ResourceName& family, Member candidate) {
  return masters_.try_emplace(family, candidate).first->second;
}

void Directory::pass_on(Member from, Request request) {
  if (++request.hops > kRequestHopsMax) return node_.fault(from, "sends a request that finds no master");
  const ResourceName family = node_.family_of(request.name);
  const Member directory = directory_node(node_.view, family);
  if (directory != node_.self) return node_.post(directory, request);
  const Member master = find_or_appoint(family, request.owner);
  if (master == request.owner) {
    node_.post(request.owner, YouAreMaster{request.lock, request.name});
  } else {
    node_.post(master, request);
  }
}

void Directory::handle(Member from, const Register& entry) {
  if (find_or_appoint(entry.family, from) != from) node_.fault(from, "masters a family that has a master");
}

void Directory::handle(Member from, const FindMaster& question) {
  node_.post(from, MasterIs{find_or_appoint(question.family, from), question.family});
}

void Directory::handle(Member from, const Forget& forget) {
  auto found = masters_.find(forget.family);
  if (found == masters_.end() || found->second != from)
    return node_.fault(from, "gives up a family that it does not master");
  masters_.erase(found);
}

}  // namespace corral::dlm
