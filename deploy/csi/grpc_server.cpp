#include "deploy/csi/grpc_server.h"

#include <algorithm>
#include <array>
#include <atomic>
#include <cstring>
#include <memory>
#include <mutex>
#include <thread>
#include <vector>

#include <arpa/inet.h>
#include <nghttp2/nghttp2.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>

#include "base/file_descriptor.h"
#include "base/quoted.h"
#include "deploy/csi/unix_server.h"

namespace corral::csi {

namespace {

/// A message starts with a byte that says whether it is compressed, and four bytes of length.
constexpr std::size_t kPrefixBytes = 5;
/// The CSI specification limits strings to 128 bytes and maps to 4 KiB.
constexpr std::size_t kMostRequestBytes = 256 << 10;
/// Clients reject trailers above 8 KiB, and escaping may triple the text.
constexpr std::size_t kMostMessageBytes = 2000;
constexpr std::uint32_t kMostStreams = 256;
constexpr int kMostCalls = 1024;

struct Endpoint {
  Methods methods;
  Logger log;
  const std::atomic<unsigned>* epoch;
  std::atomic<int> calls = 0;
};

std::string percent_encoded(std::string_view text) {
  std::string encoded;
  for (const char c : text.substr(0, kMostMessageBytes)) {
    const auto byte = static_cast<unsigned char>(c);
    encoded += byte < ' ' || byte > '~' || c == '%' ? fmt::format("%{:02X}", byte) : std::string(1, c);
  }
  return encoded;
}

std::string framed(const std::string& message) {
  const std::uint32_t length = htonl(static_cast<std::uint32_t>(message.size()));
  std::string frame(kPrefixBytes, '\0');
  std::memcpy(&frame[1], &length, sizeof(length));
  return frame + message;
}

Result<std::string> unframed(const std::string& body) {
  if (body.size() > kMostRequestBytes)
    return refuse(Status::resource_exhausted, "the request is larger than {} bytes", kMostRequestBytes);
  std::uint32_t length = 0;
  if (body.size() >= kPrefixBytes) std::memcpy(&length, &body[1], sizeof(length));
  if (body.size() != kPrefixBytes + ntohl(length))
    return refuse(Status::internal, "the request is not exactly one gRPC message");
  if (body[0] != 0) return refuse(Status::unimplemented, "compressed requests are not supported");
  return body.substr(kPrefixBytes);
}

/// nghttp2 copies both strings when the header is submitted, and never writes to them.
nghttp2_nv http_header(std::string_view name, std::string_view value) {
  const auto bytes = [](std::string_view text) {
    return reinterpret_cast<std::uint8_t*>(const_cast<char*>(text.data()));
  };
  return {bytes(name), bytes(value), name.size(), value.size(), NGHTTP2_NV_FLAG_NONE};
}

/// Only the connection's thread uses the session and the streams. Calls hand their replies over in `finished_`.
class GrpcConnection : public std::enable_shared_from_this<GrpcConnection> {
 public:
  explicit GrpcConnection(std::shared_ptr<Endpoint> endpoint) : endpoint_(std::move(endpoint)) {}
  ~GrpcConnection() { nghttp2_session_del(session_); }
  GrpcConnection(const GrpcConnection&) = delete;
  GrpcConnection& operator=(const GrpcConnection&) = delete;

  void serve(const FileDescriptor& socket) {
    if (!wake_ || !start_session()) return;
    const std::atomic<unsigned>* epoch = endpoint_->epoch;
    const unsigned opened_in = epoch != nullptr ? epoch->load() : 0;
    while (flush(socket) && nghttp2_session_want_read(session_) != 0) {
      std::array<pollfd, 2> events{{{socket.get(), POLLIN, 0}, {wake_.get(), POLLIN, 0}}};
      if (poll(events.data(), events.size(), epoch != nullptr ? 1000 : -1) < 0 && errno != EINTR) return;
      if (epoch != nullptr && *epoch != opened_in) return;
      if (events[0].revents != 0 && !receive(socket)) return;
      if (events[1].revents != 0) submit_finished();
    }
  }

 private:
  struct Stream {
    std::string path;
    std::string request;
    std::string reply;
    std::size_t sent_bytes = 0;
  };
  using Finished = std::pair<std::int32_t, Result<std::string>>;

  static GrpcConnection& of(void* self) { return *static_cast<GrpcConnection*>(self); }

  bool start_session() {
    nghttp2_session_callbacks* callbacks = nullptr;
    nghttp2_option* option = nullptr;
    if (nghttp2_session_callbacks_new(&callbacks) == 0 && nghttp2_option_new(&option) == 0) {
      nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
      nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
      nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
      nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_close);
      // Some clients send the socket's path as :authority, which HTTP's rules forbid.
      nghttp2_option_set_no_http_messaging(option, 1);
      if (nghttp2_session_server_new2(&session_, callbacks, this, option) != 0) session_ = nullptr;
    }
    nghttp2_option_del(option);
    nghttp2_session_callbacks_del(callbacks);
    const nghttp2_settings_entry streams{NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS, kMostStreams};
    return session_ != nullptr && nghttp2_submit_settings(session_, NGHTTP2_FLAG_NONE, &streams, 1) == 0;
  }

  bool receive(const FileDescriptor& socket) {
    std::array<std::uint8_t, 16384> buffer{};
    const ssize_t got = read(socket.get(), buffer.data(), buffer.size());
    return got > 0 && nghttp2_session_mem_recv(session_, buffer.data(), got) >= 0;
  }

