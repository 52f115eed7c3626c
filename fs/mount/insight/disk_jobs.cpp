#include "fs/mount/insight/disk_jobs.h"

#include <algorithm>

#include "base/counted.h"
#include "base/quoted.h"

namespace corral {

namespace {
constexpr std::size_t kMostMappedFilesNamed = 4;
}  // namespace

DiskJobs::Running::Running(DiskJobs& jobs, const std::string& command) {
  if (command == "scrub" || command == "trim" || command == "grow") runs_ = &jobs.commands_["corral " + command];
  if (command == "add-journals") runs_ = &jobs.commands_["corral journals add"];
  if (command == "grow-map") runs_ = &jobs.commands_["corral map --grow"];
  if (runs_ != nullptr) ++runs_->begun;
}

DiskJobs::Running::~Running() {
  if (runs_ != nullptr) ++runs_->ended;
}

std::vector<std::string> DiskJobs::since(const Mark& mark) const {
  std::vector<std::string> jobs;
  for (const auto& [name, runs] : commands_)
    if (runs.begun > (mark.contains(name) ? mark.at(name).ended : 0)) jobs.push_back(name);
  const std::vector<std::string> files = mapped_files_();
  const std::size_t named = std::min(files.size(), kMostMappedFilesNamed);
  for (std::size_t i = 0; i < named; ++i)
    jobs.push_back("the mapped file " + escaped(files[i]));
  if (files.size() > named) jobs.push_back(counted(files.size() - named, "more mapped file", "more mapped files"));
  return jobs;
}

}  // namespace corral
