/// The nodes that have failed and not rejoined, with the reasons that they give (dlm/cluster/net/absence_note.h).
#pragma once

#include <map>
#include <string>

#include "dlm/cluster/net/absence_note.h"
#include "fs/node/node_incarnation.h"

namespace corral {

class AbsentNodes {
 public:
  explicit AbsentNodes(const NodeIncarnation& incarnation) : incarnation_(incarnation) {}

  void add(cluster::AbsenceNote note);
  void view_installed(const View& view);
  /// The reasons by name. A reason is empty if the node is silent, as when its host is down. Such a node is listed only
  /// until another one takes its slot.
  std::map<std::string, std::string> list() const;

 private:
  struct Heard {
    std::string reason;
    Time until;
  };

  const NodeIncarnation& incarnation_;
  std::map<std::string, Heard> heard_;
};

}  // namespace corral