  bool flush(const FileDescriptor& socket) {
    for (;;) {
      const std::uint8_t* bytes = nullptr;
      const ssize_t length = nghttp2_session_mem_send(session_, &bytes);
      if (length <= 0) return length == 0;
      for (ssize_t done = 0; done < length;) {
        const ssize_t sent = send(socket.get(), bytes + done, length - done, MSG_NOSIGNAL);
        if (sent < 0) return false;
        done += sent;
      }
    }
  }

  static int on_header(nghttp2_session*, const nghttp2_frame* frame, const std::uint8_t* name, std::size_t name_bytes,
                       const std::uint8_t* value, std::size_t value_bytes, std::uint8_t, void* self) {
    if (std::string_view(reinterpret_cast<const char*>(name), name_bytes) == ":path")
      of(self).streams_[frame->hd.stream_id].path.assign(reinterpret_cast<const char*>(value), value_bytes);
    return 0;
  }

  static int on_data(nghttp2_session*, std::uint8_t, std::int32_t id, const std::uint8_t* data, std::size_t length,
                     void* self) {
    std::string& request = of(self).streams_[id].request;
    if (request.size() <= kMostRequestBytes) request.append(reinterpret_cast<const char*>(data), length);
    return 0;
  }

  static int on_frame(nghttp2_session*, const nghttp2_frame* frame, void* self) {
    const bool of_request = frame->hd.type == NGHTTP2_DATA || frame->hd.type == NGHTTP2_HEADERS;
    if (of_request && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0) of(self).start_call(frame->hd.stream_id);
    return 0;
  }

  static int on_close(nghttp2_session*, std::int32_t id, std::uint32_t, void* self) {
    of(self).streams_.erase(id);
    return 0;
  }

  static ssize_t read_reply(nghttp2_session* session, std::int32_t id, std::uint8_t* buffer, std::size_t most,
                            std::uint32_t* flags, nghttp2_data_source*, void* self) {
    Stream& stream = of(self).streams_[id];
    const std::size_t length = stream.reply.copy(reinterpret_cast<char*>(buffer), most, stream.sent_bytes);
    stream.sent_bytes += length;
    if (stream.sent_bytes == stream.reply.size()) {
      *flags |= NGHTTP2_DATA_FLAG_EOF | NGHTTP2_DATA_FLAG_NO_END_STREAM;
      const nghttp2_nv ok = http_header("grpc-status", "0");
      if (nghttp2_submit_trailer(session, id, &ok, 1) != 0) return NGHTTP2_ERR_CALLBACK_FAILURE;
    }
    return static_cast<ssize_t>(length);
  }

  Result<std::string> call(const std::string& path, const std::string& body) const {
    const auto method = endpoint_->methods.find(path);
    if (method == endpoint_->methods.end())
      return refuse(Status::unimplemented, "this socket does not implement {}", path);
    TRY(const std::string request, unframed(body));
    return method->second(request);
  }

  void start_call(std::int32_t id) {
    if (++endpoint_->calls > kMostCalls)
      return finish(id, refuse(Status::unavailable, "{} calls are still running; does a mount hang?", kMostCalls));
    Stream& stream = streams_[id];
    try {
      std::thread([self = shared_from_this(), id, path = stream.path, body = std::move(stream.request)] {
        Result<std::string> reply = self->call(path, body);
        if (!reply) self->endpoint_->log.warning("{}: {}", path, reply.error().describe());
        self->finish(id, std::move(reply));
      }).detach();
    } catch (const std::system_error& error) {
      finish(id, refuse(Status::unavailable, "cannot start a thread: {}", error.what()));
    }
  }

  void finish(std::int32_t id, Result<std::string> reply) {
    --endpoint_->calls;
    const std::lock_guard lock(mutex_);
    finished_.emplace_back(id, std::move(reply));
    eventfd_write(wake_.get(), 1);
  }

  void submit_finished() {
    std::vector<Finished> finished;
    {
      const std::lock_guard lock(mutex_);
      eventfd_t count = 0;
      eventfd_read(wake_.get(), &count);
      finished.swap(finished_);
    }
    for (const auto& [id, reply] : finished)
      if (streams_.contains(id)) submit(id, reply);
  }

  void submit(std::int32_t id, const Result<std::string>& reply) {
    std::vector<nghttp2_nv> headers{http_header(":status", "200"), http_header("content-type", "application/grpc")};
    if (reply) {
      streams_[id].reply = framed(*reply);
      const nghttp2_data_provider body{.source = {}, .read_callback = read_reply};
      nghttp2_submit_response(session_, id, headers.data(), headers.size(), &body);
      return;
    }
    const std::string status = std::to_string(static_cast<int>(status_of(reply.error())));
    const std::string message = percent_encoded(escaped(reply.error().describe()));
    headers.push_back(http_header("grpc-status", status));
    headers.push_back(http_header("grpc-message", message));
    nghttp2_submit_response(session_, id, headers.data(), headers.size(), nullptr);
  }

  std::shared_ptr<Endpoint> endpoint_;
  nghttp2_session* session_ = nullptr;
  std::map<std::int32_t, Stream> streams_;
  FileDescriptor wake_{eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)};
  std::mutex mutex_;
  std::vector<Finished> finished_;
};

}  // namespace

Result<> serve_grpc(const std::string& path, Methods methods, const Logger& log, const std::atomic<unsigned>* epoch) {
  const auto endpoint = std::make_shared<Endpoint>(std::move(methods), log, epoch);
  return serve_connections(path, log, [endpoint](const FileDescriptor& socket) {
    std::make_shared<GrpcConnection>(endpoint)->serve(socket);
  });
}

}  // namespace corral::csi
