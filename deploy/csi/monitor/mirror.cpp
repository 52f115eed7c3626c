#include "deploy/csi/monitor/mirror.h"

#include "deploy/csi/jobs.h"

namespace corral::csi {

Mirror::Mirror(const KubeApi& api, std::string collection, std::vector<std::string> fields, const Logger& log)
    : api_(api), collection_(std::move(collection)), fields_(std::move(fields)) {
  fields_.insert(fields_.end(), {"/metadata/name", "/metadata/uid"});
  start_job(log, Repeat::always, std::chrono::seconds(1), [this] {
    Result<> followed = follow();
    const std::lock_guard lock(mutex_);
    is_current_ = followed.has_value();
    return followed;
  });
}

void Mirror::note(Objects& objects, const nlohmann::json& object, bool exists) const {
  const std::string name = text_at(object, "/metadata/name");
  objects.erase(name);
  if (!exists) return;
  for (const std::string& field : fields_)
    objects[name][nlohmann::json::json_pointer(field)] = value_at(object, field.c_str());
}

Result<> Mirror::follow() {
  Objects listed;
  TRY(const std::string version, api_.list(collection_, std::bind_front(&Mirror::note, this, std::ref(listed))));
  {
    const std::lock_guard lock(mutex_);
    objects_ = std::move(listed);
    is_current_ = true;
  }
  listed_.notify_all();
  return api_.watch(collection_, version, [this](const nlohmann::json& object, bool exists) {
    const std::lock_guard lock(mutex_);
    note(objects_, object, exists);
  });
}

Mirror::Objects Mirror::objects() const {
  std::unique_lock lock(mutex_);
  listed_.wait(lock, [this] { return is_current_; });
  return objects_;
}

}  // namespace corral::csi
