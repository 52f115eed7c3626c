#include "fs/mount/host/systemd/systemd_connection.h"

#include <algorithm>
#include <cctype>
#include <cstring>

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fs/control/unix_address.h"

namespace corral {

namespace {
constexpr const char* kSystemdSocket = "/run/systemd/private";
constexpr const char* kSystemdPath = "/org/freedesktop/systemd1";
/// For all calls of a connection. systemd's own clients wait as long for one (BUS_DEFAULT_TIMEOUT in sd-bus).
constexpr std::chrono::seconds kSystemdTimeout{25};
/// The specification's limit.
constexpr std::size_t kMostBusMessageBytes = std::size_t{1} << 27;

bool is_letter_or_digit(char c) {
  return std::isalnum(static_cast<unsigned char>(c)) != 0;
}

/// As in sd_bus_path_encode(3).
std::string object_of_unit(const std::string& unit) {
  std::string path = fmt::format("{}/unit/", kSystemdPath);
  for (const char c : unit)
    path += is_letter_or_digit(c) ? std::string(1, c) : fmt::format("_{:02x}", static_cast<unsigned char>(c));
  return path;
}

/// The call StartTransientUnit(name, mode, properties, aux) of org.freedesktop.systemd1(5).
BusCall call_to_start(const SystemdConnection::Scope& scope) {
  BusCall call{kSystemdPath, "org.freedesktop.systemd1.Manager", "StartTransientUnit", "ssa(sv)a(sa(sv))"};
  BusWriter& body = call.body;
  const auto property = [&body](std::string_view name, std::string_view type) -> BusWriter& {
    body.align(BusWriter::kStruct);
    body.string(name);
    body.signature(type);
    return body;
  };
  body.string(scope.name);
  // The ordering is meant for the stop. The start must not wait for a unit that may be waiting for the caller.
  body.string("ignore-dependencies");
  body.array(BusWriter::kStruct, [&] {
    property("Description", "s").string(scope.description);
    // 0 is the sender (bus_scope_set_transient_property() in src/core/dbus-scope.c).
    property("PIDs", "au").array(sizeof(std::uint32_t), [&body] { body.uint32(0); });
    property("After", "as").strings(scope.after);
    property("Before", "as").strings(scope.before);
    property("TimeoutStopUSec", "t").uint64(scope.stop_timeout.count());
    property("CollectMode", "s").string("inactive-or-failed");
    // This is Delegate= without controllers. Services get cgroups below the scope, and an OOM kill in one of them does
    // not stop a delegated scope (scope_add_extras() in src/core/scope.c).
    property("DelegateControllers", "as").strings({});
  });
  body.array(BusWriter::kStruct, [] {});
  return call;
}
}  // namespace

SystemdConnection::SystemdConnection(FileDescriptor socket)
    : socket_(std::move(socket)), deadline_(std::chrono::steady_clock::now() + kSystemdTimeout) {}

Result<std::optional<SystemdConnection>> SystemdConnection::open() {
  // The directory is the test of sd_booted(3).
  if (geteuid() != 0 || access("/run/systemd/system", F_OK) != 0) return std::nullopt;
  TRY(const UnixAddress address, UnixAddress::of(kSystemdSocket));
  FileDescriptor socket(::socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
  const timeval limit{.tv_sec = kSystemdTimeout.count(), .tv_usec = 0};
  ucred peer{};
  socklen_t length = sizeof(peer);
  if (!socket || setsockopt(socket.get(), SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof(limit)) != 0 ||
      connect(socket.get(), address.get(), address.length()) != 0 ||
      getsockopt(socket.get(), SOL_SOCKET, SO_PEERCRED, &peer, &length) != 0)
    return fail(errno, "{}: {}", kSystemdSocket, std::strerror(errno));
  if (peer.pid != 1) return std::nullopt;
  SystemdConnection connection(std::move(socket));
  TRY_VOID(connection.authenticate());
  return connection;
}

/// "Authentication Protocol" in the D-Bus Specification. The user ID 0 is sent as its digit's hexadecimal code.
Result<> SystemdConnection::authenticate() {
  TRY_VOID(send_bytes(std::string(1, '\0') + "AUTH EXTERNAL 30\r\nBEGIN\r\n"));
  std::string reply;
  while (!reply.ends_with("\r\n")) {
    TRY(const std::string next, receive_bytes(1));
    reply += next;
  }
  if (!reply.starts_with("OK ")) return fail(EACCES, "{}: systemd has refused the connection", kSystemdSocket);
  return {};
}

Result<> SystemdConnection::send_bytes(const std::string& bytes) {
  for (std::size_t done = 0; done < bytes.size();) {
    const ssize_t sent = send(socket_.get(), &bytes[done], bytes.size() - done, MSG_NOSIGNAL);
    if (sent < 0 && errno != EINTR) return fail(errno, "{}: {}", kSystemdSocket, std::strerror(errno));
    done += std::max<ssize_t>(sent, 0);
  }
  return {};
}

Result<std::string> SystemdConnection::receive_bytes(std::size_t length) {
  std::string bytes(length, '\0');
  for (std::size_t done = 0; done < length;) {
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline_ - std::chrono::steady_clock::now());
    if (left.count() <= 0) return fail(ETIMEDOUT, "systemd has not replied within {} s", kSystemdTimeout.count());
    pollfd readable{socket_.get(), POLLIN, 0};
    if (poll(&readable, 1, static_cast<int>(left.count())) != 1) continue;
    const ssize_t got = recv(socket_.get(), &bytes[done], length - done, 0);
    if (got <= 0) return fail(ECONNRESET, "systemd has closed the connection");
    done += got;
  }
  return bytes;
}

Result<BusMessage> SystemdConnection::receive() {
  TRY(const std::string fixed, receive_bytes(BusMessage::kFixedBytes));
  if (const std::size_t length = BusMessage::length(fixed); length <= kMostBusMessageBytes) {
    TRY(const std::string rest, receive_bytes(length - fixed.size()));
    if (std::optional<BusMessage> message = BusMessage::decode(fixed + rest)) return *std::move(message);
  }
  return fail(EPROTO, "systemd has sent a malformed message");
}

Result<std::string> SystemdConnection::call(const BusCall& request) {
  TRY_VOID(send_bytes(request.encode(++serial_)));
  for (;;) {
    TRY(const BusMessage message, receive());
    if (message.reply_serial != serial_) continue;
    if (message.type == BusMessage::Type::reply) return message.body;
    return fail(EIO, "systemd has refused {}: {}", request.member, BusReader(message.body).string());
  }
}

Result<std::vector<std::string>> SystemdConnection::property(const std::string& unit, const std::string& interface,
                                                             const std::string& name) {
  BusCall request{object_of_unit(unit), "org.freedesktop.DBus.Properties", "Get", "ss"};
  request.body.string("org.freedesktop.systemd1." + interface);
  request.body.string(name);
  TRY(const std::string reply, call(request));
  BusReader variant(reply);
  const std::string type = variant.signature();
  std::vector<std::string> values = type == "s" ? std::vector{variant.string()} : variant.strings();
  if ((type != "s" && type != "as") || !variant.is_valid())
    return fail(EPROTO, "systemd has sent a malformed property {} of {}", name, unit);
  return values;
}

/// systemd sends its signals to every private connection (bus_foreach_bus() in src/core/dbus.c). It replies before it
/// runs the job.
Result<> SystemdConnection::enter(const Scope& scope) {
  TRY(const std::string reply, call(call_to_start(scope)));
  const std::string job = BusReader(reply).string();
  for (;;) {
    TRY(const BusMessage message, receive());
    if (message.type != BusMessage::Type::signal || message.member != "JobRemoved") continue;
    // The arguments are the job's number and path, the unit and the result.
    BusReader arguments(message.body);
    arguments.uint32();
    if (arguments.string() != job) continue;
    arguments.string();
    const std::string result = arguments.string();
    if (result == "done") return {};
    return fail(EIO, "systemd has not started {}: the job's result is \"{}\"", scope.name, result);
  }
}

std::string unit_name_of_path(const std::string& path) {
  std::string name;
  for (const char c : path.substr(1)) {
    if (c == '/')
      name += '-';
    else if (is_letter_or_digit(c) || c == ':' || c == '_' || (c == '.' && !name.empty()))
      name += c;
    else
      name += fmt::format("\\x{:02x}", static_cast<unsigned char>(c));
  }
  return name.empty() ? "-" : name;
}

}  // namespace corral
