#include "tools/corral/insight/user_names.h"

#include <map>
#include <mutex>

#include <nlohmann/json.hpp>

#include "base/async/detached_worker.h"
#include "base/process/host_names.h"
#include "base/quoted.h"

namespace corral {

namespace {
constexpr Duration kNameLookupLimit = std::chrono::milliseconds(200);

/// The names are kept for the next refresh.
struct KnownUsers {
  std::mutex mutex;
  std::map<std::uint32_t, std::string> names;  ///< empty while a lookup runs, or if it has found nothing
};

void collect_with_uid(nlohmann::json& value, std::vector<nlohmann::json*>& found) {
  if (!value.is_structured()) return;
  if (value.contains("uid") && value["uid"].is_number_unsigned()) found.push_back(&value);
  for (nlohmann::json& child : value)
    collect_with_uid(child, found);
}
}  // namespace

void add_user_names(nlohmann::json& report) {
  // Never destroyed, because a lookup may outlast main().
  static auto& known = *new KnownUsers;
  static auto& worker = *new DetachedWorker;
  std::vector<nlohmann::json*> processes;
  collect_with_uid(report, processes);
  for (const nlohmann::json* process : processes) {
    const auto uid = process->at("uid").get<std::uint32_t>();
    if (const std::scoped_lock lock(known.mutex); !known.names.try_emplace(uid).second) continue;
    worker.post([uid] {
      std::string name = escaped(name_of_account(Accounts::users, uid));
      const std::scoped_lock lock(known.mutex);
      known.names[uid] = std::move(name);
    });
  }
  worker.drain(kNameLookupLimit);
  const std::scoped_lock lock(known.mutex);
  for (nlohmann::json* process : processes)
    (*process)["user"] = known.names[process->at("uid").get<std::uint32_t>()];
}

}  // namespace corral
