#include "fs/control/metrics_endpoint.h"

#include <cstring>
#include <sstream>

#include <netdb.h>
#include <sys/socket.h>

// Boost uses what C++23 deprecates, and the compiler says so where its templates are used.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
#include <boost/beast/http/empty_body.hpp>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>
#include <boost/beast/http/write.hpp>
#pragma GCC diagnostic pop

#include "base/parse_number.h"

namespace corral {

namespace {
namespace http = boost::beast::http;

constexpr std::size_t kMostRequestBytes = 8192;
constexpr int kMetricsBacklog = 16;
constexpr const char* kContentType = "application/openmetrics-text; version=1.0.0; charset=utf-8";

using Addresses = std::unique_ptr<addrinfo, decltype(&freeaddrinfo)>;

Result<Addresses> resolve(const MetricsAddress& address) {
  addrinfo hints{};
  hints.ai_flags = AI_PASSIVE | AI_NUMERICHOST | AI_NUMERICSERV;
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* found = nullptr;
  const int code =
      getaddrinfo(address.host.empty() ? nullptr : address.host.c_str(), address.port.c_str(), &hints, &found);
  if (code != 0) return fail(EINVAL, "{} is not an IPv4 or IPv6 address", address.host);
  return Addresses(found, freeaddrinfo);
}

http::response<http::string_body> response_to(const http::request<http::empty_body>& request,
                                              const MetricsEndpoint::Pages& pages) {
  http::response<http::string_body> response(http::status::ok, 11);
  if (request.method() != http::verb::get && request.method() != http::verb::head) {
    response.result(http::status::method_not_allowed);
  } else {
    HttpPage page = pages(std::string(request.target()));
    response.result(page.status);
    response.set(http::field::content_type, page.type);
    response.body() = std::move(page.body);
  }
  response.prepare_payload();
  if (request.method() == http::verb::head) response.body().clear();
  return response;
}
}  // namespace

HttpPage HttpPage::of_metrics(std::string text) {
  return {.type = kContentType, .body = std::move(text)};
}

Result<MetricsAddress> MetricsAddress::parse(const std::string& text) {
  const std::size_t colon = text.rfind(':');
  MetricsAddress address{.host = colon == std::string::npos ? "" : text.substr(0, colon),
                         .port = colon == std::string::npos ? text : text.substr(colon + 1)};
  if (address.host.starts_with('[') && address.host.ends_with(']'))
    address.host = address.host.substr(1, address.host.size() - 2);
  const auto port = parse_number<std::uint16_t>(address.port);
  if (!port || *port == 0 || !resolve(address))
    return fail(EINVAL, "'{}' is not a listen address such as 9101, 192.0.2.1:9101 or [2001:db8::1]:9101", text);
  return address;
}

Result<std::unique_ptr<MetricsEndpoint>> MetricsEndpoint::listen(EventLoop& loop, const MetricsAddress& address,
                                                                 Text text, Logger log) {
  const auto only_metrics = [text = std::move(text)](const std::string& path) {
    if (path == "/metrics") return HttpPage::of_metrics(text());
    return HttpPage{.status = 404, .body = "There is only /metrics here.\n"};
  };
  return listen(loop, address, Pages(only_metrics), std::move(log));
}

Result<std::unique_ptr<MetricsEndpoint>> MetricsEndpoint::listen(EventLoop& loop, const MetricsAddress& address,
                                                                 Pages pages, Logger log) {
  TRY(Addresses found, resolve(address));
  FileDescriptor listener(::socket(found->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  const int reuse = 1;
  if (!listener || setsockopt(listener.get(), SOL_SOCKET, SO_REUSEADDR, &reuse, sizeof(reuse)) != 0 ||
      ::bind(listener.get(), found->ai_addr, found->ai_addrlen) != 0 || ::listen(listener.get(), kMetricsBacklog) != 0)
    return fail(errno, "cannot listen on {}:{} for metrics: {}", address.host, address.port, std::strerror(errno));
  std::unique_ptr<MetricsEndpoint> endpoint(new MetricsEndpoint(std::move(pages)));
  TRY(endpoint->server_,
      StreamServer::start(
          loop, std::move(listener), [self = endpoint.get()](StreamServer::Conversation& talk) { self->answer(talk); },
          std::move(log)));
  return endpoint;
}

/// One request a connection, which is what a scrape every few seconds needs.
void MetricsEndpoint::answer(StreamServer::Conversation& talk) const {
  http::request_parser<http::empty_body> parser;
  parser.eager(true);
  parser.header_limit(kMostRequestBytes);
  boost::system::error_code error;
  parser.put(boost::asio::buffer(talk.input), error);
  if (error == http::error::need_more && talk.input.size() <= kMostRequestBytes) return;
  http::response<http::string_body> response(http::status::bad_request, 11);
  if (!error && parser.is_done()) response = response_to(parser.get(), pages_);
  response.set(http::field::connection, "close");
  std::ostringstream bytes;
  bytes << response;
  talk.output = bytes.str();
  talk.closing = true;
}

}  // namespace corral
