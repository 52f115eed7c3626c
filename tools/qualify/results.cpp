#include "tools/qualify/results.h"

#include <algorithm>
#include <array>
#include <cmath>
#include <utility>

#include "dlm/cluster/area/area_format.h"

namespace corral::qualify {

namespace {
constexpr std::array<std::string_view, 5> kGrades{"passed", "note", "untested", "warning", "failed"};
}  // namespace

std::string_view name_of(Grade grade) {
  return kGrades.at(std::to_underlying(grade));
}

std::string_view name_of(Verdict verdict) {
  constexpr std::array<std::string_view, 4> kVerdicts{"safe", "safe with warnings", "incomplete", "unsafe"};
  return kVerdicts.at(std::to_underlying(verdict));
}

double milliseconds_in(Duration time) {
  return std::round(std::chrono::duration<double, std::micro>(time).count() / 100) / 10;
}

void to_json(nlohmann::json& json, const Check& check) {
  json = {{"check", check.name},
          {"result", name_of(check.grade)},
          {"host", check.host},
          {"found", check.found},
          {"advice", check.advice}};
  if (check.milliseconds) json["milliseconds"] = *check.milliseconds;
}

void from_json(const nlohmann::json& json, Check& check) {
  const auto grade = std::ranges::find(kGrades, json.value("result", ""));
  check = {.grade = grade == kGrades.end() ? Grade::failed : static_cast<Grade>(grade - kGrades.begin()),
           .name = json.value("check", ""),
           .found = json.value("found", ""),
           .advice = json.value("advice", ""),
           .host = json.value("host", "")};
  if (json.contains("milliseconds")) check.milliseconds = json.value("milliseconds", 0.0);
}

void Results::step(std::string_view text) const {
  if (on_step) on_step(text);
}

void Results::add(Check check) {
  if (check.host.empty()) check.host = host_;
  if (on_check) on_check(check);
  checks_.push_back(std::move(check));
}

void Results::miss(std::string name, std::string reason, std::string advice) {
  incomplete_ = true;
  add({Grade::untested, std::move(name), std::move(reason), std::move(advice)});
}

void Results::needs_timeout(Duration timeout) {
  const Duration most = std::chrono::milliseconds(cluster::kMostFailureTimeoutMs);
  timeout_ = std::max(timeout_, std::chrono::ceil<std::chrono::seconds>(std::min(timeout, most)));
}

nlohmann::json Results::share() const {
  return {{"checks", checks_}, {"incomplete", incomplete_}, {"timeout_s", timeout_.count()}};
}

void Results::merge(const nlohmann::json& shared) {
  if (!shared.is_object() || std::exchange(merged_, true)) return;
  for (Check& check : shared.value("checks", std::vector<Check>())) {
    if (check.grade >= Grade::untested && on_check) on_check(check);
    checks_.push_back(std::move(check));
  }
  incomplete_ |= shared.value("incomplete", true);
  needs_timeout(std::chrono::seconds(shared.value("timeout_s", 0)));
}

Verdict Results::verdict() const {
  const auto has = [this](Grade grade) { return std::ranges::find(checks_, grade, &Check::grade) != checks_.end(); };
  if (has(Grade::failed)) return Verdict::unsafe;
  if (incomplete_) return Verdict::incomplete;
  return has(Grade::warning) ? Verdict::warnings : Verdict::safe;
}

}  // namespace corral::qualify
