#include "fs/mount/incarnation/absence_beacon.h"

namespace corral {

void AbsenceBeacon::start(cluster::Contacts contacts) {
  if (contacts.peers.empty()) return;
  contacts_ = std::move(contacts);
  if (!running_) running_.emplace(executor_).spawn(run());
}

void AbsenceBeacon::stop() {
  running_.reset();
  contacts_ = {};
}

Task<void> AbsenceBeacon::run() {
  constexpr Duration kBetweenLooks = std::chrono::seconds(1);
  std::string said;
  for (Time next = executor_.now();;) {
    co_await executor_.sleep_for(kBetweenLooks);
    cluster::AbsenceNote note = note_();
    if (sender_.pending() != 0 || (note.reason == said && executor_.now() < next)) continue;
    said = note.reason;
    next = executor_.now() + cluster::kAbsenceNoteInterval;
    sender_.post([contacts = contacts_, note = std::move(note)] { cluster::send_absence_note(contacts, note); });
  }
}

}  // namespace corral
