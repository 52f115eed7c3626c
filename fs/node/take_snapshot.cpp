#include "fs/node/take_snapshot.h"

namespace corral {

namespace {
Task<Result<>> freeze_and_cut(snapshot::Server& server, Freezer& freezer, Duration patience, std::stop_token stop) {
  CO_TRY_VOID(co_await server.prepare());
  CO_TRY(const GlockHolder frozen, co_await freezer.pause(patience, std::move(stop)));
  co_return co_await server.cut();
}
}  // namespace

Task<Result<>> take_snapshot(snapshot::Server& server, Freezer& freezer, Duration patience, std::stop_token stop) {
  Result<> taken = co_await freeze_and_cut(server, freezer, patience, std::move(stop));
  if (!taken) server.end(snapshot::EndCause::not_taken, taken.error().describe());
  co_return taken;
}

}  // namespace corral
