#include "tools/corral/outcome.h"

#include <cstdio>

#include <fmt/format.h>

#include "base/quoted.h"

namespace corral {

int report(const std::string& target, const Result<>& result) {
  if (result) return 0;
  const std::string words = result.error().describe();
  fmt::print(stderr, "corral: {}{}\n", words.starts_with(escaped(target)) ? "" : escaped(target) + ": ", words);
  return kFailed;
}

int report_answer(const Result<nlohmann::json>& answer, bool json,
                  const std::function<void(const nlohmann::json& answer)>& in_words) {
  if (!answer) {
    fmt::print(stderr, "corral: {}\n", answer.error().describe());
    return kFailed;
  }
  if (json) {
    fmt::print("{}\n", answer->dump(2, ' ', true, nlohmann::json::error_handler_t::replace));
  } else {
    in_words(*answer);
  }
  return 0;
}

}  // namespace corral
