/// Derives JSON from a struct, so that the writer and the reader of a message share its keys and types.
///
///     struct Space {
///       std::uint64_t free_bytes = 0;
///       std::optional<bool> low{};  // the key is absent while this is empty
///     };
///     JSON_KEYS(Space, free_bytes, low)
///
/// Such a struct converts to nlohmann::json, and decode() reads it back. The writer may be another release, so decode()
/// ignores unknown keys and leaves the default where a key is missing. Renaming a member changes the format.
#pragma once

#include <algorithm>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include <nlohmann/json.hpp>

#include "base/result.h"

#define CORRAL_JSON_VISIT_(member) visit(#member, object.member);
#define CORRAL_JSON_EMPTY_(member) {},
/// Follows the struct in its namespace, and names all its members. Debian 12's Boost 1.74 has neither Describe nor PFR.
#define JSON_KEYS(Type, ...)                                                                                      \
  template <class T>                                                                                              \
  void visit_keys(const Type*, T& object, auto visit) {                                                           \
    using Dependent = std::conditional_t<true, Type, T>;                                                          \
    static_assert(                                                                                                \
        !requires { Dependent{NLOHMANN_JSON_PASTE(CORRAL_JSON_EMPTY_, __VA_ARGS__){}}; }, "a member has no key"); \
    NLOHMANN_JSON_PASTE(CORRAL_JSON_VISIT_, __VA_ARGS__)                                                          \
  }

namespace corral {

template <class T>
concept JsonStruct = requires(T* object) { visit_keys(object, *object, 0); };

/// A member that is null, and not absent, while it is empty.
template <class T>
struct Nullable : std::optional<T> {
  using std::optional<T>::optional;
  Nullable(std::optional<T> value) : std::optional<T>(std::move(value)) {}
  bool operator==(const Nullable&) const = default;
};

/// A member whose keys belong to the enclosing object. In a std::optional, they are present or absent together.
template <class T>
struct Flat : T {
  Flat() = default;
  Flat(T value) : T(std::move(value)) {}
};

namespace json_detail {
using nlohmann::json;

template <class T, template <class...> class Template>
inline constexpr bool kIs = false;
template <template <class...> class Template, class... Arguments>
inline constexpr bool kIs<Template<Arguments...>, Template> = true;

template <class T>
void write_member(json& object, const char* key, const T& member) {
  if constexpr (kIs<T, std::optional>) {
    if (member) write_member(object, key, *member);
  } else if constexpr (kIs<T, Flat>) {
    object.update(json(member));
  } else if constexpr (kIs<T, Nullable>) {
    object[key] = member ? json(*member) : json();
  } else {
    object[key] = member;
  }
}

/// These return false for a value of the wrong type or range, and prepend the keys that lead to it to `where`.
template <class T>
bool read(const json& value, T& into, std::string& where);

template <class T>
bool read_member(const json& object, const std::string& key, T& member, std::string& where) {
  if constexpr (kIs<T, Flat>) return read(object, member, where);
  const auto found = object.find(key);
  if (found == object.end() || read(*found, member, where)) return true;
  where.insert(0, "/" + key);
  return false;
}

template <class T>
bool read_member(const json& object, const std::string&, std::optional<Flat<T>>& member, std::string& where) {
  bool is_present = false;
  T all;
  visit_keys(&all, all, [&](const char* key, auto&) { is_present |= object.contains(key); });
  return !is_present || read(object, member.emplace(), where);
}

template <class T>
bool read(const json& value, T& into, std::string& where) {
  if constexpr (JsonStruct<T>) {
    bool is_valid = value.is_object();
    visit_keys(&into, into,
               [&](const char* key, auto& member) { is_valid = is_valid && read_member(value, key, member, where); });
    return is_valid;
  } else if constexpr (kIs<T, std::optional> || kIs<T, Nullable>) {
    return (kIs<T, Nullable> && value.is_null()) || read(value, into.emplace(), where);
  } else if constexpr (kIs<T, std::vector> || kIs<T, std::set>) {
    for (const json& one : value) {
      typename T::value_type element{};
      if (!read(one, element, where)) return false;
      into.insert(into.end(), std::move(element));
    }
    return value.is_array();
  } else if constexpr (kIs<T, std::map>) {
    const auto read_entry = [&](const auto& entry) { return read(entry.second, into[entry.first], where); };
    return value.is_object() && std::ranges::all_of(value.get_ref<const json::object_t&>(), read_entry);
  } else if constexpr (kIs<T, std::pair>) {
    return value.is_array() && value.size() == 2 && read(value[0], into.first, where) &&
           read(value[1], into.second, where);
  } else {
    bool fits = std::is_same_v<T, json> || (std::is_same_v<T, std::string> && value.is_string()) ||
                (std::is_same_v<T, bool> && value.is_boolean()) || (std::is_same_v<T, double> && value.is_number());
    if constexpr (std::is_integral_v<T> && !std::is_same_v<T, bool>)
      fits = value.is_number_unsigned() ? std::in_range<T>(value.get<std::uint64_t>())
                                        : value.is_number_integer() && std::in_range<T>(value.get<std::int64_t>());
    if (fits) into = value.get<T>();
    return fits;
  }
}
}  // namespace json_detail

/// Fails with EPROTO, and names the key, if a value has the wrong type or range.
template <class T>
Result<T> decode(const nlohmann::json& value) {
  T object{};
  std::string where;
  if (json_detail::read(value, object, where)) return object;
  return fail(EPROTO, "{} has the wrong type or range", where.empty() ? "it" : where);
}

/// On one line. Bytes that are not UTF-8 are replaced.
inline std::string json_line(const nlohmann::json& value) {
  return value.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
}

}  // namespace corral

template <corral::JsonStruct T>
struct nlohmann::adl_serializer<T> {
  static void to_json(json& object, const T& value) {
    object = json::object();
    visit_keys(&value, value,
               [&](const char* key, const auto& member) { corral::json_detail::write_member(object, key, member); });
  }
};
