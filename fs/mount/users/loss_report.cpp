#include "fs/mount/users/loss_report.h"

#include "base/quoted.h"

namespace corral {

nlohmann::json summarize_losses(const LostChanges& losses) {
  const LostChanges::Summary summary = losses.summary();
  return {{"files", summary.files}, {"unreported", summary.unreported}, {"overflowed", summary.overflowed}};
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
  const nlohmann::json after = request.value("after", nlohmann::json::array({0U, 0U}));
  if (!after.is_array() || after.size() != 2 || !after[0].is_number_unsigned() || !after[1].is_number_unsigned())
    return fail(EINVAL, "\"after\" must be an inode number and a generation");
  nlohmann::json reply = summarize_losses(losses);
  if (request.value("clear", nlohmann::json()) == true) {
    losses.clear();
    return reply;
  }
  nlohmann::json& list = reply["list"] = nlohmann::json::array();
  for (const auto& file :
       losses.list({BlockNo(after[0].get<std::uint64_t>()), after[1].get<std::uint64_t>()}, kFilesPerReply))
    list.push_back({{"inode", file.inode.address.value},
                    {"generation", file.inode.formal_number},
                    {"reported", file.reported},
                    {"directory", file.directory.value},
                    {"name", is_utf8(file.name) ? file.name : escaped(file.name)}});
  return reply;
}

}  // namespace corral
