#include "deploy/csi/monitor/kube_api.h"

#include <cctype>
#include <cstdlib>
#include <utility>

#include <fcntl.h>

// Boost uses what C++23 and OpenSSL 3 deprecate, and the compiler says so where its templates are used.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
// GCC misses that endpoint::resize() throws before the resolver copies an address that is too long.
#pragma GCC diagnostic ignored "-Warray-bounds"
#pragma GCC diagnostic ignored "-Wstringop-overflow"
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/ssl.hpp>
#include <boost/beast/core/flat_buffer.hpp>
#include <boost/beast/core/tcp_stream.hpp>
#include <boost/beast/http.hpp>
#pragma GCC diagnostic pop

#include "deploy/csi/files.h"
#include "deploy/csi/status.h"

namespace corral::csi {

namespace {

namespace asio = boost::asio;
namespace beast = boost::beast;
namespace http = beast::http;
using Json = nlohmann::json;

constexpr const char* kAccountDirectory = "/var/run/secrets/kubernetes.io/serviceaccount";
constexpr std::uint64_t kMostReplyBytes = std::uint64_t{1} << 30;
constexpr int kObjectsPerPage = 100;
/// A watch is short, because only its end shows that a quiet server is alive.
constexpr std::chrono::seconds kWatchLasts(10);
constexpr int kWatchesPerList = 60;

Result<std::string> read_account_file(const char* name) {
  const std::string path = fmt::format("{}/{}", kAccountDirectory, name);
  const FileDescriptor file(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  if (!file) return fail_errno("the pod needs the token of its service account: {}", path);
  return read_all(file);
}

std::string with_query(const std::string& path, std::string_view name, std::string_view value) {
  std::string joined = fmt::format("{}{}{}=", path, path.contains('?') ? '&' : '?', name);
  for (const unsigned char byte : value)
    joined += std::isalnum(byte) != 0 ? std::string(1, static_cast<char>(byte)) : fmt::format("%{:02X}", byte);
  return joined;
}

/// One exchange over TLS. Only Beast's asynchronous operations have a time limit.
class TlsExchange {
 public:
  using Parser = http::response_parser<http::string_body>;

  explicit TlsExchange(asio::ssl::context& tls) : stream_(io_, tls) {}

  Result<> start(const std::string& host, const std::string& port, const http::request<http::string_body>& request,
                 std::chrono::seconds limit) {
    const auto addresses = asio::ip::tcp::resolver(io_).resolve(host, port, error_);
    if (error_) return fail(EIO, "{}", error_.message());
    // From OpenSSL 3.0 this also takes an IP address (SSL_set1_host() in ssl/ssl_lib.c).
    if (SSL_set1_host(stream_.native_handle(), host.c_str()) != 1) return fail(EINVAL, "{} is no host name", host);
    stream_.next_layer().expires_after(limit);
    TRY_VOID(await([&](auto done) { stream_.next_layer().async_connect(addresses, done); }));
    stream_.next_layer().socket().set_option(asio::ip::tcp::no_delay(true));
    TRY_VOID(await([&](auto done) { stream_.async_handshake(asio::ssl::stream_base::client, done); }));
    return await([&](auto done) { http::async_write(stream_, request, done); });
  }
  Result<> read_some(Parser& parser) {
    return await([&](auto done) { http::async_read_some(stream_, buffer_, parser, done); });
  }

 private:
  Result<> await(const auto& begin) {
    begin([this](boost::system::error_code error, const auto&...) { error_ = error; });
    io_.restart();
    io_.run();
    if (error_) return fail(error_ == beast::error::timeout ? ETIMEDOUT : EIO, "{}", error_.message());
    return {};
  }

  asio::io_context io_;
  asio::ssl::stream<beast::tcp_stream> stream_;
  beast::flat_buffer buffer_;
  boost::system::error_code error_;
};

}  // namespace

struct KubeApi::Request {
  http::verb method = http::verb::get;
  std::string path;
  const char* type = "application/json";
  std::string body{};
  std::chrono::seconds limit = kUsualLimit;
  /// Optional. It gets each line of a successful reply as it arrives.
  std::function<Result<>(std::string_view)> on_line{};
};

const Json& value_at(const Json& object, const char* pointer) {
  static const Json null;
  const Json::json_pointer place(pointer);
  return object.contains(place) ? object.at(place) : null;
}

std::string text_at(const Json& object, const char* pointer) {
  const Json& value = value_at(object, pointer);
  return value.is_string() ? value.get<std::string>() : "";
}

bool is_ready(const Json& object) {
  return std::ranges::any_of(value_at(object, "/status/conditions"), [](const Json& condition) {
    return text_at(condition, "/type") == "Ready" && text_at(condition, "/status") == "True";
  });
}

Result<KubeApi> KubeApi::in_cluster() {
  const char* host = std::getenv("KUBERNETES_SERVICE_HOST");
  const char* port = std::getenv("KUBERNETES_SERVICE_PORT");
  if (host == nullptr || port == nullptr)
    return fail(EINVAL, "the monitor must run in a pod: KUBERNETES_SERVICE_HOST and its port are not set");
  KubeApi api;
  api.host_ = host;
  api.port_ = port;
  TRY(api.namespace_, read_account_file("namespace"));
  return api;
}

/// kubelet replaces the token and the certificate, so each request reads them.
Result<std::string> KubeApi::send(const Request& request) const {
  const auto failure = [&](int code, const std::string& why) {
    return fail(code, "Kubernetes API: {} {}: {}", std::string(to_string(request.method)),
                request.path.substr(0, request.path.find('?')), why);
  };
  TRY(const std::string token, read_account_file("token"));
  http::request<http::string_body> message(request.method, request.path, 11, request.body);
  message.set(http::field::host, host_.contains(':') ? fmt::format("[{}]", host_) : host_);
  message.set(http::field::authorization, "Bearer " + token);
  message.set(http::field::user_agent, "corral-csi");
  message.set(http::field::content_type, request.type);
  message.prepare_payload();
  TlsExchange::Parser parser;
  parser.body_limit(kMostReplyBytes);
  std::string& body = parser.get().body();
  const auto has_succeeded = [&] {
    return http::to_status_class(parser.get().result_int()) == http::status_class::successful;
  };
  try {
    asio::ssl::context tls(asio::ssl::context::tls_client);
    tls.load_verify_file(fmt::format("{}/ca.crt", kAccountDirectory));
    tls.set_verify_mode(asio::ssl::verify_peer);
    TlsExchange exchange(tls);
    Result<> done = exchange.start(host_, port_, message, request.limit);
    while (done && !parser.is_done()) {
      done = exchange.read_some(parser);
      while (done && request.on_line && has_succeeded() && body.contains('\n')) {
        done = request.on_line(std::string_view(body).substr(0, body.find('\n')));
        body.erase(0, body.find('\n') + 1);
      }
    }
    if (!done) return failure(done.error().code(), done.error().describe());
  } catch (const boost::system::system_error& error) {
    return failure(EIO, error.what());
  }
  if (has_succeeded()) return std::move(body);
  const http::status status = parser.get().result();
  return failure(
      status == http::status::not_found  ? ENOENT
      : status == http::status::conflict ? ESTALE
                                         : EIO,
      fmt::format("{} {}", parser.get().result_int(), text_at(Json::parse(body, nullptr, false), "/message")));
}

Result<Json> KubeApi::get(const std::string& path, std::chrono::seconds limit) const {
  TRY(const std::string body, send({.path = path, .limit = limit}));
  Json object = Json::parse(body, nullptr, false);
  if (!object.is_object()) return fail(EPROTO, "Kubernetes API: the reply for {} is no JSON object", path);
  return object;
}

Result<> KubeApi::patch(const std::string& path, const Json& changes) const {
  TRY_VOID(send({http::verb::patch, path, "application/merge-patch+json", changes.dump()}));
  return {};
}

Result<> KubeApi::apply(const std::string& collection, const Json& object) const {
  const std::string path =
      fmt::format("{}/{}?fieldManager=corral-csi&force=true", collection, text_at(object, "/metadata/name"));
  TRY_VOID(send({http::verb::patch, path, "application/apply-patch+yaml", object.dump()}));
  return {};
}

Result<> KubeApi::remove(const std::string& path, const Json& options) const {
  const Result<std::string> done = send({.method = http::verb::delete_, .path = path, .body = options.dump()});
  if (!done && !is_gone(done.error())) return std::unexpected(done.error());
  return {};
}

Result<std::string> KubeApi::list(const std::string& collection, const Visit& visit) const {
  const std::string paged = with_query(collection, "limit", std::to_string(kObjectsPerPage));
  for (std::string next;;) {
    TRY(const Json page, get(with_query(paged, "continue", next)));
    for (const Json& object : value_at(page, "/items"))
      visit(object, true);
    next = text_at(page, "/metadata/continue");
    if (next.empty()) return text_at(page, "/metadata/resourceVersion");
  }
}

Result<> KubeApi::watch(const std::string& collection, std::string version, const Visit& visit) const {
  bool has_expired = false;
  const auto take = [&](std::string_view line) -> Result<> {
    const Json event = Json::parse(line, nullptr, false);
    const std::string type = text_at(event, "/type");
    const Json& object = value_at(event, "/object");
    if (type == "ERROR" || !object.is_object()) {
      has_expired = value_at(object, "/code") == std::to_underlying(http::status::gone);
      return fail(EIO, "the watch has failed: {}", text_at(object, "/message"));
    }
    version = text_at(object, "/metadata/resourceVersion");
    if (type != "BOOKMARK") visit(object, type != "DELETED");
    return {};
  };
  const std::string watching = with_query(collection, "watch", "1") +
                               fmt::format("&allowWatchBookmarks=true&timeoutSeconds={}", kWatchLasts.count());
  for (int round = 0; round < kWatchesPerList; ++round) {
    const Result<std::string> done =
        send({.path = with_query(watching, "resourceVersion", version), .limit = 2 * kWatchLasts, .on_line = take});
    if (!done) return has_expired ? Result<>() : std::unexpected(done.error());
  }
  return {};
}

}  // namespace corral::csi
