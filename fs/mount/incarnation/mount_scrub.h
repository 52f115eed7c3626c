/// One incarnation's record of damage and its scrubs, as the control socket, the log and the events show them.
#pragma once

#include <stop_token>

#include "fs/control/reports/scrub.h"
#include "fs/scrub/scrub.h"

namespace corral {

reports::Damage summarize_damage(const ondisk::DamageList& list);

class MountScrub {
 public:
  using TellEvent = std::function<void(const std::string& event, const std::string& detail)>;
  /// `changed` makes the kernel forget an inode's attributes.
  MountScrub(Filesystem& filesystem, const TellEvent& tell, std::function<void(BlockNo)> changed);

  Task<Result<nlohmann::json>> answer(nlohmann::json request, std::stop_token stop);
  const ondisk::DamageList& damage() { return monitor_.file().list(); }
  bool is_idle() const { return gate_.inside() == 0; }
  Task<void> end();

 private:
  Task<Result<nlohmann::json>> step(const nlohmann::json& sent);

  Filesystem& fs_;
  scrub::DamageMonitor monitor_;
  /// Between their steps, by run and options. They hold only what saves work.
  std::map<std::string, std::unique_ptr<scrub::Scrub>> runs_;
  std::stop_source ending_;
  Gate gate_;
};

}  // namespace corral
