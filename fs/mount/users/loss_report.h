/// Tells the administrator which files may have lost changes (fs/fuse/loss/lost_changes.h), and who was killed.
#pragma once

#include <string>

#include "base/log.h"
#include "base/result.h"
#include "fs/control/reports/status.h"
#include "fs/fuse/loss/lost_changes.h"
#include "fs/mount/users/job_ending.h"

namespace corral {

reports::Losses summarize_losses(const LostChanges& losses);
/// The detail of the event "rejoined".
std::string describe_latest_losses(const LostChanges::Summary& summary);
/// Logs a line for each process.
void log_ended(const JobProcesses& ended, const std::string& directory, const Logger& log);
/// The fields of the events "killed" that name these processes. A hook gets an event as one string, so each is short.
std::vector<nlohmann::json> events_about(const std::vector<JobProcess>& killed);
/// Replies to the command "lost".
Result<nlohmann::json> answer_about_losses(LostChanges& losses, const nlohmann::json& request);

}  // namespace corral
