#include "fs/mount/users/loss_report.h"

#include "base/quoted.h"

namespace corral {

reports::Losses summarize_losses(const LostChanges& losses) {
  const LostChanges::Summary summary = losses.summary();
  return {.files = summary.files, .unreported = summary.unreported, .overflowed = summary.overflowed};
}

std::string describe_latest_losses(const LostChanges::Summary& summary) {
  if (summary.latest == 0) return "no file has lost changes";
  return fmt::format("{} {} may have lost changes; see corral lost", summary.latest,
                     summary.latest == 1 ? "file" : "files");
}

void log_ended(const JobProcesses& ended, const std::string& directory, const Logger& log) {
  for (const JobProcess& one : ended.members)
    log.warning("{}: killed process {} ({}) of user {}, because {}", directory, one.process, escaped(one.name), one.uid,
                one.reason());
  for (const JobProcess& one : ended.spared)
    log.warning("{}: process {} ({}) keeps running although {}, because the mount depends on it", directory,
                one.process, escaped(one.name), one.reason());
}

std::vector<nlohmann::json> events_about(const std::vector<JobProcess>& killed) {
  constexpr std::size_t kProcessesPerEvent = 100;
  std::vector<nlohmann::json> events;
  for (std::size_t i = 0; i < killed.size(); ++i) {
    const JobProcess& one = killed[i];
    if (i % kProcessesPerEvent == 0) events.push_back({{"detail", ""}, {"processes", nlohmann::json::array()}});
    events.back()["processes"].push_back(
        {{"process", one.process}, {"name", escaped(one.name)}, {"uid", one.uid}, {"reason", one.reason()}});
    auto& detail = events.back()["detail"].get_ref<std::string&>();
    detail += fmt::format("{}{} ({}): {}", detail.empty() ? "" : "; ", one.process, escaped(one.name), one.reason());
  }
  return events;
}

Result<nlohmann::json> answer_about_losses(LostChanges& losses, const nlohmann::json& request) {
  constexpr std::size_t kFilesPerReply = 2000;
  TRY(const auto asked, decode<reports::LossRequest>(request));
  reports::Losses reply = summarize_losses(losses);
  if (asked.clear) {
    losses.clear();
    return nlohmann::json(reply);
  }
  reply.list.emplace();
  for (const auto& file : losses.list({BlockNo(asked.after.first), asked.after.second}, kFilesPerReply))
    reply.list->push_back({.inode = file.inode.address.value,
                           .generation = file.inode.formal_number,
                           .reported = file.reported,
                           .directory = file.directory.value,
                           .name = is_utf8(file.name) ? file.name : escaped(file.name)});
  return nlohmann::json(reply);
}

}  // namespace corral
