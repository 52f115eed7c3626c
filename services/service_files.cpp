#include "services/service_files.h"

#include <utility>

#include <sys/stat.h>

#include "base/aligned_buffer.h"

namespace corral {

namespace {
/// Holds a lookup reference on an inode.
class Found {
 public:
  static Task<Result<Found>> look_up(Filesystem& filesystem, BlockNo directory, std::string name) {
    CO_TRY(const Entry entry, co_await filesystem.operations().names.lookup(directory, std::move(name)));
    co_return Found(filesystem, entry.attributes);
  }
  Found(Found&& other) noexcept
      : filesystem_(std::exchange(other.filesystem_, nullptr)), attributes_(other.attributes_) {}
  Found& operator=(Found&&) = delete;
  ~Found() {
    if (filesystem_ != nullptr) filesystem_->operations().inodes.forget(attributes_.inode, 1);
  }
  const Attributes& attributes() const { return attributes_; }
  BlockNo inode() const { return attributes_.inode; }

 private:
  Found(Filesystem& filesystem, const Attributes& attributes) : filesystem_(&filesystem), attributes_(attributes) {}
  Filesystem* filesystem_;
  Attributes attributes_;
};

/// Anyone who can write to the directory could replace root's entries.
Result<> check_roots_own(const Attributes& attributes, bool directory, const std::string& name) {
  if (S_ISDIR(attributes.mode) != directory || (!directory && !S_ISREG(attributes.mode)))
    return fail(EINVAL, "{} is not a {}", name, directory ? "directory" : "regular file");
  const bool sticky = directory && (attributes.mode & S_ISVTX) != 0;
  if (attributes.uid == 0 && ((attributes.mode & (S_IWGRP | S_IWOTH)) == 0 || sticky)) return {};
  return fail(EPERM, "{} is writable by users other than root: its services are ignored", name);
}

/// Fails with ENOENT if the volume has no services.
Task<Result<Found>> find_services_directory(Filesystem& filesystem) {
  CO_TRY(const Attributes top, co_await filesystem.operations().attributes.get(filesystem.root()));
  CO_TRY(Found own, co_await Found::look_up(filesystem, filesystem.root(), kCorralDirectory));
  CO_TRY(Found services, co_await Found::look_up(filesystem, own.inode(), kServicesDirectory));
  CO_TRY_VOID(check_roots_own(top, true, "the volume's root directory"));
  CO_TRY_VOID(check_roots_own(own.attributes(), true, fmt::format("/{}", kCorralDirectory)));
  CO_TRY_VOID(
      check_roots_own(services.attributes(), true, fmt::format("/{}/{}", kCorralDirectory, kServicesDirectory)));
  co_return services;
}

Task<Result<Service>> read_definition(Filesystem& filesystem, BlockNo directory, std::string name) {
  const std::string file = name + kDefinitionEnding;
  CO_TRY(const Found found, co_await Found::look_up(filesystem, directory, file));
  CO_TRY_VOID(check_roots_own(found.attributes(), false, file));
  if (found.attributes().size_bytes > kMostDefinitionBytes) co_return fail(EFBIG, "{} is too long", file);
  AlignedBuffer text(kMostDefinitionBytes);
  CO_TRY(const std::size_t bytes, co_await filesystem.operations().files.read(found.inode(), 0, text.span()));
  auto service = Service::parse(name, std::string_view(reinterpret_cast<const char*>(text.data()), bytes));
  if (!service) co_return std::unexpected(service.error().within(file));
  co_return service;
}

Task<Result<ServiceFile>> read_file(Filesystem& filesystem, BlockNo directory, std::string name) {
  ServiceFile file{.service = co_await read_definition(filesystem, directory, name)};
  if (!file.service && file.service.error().code() == ENOENT) co_return fail(ENOENT);
  const auto lock = co_await Found::look_up(filesystem, directory, name + kLockEnding);
  if (!lock && lock.error().code() != ENOENT) co_return std::unexpected(lock.error());
  if (lock) file.lock = lock->inode();
  if (!lock && file.service) file.service = fail(ENOENT, "{}{} is missing", name, kLockEnding);
  co_return file;
}
}  // namespace

Task<Result<ServiceFile>> read_service_file(Filesystem& filesystem, std::string name) {
  CO_TRY(const Found directory, co_await find_services_directory(filesystem));
  co_return co_await read_file(filesystem, directory.inode(), std::move(name));
}

Task<Result<std::map<std::string, ServiceFile>>> read_service_files(Filesystem& filesystem) {
  std::map<std::string, ServiceFile> files;
  const auto directory = co_await find_services_directory(filesystem);
  if (!directory && directory.error().code() == ENOENT) co_return files;
  if (!directory) co_return std::unexpected(directory.error());
  std::vector<std::string> names;
  CO_TRY_VOID(co_await filesystem.operations().names.list(
      directory->inode(), 0, [&names](std::string_view name, const DirectoryEntry&, DirectoryCookie) {
        const std::string_view service = name.substr(0, name.rfind('.'));
        if (name.ends_with(kDefinitionEnding) && is_service_name(service)) names.emplace_back(service);
        return names.size() < kMostServices;
      }));
  for (const std::string& name : names) {
    auto file = co_await read_file(filesystem, directory->inode(), name);
    if (file) {
      files.emplace(name, *std::move(file));
    } else if (file.error().code() != ENOENT) {  // it may just have been removed
      co_return std::unexpected(file.error());
    }
  }
  co_return files;
}

}  // namespace corral
