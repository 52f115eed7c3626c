/// A gRPC server for unary calls on a Unix socket. nghttp2 speaks HTTP/2, and this module adds what gRPC's
/// doc/PROTOCOL-HTTP2.md puts on top of it.
///
/// Each connection has a thread, and so has each call, because a call may block on a mount for any time. A call runs
/// to its end even if the client cancels it or disconnects. A long clone thus outlasts the provisioner's timeout.
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <string>
#include <utility>

#include "base/log.h"
#include "deploy/csi/status.h"

namespace corral::csi {

/// Turns a serialized request into a serialized reply. It is called from many threads at once.
using Method = std::function<Result<std::string>(const std::string&)>;
/// The key is the path, "/package.Service/Method".
using Methods = std::map<std::string, Method>;

/// Makes a Method of a function from `const Request&` to `Result<Reply>`, where both are protobuf messages.
template <class Request, class Function>
Method unary(Function function) {
  return [function = std::move(function)](const std::string& bytes) -> Result<std::string> {
    Request request;
    if (!request.ParseFromString(bytes))
      return refuse(Status::invalid_argument, "the request is not a valid {}", request.GetTypeName());
    TRY(const auto reply, function(request));
    return reply.SerializeAsString();
  };
}

/// Replaces the socket at `path`, and serves the methods there until the process exits. Failed calls are logged.
/// If `epoch` changes, the open connections are closed within a second.
Result<> serve_grpc(const std::string& path, Methods methods, const Logger& log,
                    const std::atomic<unsigned>* epoch = nullptr);

}  // namespace corral::csi
