#include "test/sim/kernel/name_job.h"

#include <cstdio>

#include <sys/stat.h>

namespace corral::sim {

namespace {
std::string name_at(std::size_t index) {
  return fmt::format("name-{}", index);
}

bool is_directory(const ExpectedNames::Mode& mode) {
  return S_ISDIR(*mode);
}
}  // namespace

Task<void> NameJob::run() {
  for (std::uint64_t left = random_.between(1, 4); left != 0 && is_alive(); --left) {
    end_call(co_await change());
    co_await pause();
  }
  co_await process_.exit();
}

Task<void> NameJob::check_all() {
  for (std::size_t index = 0; index < ExpectedNames::kCount && is_alive(); ++index)
    end_call(co_await stat(index));
  co_await process_.exit();
}

Task<Result<std::uint64_t>> NameJob::look_up(DirectoryCall& call, std::size_t index) {
  CO_TRY(const fuse_entry_out entry, co_await call.look_up(name_at(index)));
  const std::uint32_t found = entry.nodeid != 0 ? entry.attr.mode : 0;
  const std::uint32_t expected = names_.modes[index] ? *names_.modes[index] : 0;
  if (found == expected) co_return entry.nodeid;
  complain(
      fmt::format("finds {} with mode {:#o} instead of {:#o} (0 stands for ENOENT)", name_at(index), found, expected));
  co_return fail(ESTALE);
}

std::uint32_t NameJob::next_mode(std::uint32_t type) {
  return type | (++names_.last_permissions & ACCESSPERMS);
}

/// Chooses a call that the VFS would not refuse.
Task<Result<>> NameJob::change() {
  const std::size_t from = random_.below(ExpectedNames::kCount);
  const std::size_t to = (from + random_.between(1, ExpectedNames::kCount - 1)) % ExpectedNames::kCount;
  const ExpectedNames::Mode& source = names_.modes[from];
  const ExpectedNames::Mode& target = names_.modes[to];
  const std::uint64_t kind = random_.below(8);
  if (!source) return make(from);
  if (kind == 0) return chmod(from);
  if (kind <= 2 && !target && !is_directory(source)) return link(from, to);
  if (kind <= 3 || source == target) return remove(from);
  if (target && (kind == 4 || is_directory(source) != is_directory(target))) return rename(from, to, RENAME_EXCHANGE);
  if (kind == 4) return rename(from, to, RENAME_NOREPLACE);
  return rename(from, to, kind == 5 ? RENAME_WHITEOUT : 0);
}

Task<Result<>> NameJob::stat(std::size_t index) {
  begin_call("stat " + name_at(index));
  DirectoryCall call(kernel_, thread_);
  CO_TRY_VOID(co_await look_up(call, index));
  co_return Result<>{};
}

Task<Result<>> NameJob::make(std::size_t index) {
  constexpr std::array<std::uint32_t, 3> kTypes{S_IFREG, S_IFDIR, S_IFIFO};
  const std::uint32_t mode = next_mode(kTypes[random_.below(kTypes.size())]);
  begin_call(fmt::format("create {} with mode {:#o}", name_at(index), mode));
  DirectoryCall call(kernel_, thread_);
  CO_TRY_VOID(co_await look_up(call, index));
  CO_TRY_VOID(co_await (S_ISREG(mode) ? call.create(name_at(index), mode) : call.make(name_at(index), mode)));
  names_.modes[index] = std::make_shared<std::uint32_t>(mode);
  co_return Result<>{};
}

Task<Result<>> NameJob::link(std::size_t from, std::size_t to) {
  begin_call(fmt::format("link {} to {}", name_at(from), name_at(to)));
  DirectoryCall call(kernel_, thread_);
  CO_TRY(const std::uint64_t node, co_await look_up(call, from));
  CO_TRY_VOID(co_await look_up(call, to));
  CO_TRY_VOID(co_await call.link(node, name_at(to)));
  names_.modes[to] = names_.modes[from];
  co_return Result<>{};
}

Task<Result<>> NameJob::remove(std::size_t index) {
  begin_call("remove " + name_at(index));
  DirectoryCall call(kernel_, thread_);
  CO_TRY_VOID(co_await look_up(call, index));
  CO_TRY_VOID(co_await call.remove(name_at(index), is_directory(names_.modes[index])));
  names_.modes[index].reset();
  co_return Result<>{};
}

Task<Result<>> NameJob::rename(std::size_t from, std::size_t to, std::uint32_t flags) {
  begin_call(fmt::format("rename {} to {} with flags {:#x}", name_at(from), name_at(to), flags));
  DirectoryCall call(kernel_, thread_);
  CO_TRY_VOID(co_await look_up(call, from));
  CO_TRY_VOID(co_await look_up(call, to));
  CO_TRY_VOID(co_await call.rename(name_at(from), name_at(to), flags));
  std::swap(names_.modes[from], names_.modes[to]);
  if (flags != RENAME_EXCHANGE)
    names_.modes[from] = flags == RENAME_WHITEOUT ? std::make_shared<std::uint32_t>(S_IFCHR) : nullptr;
  co_return Result<>{};
}

Task<Result<>> NameJob::chmod(std::size_t index) {
  const std::uint32_t mode = next_mode(*names_.modes[index] & S_IFMT);
  begin_call(fmt::format("chmod {} to {:#o}", name_at(index), mode));
  DirectoryCall call(kernel_, thread_);
  CO_TRY(const std::uint64_t node, co_await look_up(call, index));
  CO_TRY_VOID(co_await call.chmod(node, mode));
  *names_.modes[index] = mode;
  co_return Result<>{};
}

}  // namespace corral::sim
