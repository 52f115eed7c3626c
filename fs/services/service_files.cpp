#include "fs/services/service_files.h"

#include <utility>

#include <fcntl.h>
#include <sys/stat.h>

#include "base/memory/aligned_buffer.h"

namespace corral {

namespace {
/// Anyone who can write to the directory could replace root's entries.
Result<> check_roots_own(const Attributes& attributes, const std::string& name) {
  const bool sticky = S_ISDIR(attributes.mode) && (attributes.mode & S_ISVTX) != 0;
  if (attributes.uid == 0 && ((attributes.mode & (S_IWGRP | S_IWOTH)) == 0 || sticky)) return {};
  return fail(EPERM, "{} is writable by users other than root", name);
}

struct ServicesDirectory {
  FoundFile found;
  Result<> trusted;
};

Task<Result<FoundFile>> look_up_directory(Filesystem& filesystem, BlockNo parent, std::string name) {
  CO_TRY(FoundFile found, co_await FoundFile::look_up(filesystem, parent, std::move(name)));
  if (!S_ISDIR(found.attributes().mode)) co_return fail(ENOENT);
  co_return found;
}

/// Fails with ENOENT if the volume has none.
Task<Result<ServicesDirectory>> find_services_directory(Filesystem& filesystem) {
  CO_TRY(const FoundFile own, co_await look_up_directory(filesystem, filesystem.root(), kCorralDirectory));
  CO_TRY(FoundFile services, co_await look_up_directory(filesystem, own.inode(), kServicesDirectory));
  CO_TRY(const Attributes top, co_await filesystem.operations().attributes.get(filesystem.root()));
  Result<> trusted = check_roots_own(top, "the volume's root directory");
  if (trusted) trusted = check_roots_own(own.attributes(), fmt::format("/{}", kCorralDirectory));
  if (trusted)
    trusted = check_roots_own(services.attributes(), fmt::format("/{}/{}", kCorralDirectory, kServicesDirectory));
  co_return ServicesDirectory{std::move(services), std::move(trusted)};
}

Result<> check_definition_file(const Attributes& attributes, const std::string& file) {
  if (!S_ISREG(attributes.mode)) return fail(EINVAL, "{} is not a regular file", file);
  if (attributes.size_bytes > kMostDefinitionBytes) return fail(EFBIG, "{} is too long", file);
  return check_roots_own(attributes, file);
}

/// Adds the definition, or the reason why it is refused. An error of the volume is not such a reason, but is returned.
Task<Result<>> read_definition(Filesystem& filesystem, const ServicesDirectory& directory, std::string name,
                               Services& services) {
  const std::string file = name + kDefinitionEnding;
  CO_TRY(const FoundFile found, co_await FoundFile::look_up(filesystem, directory.found.inode(), file));
  const auto lock = co_await FoundFile::look_up(filesystem, directory.found.inode(), name + kLockEnding);
  if (!lock && lock.error().code() != ENOENT) co_return std::unexpected(lock.error());
  Result<> usable = directory.trusted;
  if (usable) usable = check_definition_file(found.attributes(), file);
  if (usable && !lock) usable = fail(ENOENT, "{}{} is missing", name, kLockEnding);
  if (!usable) {
    services.emplace(name, std::unexpected(usable.error()));
    co_return Result<>{};
  }
  AlignedBuffer text(kMostDefinitionBytes);
  CO_TRY(const std::size_t bytes, co_await filesystem.operations().files.read(found.inode(), 0, text.span()));
  auto service = Service::parse(name, std::string_view(reinterpret_cast<const char*>(text.data()), bytes));
  if (!service) service = std::unexpected(service.error().within(file));
  services.emplace(name, std::move(service));
  co_return Result<>{};
}
}  // namespace

Task<Result<FoundFile>> FoundFile::look_up(Filesystem& filesystem, BlockNo directory, std::string name) {
  CO_TRY(const Entry entry, co_await filesystem.operations().names.lookup(directory, std::move(name)));
  ++filesystem.inodes().find(entry.attributes.inode)->opens;
  filesystem.operations().inodes.forget(entry.attributes.inode, 1);
  co_return FoundFile(filesystem, entry.attributes);
}

FoundFile::FoundFile(FoundFile&& other) noexcept
    : filesystem_(std::exchange(other.filesystem_, nullptr)), attributes_(other.attributes_) {}

FoundFile::~FoundFile() {
  if (filesystem_ != nullptr) filesystem_->operations().files.release(attributes_.inode, O_RDONLY);
}

Task<Result<Services>> read_service_files(Filesystem& filesystem) {
  Services services;
  const auto directory = co_await find_services_directory(filesystem);
  if (!directory && directory.error().code() == ENOENT) co_return services;
  if (!directory) co_return std::unexpected(directory.error());
  std::vector<std::string> names;
  CO_TRY_VOID(co_await filesystem.operations().names.list(
      directory->found.inode(), 0, [&names](std::string_view name, const DirectoryEntry&, DirectoryCookie) {
        const std::string_view service = name.substr(0, name.rfind('.'));
        if (name.ends_with(kDefinitionEnding) && is_service_name(service)) names.emplace_back(service);
        return names.size() < kMostServices;
      }));
  for (const std::string& name : names) {
    const Result<> read = co_await read_definition(filesystem, *directory, name, services);
    // It may just have been removed.
    if (!read && read.error().code() != ENOENT) co_return std::unexpected(read.error());
  }
  co_return services;
}

Task<Result<FoundFile>> find_service_file(Filesystem& filesystem, std::string name) {
  CO_TRY(const ServicesDirectory directory, co_await find_services_directory(filesystem));
  co_return co_await FoundFile::look_up(filesystem, directory.found.inode(), std::move(name));
}

Task<Result<>> retire_service_file(Filesystem& filesystem, std::string service) {
  CO_TRY(const ServicesDirectory directory, co_await find_services_directory(filesystem));
  const BlockNo inode = directory.found.inode();
  const std::string file = service + kDefinitionEnding;
  CO_TRY_VOID(
      co_await filesystem.operations().names.rename(inode, file, inode, file + kMigratedEnding, RenameMode::replace));
  co_return co_await filesystem.operations().files.fsync_directory(inode);
}

}  // namespace corral
