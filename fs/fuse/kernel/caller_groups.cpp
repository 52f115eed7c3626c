#include "fs/fuse/kernel/caller_groups.h"

#include <charconv>
#include <cstring>
#include <sstream>
#include <string>

#include "base/process/process_state.h"

namespace corral {

namespace {
/// The real, effective and saved IDs come first.
void find_id(std::string_view status, const char* title, std::uint32_t& id) {
  const std::size_t begin = status.find(title);
  if (begin == std::string_view::npos) return;
  std::istringstream line{std::string(status.substr(begin + std::strlen(title), 64))};
  std::uint32_t found = 0;
  if (line >> found >> found >> found >> found) id = found;
}
}  // namespace

bool in_additional_groups(const Caller& caller, std::uint32_t gid) {
  return caller.pid != 0 && status_has_group(process_status(std::to_string(caller.pid)), gid);
}

void find_ids(Caller& caller) {
  if (caller.pid != 0) find_ids(process_status(std::to_string(caller.pid)), caller);
}

void find_ids(std::string_view status, Caller& caller) {
  find_id(status, "\nUid:", caller.uid);
  find_id(status, "\nGid:", caller.gid);
}

bool status_has_group(std::string_view status, std::uint32_t gid) {
  constexpr std::string_view kTitle = "\nGroups:";
  std::size_t begin = status.find(kTitle);
  if (begin == std::string_view::npos) return false;
  std::string_view line = status.substr(begin + kTitle.size());
  line = line.substr(0, line.find('\n'));
  while (!line.empty()) {
    const std::size_t start = line.find_first_of("0123456789");
    if (start == std::string_view::npos) return false;
    line.remove_prefix(start);
    std::uint32_t group = 0;
    auto [end, error] = std::from_chars(line.data(), line.data() + line.size(), group);
    if (error == std::errc() && group == gid) return true;
    line.remove_prefix(static_cast<std::size_t>(end - line.data()));
  }
  return false;
}

}  // namespace corral
