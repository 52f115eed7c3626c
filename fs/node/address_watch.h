/// Follows the host's addresses for a node that was mounted without -o addr=, so that a network can be renumbered under
/// it. Netlink reports each change. A thread then lists the addresses, because that may wait for the kernel's RTNL
/// lock.
#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "base/async/event_loop.h"
#include "base/async/sync.h"
#include "base/file_descriptor.h"
#include "base/log.h"
#include "dlm/cluster/area/area_format.h"

namespace corral {

class AddressWatch {
 public:
  using Addresses = std::vector<cluster::Address>;

  /// `tell` gets each list that differs from the last. The loop must outlive the watch.
  AddressWatch(EventLoop& loop, Addresses published, std::function<void(Addresses)> tell, Logger log);
  Result<> start();

 private:
  EventLoop::Drained drain();
  Task<void> follow();
  Task<Result<Addresses>> list();

  EventLoop& loop_;
  Addresses published_;
  std::function<void(Addresses)> tell_;
  Logger log_;
  FileDescriptor netlink_;
  std::unique_ptr<EventLoop::Watch> watch_;
  Event changed_;
  Scope scope_;
};

}  // namespace corral
