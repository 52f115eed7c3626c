#include "control/control_socket.h"

#include <cstdlib>
#include <cstring>
#include <filesystem>

#include <fcntl.h>
#include <nlohmann/json.hpp>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "control/unix_address.h"

namespace corral {

namespace {
namespace filesystem = std::filesystem;
using nlohmann::json;

constexpr int kBacklog = 16;
constexpr std::string_view kSuffix = ".sock";

std::string to_line(const json& answer) {
  // Names on a volume may be any bytes.
  return answer.dump(-1, ' ', false, json::error_handler_t::replace) + '\n';
}

std::string refusal(const std::string& message) {
  return to_line({{"ok", false}, {"error", message}});
}

/// True if no process listens at the socket any more.
bool is_abandoned(const std::string& path) {
  Result<UnixAddress> address = UnixAddress::of(path);
  FileDescriptor probe(::socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (!address || !probe) return false;
  return ::connect(probe.get(), address->get(), address->length()) != 0 && errno == ECONNREFUSED;
}

/// Between the look at a socket and its removal another mount may take the name, so mounts take turns. One that stands
/// still during its turn is not waited for long: the caller's loop has heartbeats to write.
FileDescriptor take_turn(const filesystem::path& folder) {
  constexpr int kMostTries = 500;
  constexpr useconds_t kBetweenTries = 500;
  FileDescriptor turn(::open(folder.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  for (int tries = 0; tries < kMostTries && ::flock(turn.get(), LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK;
       ++tries)
    ::usleep(kBetweenTries);
  return turn;
}

void remove_abandoned(const filesystem::path& folder) {
  std::error_code ignored;
  for (const auto& entry : filesystem::directory_iterator(folder, ignored)) {
    if (entry.path().extension() == kSuffix && is_abandoned(entry.path())) filesystem::remove(entry.path(), ignored);
  }
}

/// Another process that starts takes a socket without a listener for an abandoned one. So it gets its name only when
/// this one listens.
Result<FileDescriptor> bind_and_listen(const std::string& path) {
  const std::string unnamed = path + ".new";
  ::unlink(unnamed.c_str());
  TRY(UnixAddress address, UnixAddress::of(unnamed));
  FileDescriptor listener(::socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (!listener) return fail(errno, "cannot make a socket: {}", std::strerror(errno));
  // No client can connect before listen(), and by then the mode is set. Where a living process has the
  // name, it keeps it.
  const bool listens = ::bind(listener.get(), address.get(), address.length()) == 0 &&
                       ::chmod(unnamed.c_str(), 0600) == 0 && ::listen(listener.get(), kBacklog) == 0 &&
                       ::link(unnamed.c_str(), path.c_str()) == 0;
  const int reason = errno == EEXIST ? EADDRINUSE : errno;
  ::unlink(unnamed.c_str());
  if (!listens) return fail(reason, "{}: cannot listen: {}", path, std::strerror(reason));
  return listener;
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

std::string control_socket_path(std::uint32_t device_major, std::uint32_t device_minor) {
  return fmt::format("{}/{}:{}{}", control_folder(), device_major, device_minor, kSuffix);
}

Result<std::unique_ptr<ControlSocket>> ControlSocket::listen(EventLoop& loop, std::string path, Answer answer,
                                                             Logger log, FileDescriptor inherited) {
  const filesystem::path folder = filesystem::path(path).parent_path();
  std::error_code error;
  filesystem::create_directories(folder, error);
  if (error) return fail(error.value(), "{}: {}", folder.string(), error.message());
  const FileDescriptor turn = take_turn(folder);
  if (!inherited) remove_abandoned(folder);
  TRY(FileDescriptor listener, inherited ? std::move(inherited) : bind_and_listen(path));
  std::unique_ptr<ControlSocket> socket(new ControlSocket(loop.executor(), std::move(path), std::move(answer)));
  TRY(socket->server_,
      StreamServer::start(
          loop, std::move(listener),
          [self = socket.get()](StreamServer::Conversation& talk) { self->answer_line(talk); }, std::move(log)));
  return socket;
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
  server_->answer(client, answer ? to_line(*answer) : refusal(answer.error().describe()));
}

}  // namespace corral
