#include "fs/services/service_alarms.h"

namespace corral {

namespace {
constexpr Duration kAlarmDelay = std::chrono::seconds(2);
}  // namespace

std::vector<ServiceAlarms::Alarm> ServiceAlarms::update(const std::map<std::string, std::string>& problems, Time now) {
  std::vector<Alarm> alarms;
  for (const auto& [service, lasting] : lasting_)
    if (!problems.contains(service) && !lasting.told.empty()) alarms.push_back({"service-restored", service, ""});
  std::erase_if(lasting_, [&](const auto& one) { return !problems.contains(one.first); });
  for (const auto& [service, problem] : problems) {
    Lasting& lasting = lasting_.try_emplace(service, now + kAlarmDelay).first->second;
    if (now < lasting.quiet_until || lasting.told == problem) continue;
    lasting = {.quiet_until = now + kAlarmDelay, .told = problem};
    alarms.push_back({"service-degraded", service, problem});
  }
  return alarms;
}

}  // namespace corral
