/// A client of the Kubernetes API, with the pod's service account. Any thread may use it.
///
/// Each request has a connection of its own and a time limit, so the loss of an API server costs one request.
#pragma once

#include <chrono>
#include <functional>
#include <string>

#include <nlohmann/json.hpp>

#include "base/result.h"

namespace corral::csi {

class KubeApi {
 public:
  using Json = nlohmann::json;
  static constexpr std::chrono::seconds kUsualLimit{10};

  static Result<KubeApi> in_cluster();
  const std::string& own_namespace() const { return namespace_; }

  /// A missing object gives ENOENT.
  Result<Json> get(const std::string& path, std::chrono::seconds limit = kUsualLimit) const;
  /// A JSON merge patch (RFC 7386), in which null removes a key.
  Result<> patch(const std::string& path, const Json& changes) const;
  /// Creates or updates the object in this collection, by a server-side apply.
  Result<> apply(const std::string& collection, const Json& object) const;
  /// `options` are DeleteOptions. It is no error if the object is missing, or fails their preconditions.
  Result<> remove(const std::string& path, const Json& options = Json::object()) const;

  /// `exists` is false for an object that was deleted.
  using Visit = std::function<void(const Json& object, bool exists)>;
  /// `collection` may have a query. Returns the resource version from which to watch.
  Result<std::string> list(const std::string& collection, const Visit& visit) const;
  /// Visits the later changes. It returns after a few minutes, and the caller lists again.
  Result<> watch(const std::string& collection, std::string version, const Visit& visit) const;

 private:
  struct Request;
  KubeApi() = default;
  Result<std::string> send(const Request& request) const;

  std::string host_;
  std::string port_;
  std::string namespace_;
};

/// The string at this JSON pointer, such as "/metadata/name", or an empty one.
std::string text_at(const nlohmann::json& object, const char* pointer);
/// The value there, or null, which iterates as an empty list.
const nlohmann::json& value_at(const nlohmann::json& object, const char* pointer);
/// Whether a node or a pod has the condition Ready.
bool is_ready(const nlohmann::json& object);

}  // namespace corral::csi
