/// Reads fields of JSON from other nodes and from tools. A field that is missing or has another type reads as empty.
#pragma once

#include <cstdint>
#include <string>

#include <nlohmann/json.hpp>

namespace corral::json_fields {

/// Null if there is no such field.
inline const nlohmann::json& field(const nlohmann::json& object, const std::string& name) {
  static const nlohmann::json kNone;
  const auto found = object.find(name);
  return found == object.end() ? kNone : *found;
}

inline std::string text(const nlohmann::json& object, const std::string& name) {
  const nlohmann::json& value = field(object, name);
  return value.is_string() ? value.get<std::string>() : std::string();
}

inline std::uint64_t number(const nlohmann::json& object, const std::string& name) {
  const nlohmann::json& value = field(object, name);
  return value.is_number_unsigned() ? value.get<std::uint64_t>() : 0;
}

/// Any number, or 0.
inline double real(const nlohmann::json& object, const std::string& name) {
  const nlohmann::json& value = field(object, name);
  return value.is_number() ? value.get<double>() : 0;
}

inline const nlohmann::json& list(const nlohmann::json& object, const std::string& name) {
  static const nlohmann::json kEmpty = nlohmann::json::array();
  const nlohmann::json& value = field(object, name);
  return value.is_array() ? value : kEmpty;
}

inline bool flag(const nlohmann::json& object, const std::string& name) {
  return field(object, name) == true;
}

/// On one line. Bytes that are not UTF-8 are replaced.
inline std::string dump(const nlohmann::json& value) {
  return value.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
}

}  // namespace corral::json_fields
