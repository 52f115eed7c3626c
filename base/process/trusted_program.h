/// Decides whether a configured program may run: only root and this process's user may be able to change it.
///
/// The check resolves the path as the kernel does, and tests every directory, symlink and file on the way, and then the
/// interpreter of a #! line. No other user can change what such a path names, so the exec(2) that follows has no race.
///
/// - Write permission for any group counts, because root's group can have other members. That covers POSIX ACLs too:
///   the group bits of a file with an ACL are its mask.
/// - A sticky directory such as /tmp protects its entries, but any user can link or move one of root's files into it.
///   So the path may continue there only with a directory, which cannot be moved without write permission on it.
/// - A user's FUSE filesystem can report any owner. It is recognised by nosuid, which fusermount always sets.
#pragma once

#include <array>
#include <climits>
#include <cstdint>
#include <string>

#include <sys/types.h>

#include "base/result.h"

namespace corral {

/// Plain data, so that a child process can send it to its parent.
struct ProgramVerdict {
  enum class Flaw : std::uint8_t { none, owner, mode, shared_directory, user_filesystem };

  int error = 0;  ///< EPERM if there is a flaw; otherwise 0, or why the path could not be resolved
  Flaw flaw = Flaw::none;
  uid_t owner = 0;
  std::array<char, PATH_MAX> component{};  ///< the path that has the flaw, with its directories resolved

  /// For a flaw. The message names the component and the remedy.
  Error refusal(const std::string& program) const;
};

/// Async-signal-safe. It blocks if a filesystem on the path hangs, so a mount calls it in the child (process_start.h).
ProgramVerdict judge_program(const char* path);

/// Fails with EPERM if the program has a flaw. An empty path passes. So does a missing program, unless another
/// user could create it.
Result<> check_program_trusted(const std::string& path);

}  // namespace corral
