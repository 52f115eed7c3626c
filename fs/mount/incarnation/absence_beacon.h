/// Tells the members, again and again, why this node has not rejoined (dlm/cluster/net/absence_note.h). A rejoin that
/// takes its usual time sends nothing.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "base/async/detached_worker.h"
#include "base/async/task.h"
#include "dlm/cluster/net/absence_note.h"

namespace corral {

class AbsenceBeacon {
 public:
  AbsenceBeacon(Executor& executor, std::function<cluster::AbsenceNote()> note)
      : executor_(executor), note_(std::move(note)) {}

  /// Begins to send, or changes the receivers.
  void start(cluster::Contacts contacts);
  void stop();
  bool has_receivers() const { return !contacts_.peers.empty(); }

 private:
  Task<void> run();

  Executor& executor_;
  std::function<cluster::AbsenceNote()> note_;
  cluster::Contacts contacts_;
  DetachedWorker sender_;
  std::optional<Scope> running_;
};

}  // namespace corral
