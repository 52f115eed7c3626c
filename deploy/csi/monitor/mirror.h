/// A copy of a collection of the API, which a thread keeps current until the process exits.
#pragma once

#include <condition_variable>
#include <map>
#include <mutex>
#include <string>
#include <vector>

#include "base/log.h"
#include "deploy/csi/monitor/kube_api.h"

namespace corral::csi {

class Mirror {
 public:
  using Objects = std::map<std::string, nlohmann::json>;  ///< by name

  /// It keeps only the values at these JSON pointers, besides the name and the UID.
  Mirror(const KubeApi& api, std::string collection, std::vector<std::string> fields, const Logger& log);

  /// Waits while the copy may be out of date. The log says why.
  Objects objects() const;

 private:
  Result<> follow();
  void note(Objects& objects, const nlohmann::json& object, bool exists) const;

  const KubeApi& api_;
  const std::string collection_;
  std::vector<std::string> fields_;
  mutable std::mutex mutex_;
  mutable std::condition_variable listed_;
  Objects objects_;
  bool is_current_ = false;
};

}  // namespace corral::csi
