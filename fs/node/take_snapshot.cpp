#include "fs/node/take_snapshot.h"

namespace corral {

namespace {
/// This node quiesces first, so that its backlog or its slow disk keeps no other node paused.
Task<Result<>> pause_and_cut(snapshot::Server& server, Freezer& freezer, Duration patience, std::stop_token stop) {
  CO_TRY_VOID(co_await server.prepare());
  CO_TRY(const Freezer::Paused paused, co_await freezer.pause(patience, std::move(stop)));
  co_return co_await server.cut(patience);
}

class FilesystemWriters final : public snapshot::Writers {
 public:
  explicit FilesystemWriters(std::function<Freezer*()> freezer) : freezer_(std::move(freezer)) {}

  State state() const override {
    const Freezer* freezer = freezer_();
    if (freezer == nullptr) return State::unmounted;
    if (freezer->has_quiesced_for_peer()) return State::quiesced;
    return freezer->is_pausing_for_peer() ? State::quiescing : State::running;
  }
  void pause_until(Time until, std::function<void()> on_quiesced) override {
    freezer_()->pause_for_peer(until, std::move(on_quiesced));
  }
  void resume() override {
    if (Freezer* freezer = freezer_()) freezer->resume();
  }

 private:
  std::function<Freezer*()> freezer_;
};
}  // namespace

Task<Result<>> take_snapshot(snapshot::Server& server, Freezer& freezer, Duration patience, std::stop_token stop) {
  Result<> taken = co_await pause_and_cut(server, freezer, patience, std::move(stop));
  if (!taken) server.end(snapshot::EndCause::not_taken, taken.error().describe());
  co_return taken;
}

std::unique_ptr<snapshot::Writers> writers_behind(std::function<Freezer*()> freezer) {
  return std::make_unique<FilesystemWriters>(std::move(freezer));
}

}  // namespace corral
