#include "base/process/trusted_program.h"

#include <algorithm>
#include <cerrno>
#include <span>
#include <string_view>

#include <fcntl.h>
#include <linux/magic.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/sysmacros.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "base/process/script_interpreter.h"
#include "base/quoted.h"

namespace corral {

namespace {
using Flaw = ProgramVerdict::Flaw;

/// The kernel's limits: MAXSYMLINKS, and the depth in exec_binprm().
constexpr int kMostSymlinks = 40;
constexpr int kMostInterpreters = 5;

bool others_may_write(const struct stat& status) {
  return !S_ISLNK(status.st_mode) && (status.st_mode & (S_IWGRP | S_IWOTH)) != 0;
}

/// Only root can mount fuseblk, which has a block device's number.
bool may_be_user_filesystem(const char* path, const struct stat& status) {
  struct statfs filesystem{};
  return major(status.st_dev) == 0 && statfs(path, &filesystem) == 0 && filesystem.f_type == FUSE_SUPER_MAGIC &&
         (filesystem.f_flags & ST_NOSUID) != 0;
}

/// Resolves one path into the verdict's component, and stops at the first flaw or error. It allocates no memory.
class TrustWalk {
 public:
  explicit TrustWalk(ProgramVerdict& verdict) : verdict_(verdict) {}

  bool resolve(std::string_view path) {
    if (path.empty()) return stop(ENOENT);
    if (!prepend(path)) return false;
    if (!path.starts_with('/')) {
      if (getcwd(scratch_.data(), scratch_.size()) == nullptr) return stop(errno);
      if (!prepend(scratch_.data())) return false;
    }
    if (!go_up_to(0)) return false;
    for (std::string_view name = take_name(); !name.empty(); name = take_name()) {
      if (!S_ISDIR(here_.st_mode)) return stop(ENOTDIR);
      if (name == ".") continue;
      if (!(name == ".." ? go_up_to(parent_length()) : enter(name))) return false;
    }
    return S_ISREG(here_.st_mode) || stop(EACCES);
  }

 private:
  char* resolved() { return verdict_.component.data(); }
  std::size_t parent_length() { return length_ == 0 ? 0 : std::string_view(resolved(), length_).rfind('/'); }

  bool stop(int error) {
    verdict_.error = error;
    return false;
  }

  bool refuse(Flaw flaw) {
    verdict_.flaw = flaw;
    return stop(EPERM);
  }

  /// The names that remain are kept at the end of their buffer, so a symlink's target fits in front of them.
  bool prepend(std::string_view names) {
    if (names.size() >= next_) return stop(ENAMETOOLONG);
    remaining_[--next_] = '/';
    next_ -= names.size();
    std::ranges::copy(names, std::span(remaining_).subspan(next_).begin());
    return true;
  }

  std::string_view take_name() {
    const std::string_view all(remaining_.data(), remaining_.size());
    const std::size_t start = std::min(all.find_first_not_of('/', next_), all.size());
    next_ = std::min(all.find('/', start), all.size());
    return all.substr(start, next_ - start);
  }

  void cut(std::size_t length) {
    length_ = length;
    resolved()[0] = '/';
    resolved()[std::max<std::size_t>(length, 1)] = '\0';
  }

  bool go_up_to(std::size_t length) {
    cut(length);
    return lstat(resolved(), &here_) == 0 ? check_here() : stop(errno);
  }

  bool check_here() {
    verdict_.owner = here_.st_uid;
    if (here_.st_uid != 0 && here_.st_uid != geteuid()) return refuse(Flaw::owner);
    const bool is_sticky = S_ISDIR(here_.st_mode) && (here_.st_mode & S_ISVTX) != 0;
    return !others_may_write(here_) || is_sticky || refuse(Flaw::mode);
  }

  bool enter(std::string_view name) {
    const struct stat parent = here_;
    const std::size_t before = length_;
    if (before + 1 + name.size() >= verdict_.component.size()) return stop(ENAMETOOLONG);
    resolved()[before] = '/';
    std::ranges::copy(name, resolved() + before + 1);
    cut(before + 1 + name.size());
    const int error = lstat(resolved(), &here_) == 0 ? 0 : errno;
    if (others_may_write(parent) && (error == ENOENT || (error == 0 && !S_ISDIR(here_.st_mode)))) {
      cut(before);
      return refuse(Flaw::shared_directory);
    }
    if (error != 0) return stop(error);
    if (S_ISLNK(here_.st_mode)) return check_here() && follow(before);
    if (here_.st_dev != parent.st_dev && may_be_user_filesystem(resolved(), here_))
      return refuse(Flaw::user_filesystem);
    return check_here();
  }

  bool follow(std::size_t directory_length) {
    if (++symlinks_ > kMostSymlinks) return stop(ELOOP);
    const ssize_t count = readlink(resolved(), scratch_.data(), scratch_.size());
    if (count < 0) return stop(errno);
    const std::string_view target(scratch_.data(), static_cast<std::size_t>(count));
    return prepend(target) && go_up_to(target.starts_with('/') ? 0 : directory_length);
  }

  ProgramVerdict& verdict_;
  std::size_t length_ = 0;  ///< of the resolved path; 0 for the root directory
  struct stat here_{};      ///< of the resolved path
  std::array<char, std::size_t{2} * PATH_MAX> remaining_{};
  std::size_t next_ = remaining_.size();
  std::array<char, PATH_MAX> scratch_{};
  int symlinks_ = 0;
};

/// The remedy is pasted into root's shell, and another user may have chosen the name.
std::string shell_word(const std::string& text) {
  constexpr std::string_view kPlain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-+@:,=";
  if (text.find_first_not_of(kPlain) == std::string::npos) return text;
  std::string word = "'";
  for (const char c : text)
    word += c == '\'' ? std::string("'\\''") : std::string(1, c);
  return word + "'";
}
}  // namespace

Error ProgramVerdict::refusal(const std::string& program) const {
  const std::string path = shell_word(escaped(component.data()));
  std::string reason;
  if (flaw == Flaw::owner)
    reason = fmt::format("{0} belongs to UID {1}; move the program, or run: chown -h {2} {0}", path, owner,
                         geteuid() == 0 ? "root" : std::to_string(geteuid()));
  else if (flaw == Flaw::mode)
    reason =
        fmt::format("{0} is writable by its group, an ACL or everyone; move the program, or run: chmod go-w {0}", path);
  else if (flaw == Flaw::shared_directory)
    reason = fmt::format("other users can create files in {}; move the program to /usr/local/sbin", path);
  else
    reason = fmt::format("{} may be a user's FUSE mount; copy the program to /usr/local/sbin", path);
  return Error(EPERM, fmt::format("{}: refused, because another user could change it: {}", escaped(program), reason));
}

ProgramVerdict judge_program(const char* path) {
  ProgramVerdict verdict;
  ScriptStart start{};
  std::string_view program = path;
  for (int depth = 0; TrustWalk(verdict).resolve(program); ++depth) {
    program = interpreter_of(read_first_line(verdict.component.data(), start));
    if (program.empty()) break;
    if (depth < kMostInterpreters) continue;
    verdict.error = ELOOP;
    break;
  }
  return verdict;
}

Result<> check_program_trusted(const std::string& path) {
  const ProgramVerdict verdict = judge_program(path.c_str());
  if (verdict.flaw == Flaw::none) return {};
  return std::unexpected(verdict.refusal(path));
}

}  // namespace corral
