#include "fs/mount/host/utab_entry.h"

#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <tuple>
#include <utility>

#include <fcntl.h>
#include <fmt/format.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file_descriptor.h"

namespace corral {

namespace {
constexpr std::string_view kLocalMark = ",local ";

/// mangle() in lib/mangle.c of util-linux.
std::string utab_field(const std::string& text) {
  std::string field;
  for (const char c : text)
    field += std::string_view(" \t\n\\").contains(c) ? fmt::format("\\{:03o}", static_cast<int>(c)) : std::string(1, c);
  return field;
}

std::string utab_path() {
  const char* chosen = secure_getenv("LIBMOUNT_UTAB");
  return chosen != nullptr ? chosen : "/run/mount/utab";
}

/// The start of a mount's line.
std::string utab_place(const std::string& source, const std::string& target) {
  return fmt::format("SRC={} TARGET={} ROOT=/ ", utab_field(source), utab_field(target));
}

/// The rest of the line from "OPTS=" on, or empty.
std::string utab_options(const std::string& place) {
  std::ifstream lines(utab_path());
  for (std::string line; std::getline(lines, line);)
    if (const std::size_t at = line.find(" OPTS="); line.starts_with(place) && at != std::string::npos)
      return line.substr(at + 1);
  return {};
}

/// The start of the spare line that follows the line with this start.
std::string utab_spare(std::string_view start) {
  constexpr std::string_view kRoot = " ROOT=/ ";
  return fmt::format("SRC=spare:{}{}", start.substr(0, start.find(kRoot)).substr(std::strlen("SRC=")), kRoot);
}

/// Drops the lines that start with `dropped`, and appends `added`, each with its spare. As libmount does it: under
/// flock on utab.lock, by renaming a new file (lock_simplelock() in libmount/src/lock.c, update_table() in
/// tab_update.c).
Result<> rewrite_utab(const std::string& dropped, const std::string& added) {
  const std::string path = utab_path();
  mkdir(std::filesystem::path(path).parent_path().c_str(), 0755);
  const FileDescriptor lock(open((path + ".lock").c_str(), O_RDONLY | O_CREAT | O_CLOEXEC, 0644));
  if (!lock || flock(lock.get(), LOCK_EX) != 0) return fail(errno, "{}.lock: {}", path, std::strerror(errno));
  const std::string spare = utab_spare(dropped);
  // Otherwise the spare belongs to a later mount.
  bool drops_spare = !added.empty();
  std::string text;
  std::ifstream old(path);
  for (std::string line; std::getline(old, line);) {
    if (line.starts_with(dropped))
      drops_spare = true;
    else if (!drops_spare || !line.starts_with(spare))
      text += line + '\n';
  }
  if (!added.empty()) text += added + spare + "OPTS=_netdev\n";
  const std::string next = path + ".corral";
  const FileDescriptor file(open(next.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0644));
  if (!file || fchmod(file.get(), 0644) != 0 ||
      std::cmp_not_equal(::write(file.get(), text.data(), text.size()), text.size()) ||
      rename(next.c_str(), path.c_str()) != 0)
    return fail(errno, "{}: {}", path, std::strerror(errno));
  return {};
}
}  // namespace

Result<> UtabEntry::write(const std::string& source, const std::string& target, bool needs_network) {
  remove();
  // A line for the same source and target was left by a mount that was killed.
  const std::string place = utab_place(source, target);
  const std::string start = fmt::format("{}ATTRS=pid={}{}", place, getpid(), needs_network ? " " : kLocalMark);
  TRY_VOID(rewrite_utab(place, fmt::format("{}OPTS={}helper=corral\n", start, needs_network ? "_netdev," : "")));
  written_ = start;
  return {};
}

void UtabEntry::copy(const std::string& source, const std::string& target, const std::string& new_source) {
  const std::string options = utab_options(utab_place(source, target));
  const std::string place = utab_place(new_source, target);
  if (!options.empty()) std::ignore = rewrite_utab(place, place + options + '\n');
}

void UtabEntry::erase(const std::string& source, const std::string& target) {
  const std::string place = utab_place(source, target);
  if (!utab_options(place).empty()) std::ignore = rewrite_utab(place, {});
}

void UtabEntry::adopt(std::string line) {
  written_ = std::move(line);
  if (written_.empty()) return;
  // The previous process may have written no spare.
  const std::string options = utab_options(written_);
  if (!options.empty()) std::ignore = rewrite_utab(written_, written_ + options + '\n');
}

bool UtabEntry::needs_network(const std::string& line) {
  return !line.empty() && !line.ends_with(kLocalMark);
}

void UtabEntry::remove() {
  // libmount ignores a line that matches no mount, so a failure does no harm.
  // NOLINTNEXTLINE(bugprone-unused-return-value): the volume is unmounted whether or not utab can be written.
  if (!written_.empty()) static_cast<void>(rewrite_utab(std::exchange(written_, {}), {}));
}

}  // namespace corral
