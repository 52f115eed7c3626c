/// Tells the administrator which files may have lost changes (fs/fuse/loss/lost_changes.h).
#pragma once

#include <string>

#include <nlohmann/json.hpp>

#include "base/result.h"
#include "fs/fuse/loss/lost_changes.h"

namespace corral {

/// The object "lost_changes" of the status.
nlohmann::json summarize_losses(const LostChanges& losses);
/// The detail of the event "rejoined".
std::string describe_latest_losses(const LostChanges::Summary& summary);
/// Replies to the command "lost". A reply lists few files, so that the event loop stays responsive. The next request
/// continues "after" the last one.
Result<nlohmann::json> answer_about_losses(LostChanges& losses, const nlohmann::json& request);

}  // namespace corral
