#include "fs/mount/lifecycle/own_event.h"

#include <cstring>

#include "base/process/host_names.h"

namespace corral {

std::string log_own_event(const MountArguments& arguments, const Logger& log, const std::string& event,
                          const std::string& detail, nlohmann::json about) {
  const std::string name = arguments.node.name.empty() ? host_name().value_or("") : arguments.node.name;
  about.update({{"event", event}, {"node", name}, {"by", name}, {"detail", detail}});
  std::string text = about.dump(-1, ' ', true, nlohmann::json::error_handler_t::replace);
  log.info("event {}", text);
  return text;
}

std::string describe_crash(int signal) {
  return fmt::format("the mount process has died of signal {} ({})", signal, strsignal(signal));
}

}  // namespace corral
