#include "base/disk/io/io_queue.h"

namespace corral {

/// Suspends until one request has completed.
struct IoQueue::Operation {
  Operation(IoQueue& owner, const IoRequest& what) : queue(owner), request(what) {}
  Operation(const Operation&) = delete;
  Operation& operator=(const Operation&) = delete;
  ~Operation() {
    if (slot != nullptr) slot->operation = nullptr;
  }

  bool await_ready() const { return false; }
  void await_suspend(std::coroutine_handle<> handle) {
    waiter.handle = handle;
    queue.take_slot(*this);
  }
  int await_resume() const { return result; }

  IoQueue& queue;
  const IoRequest& request;
  Waiter waiter;
  Slot* slot = nullptr;
  int result = 0;
};

IoQueue::IoQueue(EventLoop& loop, unsigned depth)
    : loop_(loop), free_(loop.executor(), depth), drained_(loop.executor()), slots_(depth) {
  for (std::uint32_t slot = depth; slot-- > 0;)
    free_slots_.push_back(slot);
  loop_.add_hook(*this);
}

IoQueue::~IoQueue() {
  loop_.remove_hook(*this);
  for (const Slot& slot : slots_)
    CHECK_INVARIANT(slot.operation == nullptr);
}

Task<int> IoQueue::perform(IoRequest request) {
  co_await free_.acquire();
  co_return co_await Operation(*this, request);
}

Task<void> IoQueue::drain() {
  while (in_flight_ > 0)
    co_await drained_.wait();
}

void IoQueue::take_slot(Operation& operation) {
  const std::uint32_t index = free_slots_.back();
  free_slots_.pop_back();
  Slot& slot = slots_[index];
  slot.operation = &operation;
  operation.slot = &slot;
  slot.request = operation.request;
  slot.vectors.assign(slot.request.vectors.begin(), slot.request.vectors.end());
  slot.request.vectors = slot.vectors;
  ++in_flight_;
  ++requests_;
  start(index);
}

void IoQueue::complete(std::uint32_t index, int result) {
  Slot& slot = slots_[index];
  if (slot.operation != nullptr) {
    slot.operation->result = result;
    slot.operation->slot = nullptr;
    loop_.executor().make_ready(slot.operation->waiter);
    slot.operation = nullptr;
  }
  free_slots_.push_back(index);
  free_.release();
  if (--in_flight_ == 0) drained_.notify_all();
}

}  // namespace corral
