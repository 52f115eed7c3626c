/// An HTTP endpoint for monitoring: what Prometheus and the like scrape.
///
/// There is nothing to protect or to change behind it, and no TLS: it belongs on an address that only the monitoring
/// reaches. Requests are parsed by Boost.Beast; whatever is not a small GET or HEAD request gets an error and is cut
/// off.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/async/event_loop.h"
#include "base/log.h"
#include "base/result.h"
#include "fs/control/stream_server.h"

namespace corral {

/// Where to listen: "9101" and ":9101" (all addresses), "192.0.2.1:9101", "[2001:db8::1]:9101".
struct MetricsAddress {
  std::string host;  ///< a numeric address; empty: all
  std::string port;

  /// EINVAL with what is allowed, for a text that is none.
  static Result<MetricsAddress> parse(const std::string& text);
  bool operator==(const MetricsAddress&) const = default;
};

struct HttpPage {
  unsigned status = 200;
  std::string type = "text/plain";
  std::string body{};

  /// `text` is in OpenMetrics' text format.
  static HttpPage of_metrics(std::string text);
};

class MetricsEndpoint {
 public:
  using Text = std::function<std::string()>;
  using Pages = std::function<HttpPage(const std::string& path)>;

  /// `text` gives what is answered, in OpenMetrics' text format. The loop outlives the endpoint. EADDRINUSE and what
  /// else the system says, with the address.
  static Result<std::unique_ptr<MetricsEndpoint>> listen(EventLoop& loop, const MetricsAddress& address, Text text,
                                                         Logger log);
  /// The same for other paths than /metrics.
  static Result<std::unique_ptr<MetricsEndpoint>> listen(EventLoop& loop, const MetricsAddress& address, Pages pages,
                                                         Logger log);

 private:
  explicit MetricsEndpoint(Pages pages) : pages_(std::move(pages)) {}
  void answer(StreamServer::Conversation& talk) const;

  Pages pages_;
  std::unique_ptr<StreamServer> server_;
};

}  // namespace corral
