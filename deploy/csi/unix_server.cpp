#include "deploy/csi/unix_server.h"

#include <thread>

#include <sys/socket.h>
#include <sys/stat.h>

#include "deploy/csi/status.h"
#include "fs/control/unix_address.h"

namespace corral::csi {

namespace {

Result<> accept_one(const FileDescriptor& listener, const std::function<void(const FileDescriptor&)>& serve) {
  FileDescriptor socket(accept4(listener.get(), nullptr, nullptr, SOCK_CLOEXEC));
  if (!socket) return fail_errno("accepting a connection");
  try {
    std::thread(serve, std::move(socket)).detach();
  } catch (const std::system_error& error) {
    return fail(EAGAIN, "cannot start a thread: {}", error.what());
  }
  return {};
}

}  // namespace

Result<> serve_connections(const std::string& path, const Logger& log,
                           std::function<void(const FileDescriptor&)> serve) {
  TRY(const UnixAddress address, UnixAddress::of(path));
  FileDescriptor listener(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
  unlink(path.c_str());
  // Nobody can connect before listen(), so the mode is set in time.
  if (!listener || bind(listener.get(), address.get(), address.length()) != 0 || chmod(path.c_str(), 0600) != 0 ||
      listen(listener.get(), SOMAXCONN) != 0)
    return fail_errno("listening on {}", path);
  std::thread([listener = std::move(listener), log, serve = std::move(serve)] {
    for (;;) {
      if (const Result<> accepted = accept_one(listener, serve); !accepted) {
        log.warning("{}", accepted.error().describe());
        std::this_thread::sleep_for(std::chrono::seconds(1));
      }
    }
  }).detach();
  return {};
}

}  // namespace corral::csi
