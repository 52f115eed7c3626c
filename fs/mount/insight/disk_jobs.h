/// Work that loads the disk without any FUSE request, so that no sample of requests shows it: maintenance commands and
/// mapped files. corral top --cluster names it below its node.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <vector>

namespace corral {

class DiskJobs {
  struct Runs {
    std::uint64_t begun = 0;
    std::uint64_t ended = 0;
  };

 public:
  /// `mapped_files` returns their paths.
  explicit DiskJobs(std::function<std::vector<std::string>()> mapped_files) : mapped_files_(std::move(mapped_files)) {}

  /// Exists while a command of the control socket runs. Commands that do not load the disk are ignored.
  class Running {
   public:
    Running(DiskJobs& jobs, const std::string& command);
    ~Running();
    Running(const Running&) = delete;
    Running& operator=(const Running&) = delete;
    Running(Running&&) = delete;
    Running& operator=(Running&&) = delete;

   private:
    Runs* runs_ = nullptr;
  };

  using Mark = std::map<std::string, Runs>;
  Mark mark() const { return commands_; }
  /// Describes what has run at any time since the mark. A scrub is a series of short commands. The text is escaped.
  std::vector<std::string> since(const Mark& mark) const;

 private:
  std::function<std::vector<std::string>()> mapped_files_;
  Mark commands_;  ///< by the name that users type
};

}  // namespace corral
