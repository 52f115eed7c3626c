#include "dlm/engine.h"

#include <type_traits>
#include <variant>

#include "base/check.h"

namespace corral::dlm {

namespace {
template <typename Body, typename... Bodies>
constexpr bool kIsOneOf = (std::is_same_v<Body, Bodies> || ...);
}  // namespace

Engine::Engine(Member self, const Clock& clock, Limits limits, FamilyOf family_of)
    : node_(self, clock, limits, family_of),
      resources_(node_),
      directory_(node_),
      mastered_(node_, resources_, directory_),
      own_(node_, resources_),
      ranges_(node_, resources_),
      inbox_(node_, resources_, [this](Member from, Message& message) { handle(from, message); }),
      recovery_(node_, resources_, directory_, mastered_, own_, ranges_, inbox_) {
  CHECK_INVARIANT(self.node.value < kNodesMax);
}

std::uint64_t Engine::memory_bytes() const {
  constexpr std::size_t kPlaceBytes = 48;  // in a table, with the allocator's share
  return own_.size() * (sizeof(OwnLock) + kPlaceBytes) +
         resources_.size() * (sizeof(Resource) + sizeof(ResourceName) + kPlaceBytes) +
         mastered_.size() * (sizeof(MasteredLocks::Queued) + sizeof(LockOwner) + sizeof(LockQueue) + kPlaceBytes);
}

Result<LockId> Engine::lock(const ResourceName& name, Mode mode, LockFlags flags) {
  Result<LockId> id = own_.lock(name, mode, flags);
  if (id) get_on_with(*id);
  return id;
}

Result<> Engine::convert(LockId id, Mode mode, LockFlags flags, const std::array<std::byte, kLockValueBytes>& value) {
  Result<> begun = own_.convert(id, mode, flags, value);
  if (begun) get_on_with(id);
  return begun;
}

Result<> Engine::unlock(LockId id, LockFlags flags, const std::array<std::byte, kLockValueBytes>& value) {
  Result<> begun = own_.unlock(id, flags, value);
  if (begun) get_on_with(id);
  return begun;
}

Result<> Engine::cancel(LockId id) {
  Result<> cancelled = own_.cancel(id);
  inbox_.handle_own();
  return cancelled;
}

/// After an operation was begun: carries out what this node can do itself, and all where no answers are expected.
void Engine::get_on_with(LockId id) {
  inbox_.handle_own();
  if (!own_.expects_no_replies()) return;
  // A master that lives is not to grant it later.
  [[maybe_unused]] const auto cancelled = cancel(id);
  own_.end_without_reply(id);
}

void Engine::expect_no_replies() {
  if (node_.out_of_cluster() || own_.expects_no_replies()) return;
  for (LockId id : own_.expect_no_replies())
    get_on_with(id);
}

/// A resource that is erased while it is blocked would leave its mark on the whole family.
void Engine::forget_unused(LockspaceId lockspace) {
  if (!node_.running() || !node_.deaths.unrecovered().empty() || resources_.has_too_many_unused()) return;
  resources_.erase_unused(lockspace);
  inbox_.handle_own();
}

std::uint64_t Engine::begin_range(const ResourceName& name, RangeAction action, const HeldRange& wanted) {
  const std::uint64_t operation = ranges_.begin(name, action, wanted);
  inbox_.handle_own();
  return operation;
}

void Engine::cancel_range(std::uint64_t operation) {
  ranges_.cancel(operation);
  inbox_.handle_own();
}

void Engine::end_range_deadlock(std::uint64_t operation) {
  ranges_.end_deadlock(operation);
  inbox_.handle_own();
}

void Engine::enter_view(const View& view) {
  if (!node_.out_of_cluster()) recovery_.enter_view(view);
}

void Engine::recovered(Member member) {
  recovery_.recovered(member);
  inbox_.handle_own();
}

void Engine::received(const FrameHeader& header, std::vector<Message> messages) {
  if (node_.out_of_cluster() || header.from == node_.self) return;
  if (header.to != node_.self || header.view < node_.view.number)
    return;  // meant for an earlier life, or said in an earlier view
  if (header.view > node_.view.number) return recovery_.received_early(header, messages);
  if (node_.step == Step::no_view && node_.view.number) return;  // meant for the process before an upgrade
  if (!node_.view.contains(header.from)) return node_.fault(header.from, "sends in a view that it is not a member of");
  for (Message& message : messages)
    inbox_.received(header.from, message);
}

/// Each part takes the messages that are for it.
void Engine::handle(Member from, Message& message) {
  const auto hand_over = [&]<typename Body>(Body& body) {
    if constexpr (kIsOneOf<Body, Register, FindMaster, Forget>)
      directory_.handle(from, body);
    else if constexpr (kIsOneOf<Body, Request, Convert, Unlock, Cancel, Report>)
      mastered_.handle(from, body);
    else if constexpr (kIsOneOf<Body, Reply, Blocking, YouAreMaster>)
      own_.handle(from, body);
    else if constexpr (kIsOneOf<Body, RangeRequest, RangeCancel, RangeReport, RangeReply>)
      ranges_.handle(from, body);
    else
      recovery_.handle(from, body);
  };
  std::visit(hand_over, message);
}

}  // namespace corral::dlm
