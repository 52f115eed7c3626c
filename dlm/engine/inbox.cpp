#include "dlm/engine/inbox.h"

#include "base/check.h"

namespace corral::dlm {

namespace {

template <typename... Bodies>
bool is_one_of(const Message& message) {
  return (std::holds_alternative<Bodies>(message) || ...);
}

/// The first recovery phase in which a message can be handled.
Step usable_from(const Message& message) {
  if (is_one_of<Hello, HelloSince, Register, PhaseDone>(message)) return Step::hello;
  if (is_one_of<FindMaster, MasterIs>(message)) return Step::finding;
  if (is_one_of<Report, RangeReport>(message)) return Step::reporting;
  return Step::running;
}

}  // namespace

void Inbox::received(Member from, Message& message) {
  deliver(from, message);
  handle_own();
}

void Inbox::deliver(Member from, Message& message) {
  if (node_.step >= usable_from(message)) return handler_(from, message);
  if (early_.size() >= node_.limits.held_messages) return node_.fault(from, "is too far ahead in a recovery");
  early_.push_back({from, message});
}

void Inbox::handle_own() {
  for (;;) {
    while (!node_.own_messages.empty()) {
      Message message = node_.own_messages.front();
      node_.own_messages.pop_front();
      deliver(node_.self, message);
    }
    // This is safe only here, where no caller is iterating over the resources.
    if (!node_.running() || leaves_trimming_ || !resources_.has_too_many_unused()) return;
    resources_.erase_oldest_unused();
  }
}

void Inbox::release_early() {
  CHECK_INVARIANT(released_.empty());
  released_.swap(early_);
}

bool Inbox::deliver_released() {
  if (released_.empty()) return false;
  Early first = released_.front();
  released_.pop_front();
  received(first.from, first.message);
  return true;
}

void Inbox::forget_early() {
  early_.clear();
  released_.clear();
}

}  // namespace corral::dlm
