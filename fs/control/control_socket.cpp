#include "fs/control/control_socket.h"

#include <cstdlib>

#include <sys/sysmacros.h>
#include <unistd.h>

#include "base/json_struct.h"
#include "fs/control/control_listener.h"

namespace corral {

namespace {
using nlohmann::json;

std::string refusal(const std::string& message) {
  return json_line({{"ok", false}, {"error", message}}) + '\n';
}
}  // namespace

std::string command_of(const json& request) {
  const auto command = request.find("command");
  return command != request.end() && command->is_string() ? command->get<std::string>() : std::string();
}

std::string control_folder() {
  const char* own = geteuid() != 0 ? getenv("XDG_RUNTIME_DIR") : nullptr;
  return own != nullptr ? std::string(own) + "/corral" : "/run/corral";
}

std::string ending_socket_path(dev_t mount) {
  return fmt::format("{}/{}:{}-ending{}", control_folder(), major(mount), minor(mount), kControlSocketSuffix);
}

std::string control_socket_path(dev_t mount) {
  return fmt::format("{}/{}:{}{}", control_folder(), major(mount), minor(mount), kControlSocketSuffix);
}

Result<std::unique_ptr<ControlSocket>> ControlSocket::listen(EventLoop& loop, std::string path, Answer answer,
                                                             Logger log, FileDescriptor inherited) {
  TRY(FileDescriptor listener, inherited ? std::move(inherited) : open_control_listener(path));
  std::unique_ptr<ControlSocket> socket(new ControlSocket(loop.executor(), std::move(path), std::move(answer)));
  TRY(socket->server_,
      StreamServer::start(
          loop, std::move(listener),
          [self = socket.get()](StreamServer::Conversation& talk) { self->answer_line(talk); }, std::move(log)));
  return socket;
}

void ControlSocket::rename(std::string path) {
  if (::rename(path_.c_str(), path.c_str()) == 0) path_ = std::move(path);
}

ControlSocket::~ControlSocket() {
  // The name first: without a listener it could be taken away, and be another mount's by now.
  ::unlink(path_.c_str());
  server_.reset();
}

/// One line at a time, so that what an answer takes in memory is bounded; the next when this one has been sent.
void ControlSocket::answer_line(StreamServer::Conversation& talk) {
  const std::size_t end = talk.input.find('\n');
  if (end != std::string::npos && end <= kMostRequestBytes) {
    std::string line = talk.input.substr(0, end);
    talk.input.erase(0, end + 1);
    talk.pending = true;
    // An answer that need not wait is there when this returns.
    answers_.spawn(answer_to(std::move(line), talk.client, talk.gone.get_token()));
  } else if (talk.input.size() > kMostRequestBytes) {
    talk.output = refusal(fmt::format("a request has at most {} bytes", kMostRequestBytes));
    talk.closing = true;
  }
  talk.waiting = talk.input.find('\n') == std::string::npos;
}

Task<void> ControlSocket::answer_to(std::string line, std::uint64_t client, std::stop_token stop) {
  json request = json::parse(line, nullptr, false);
  if (!request.is_object()) {
    server_->answer(client, refusal("a request is a JSON object on one line"));
    co_return;
  }
  auto answer = co_await answer_(std::move(request), std::move(stop));
  if (answer) (*answer)["ok"] = true;
  server_->answer(client, answer ? json_line(*answer) + '\n' : refusal(answer.error().describe()));
}

}  // namespace corral
