#include "tools/corral/cluster/service_store.h"

#include <cerrno>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <thread>

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

namespace corral {

namespace {
constexpr Duration kTryAgain = std::chrono::milliseconds(50);

std::unexpected<Error> failed(const std::string& what) {
  return fail(errno, "{}: {}", what, std::strerror(errno));
}

Result<FileDescriptor> open_at(int directory, const std::string& name, int flags) {
  FileDescriptor file(openat(directory, name.c_str(), flags | O_CLOEXEC | O_NOFOLLOW, 0600));
  if (!file && errno == ENOENT) return fail(ENOENT, "there is no service {}", name.substr(0, name.rfind('.')));
  if (!file) return failed(name);
  return file;
}

/// Opens a directory that only root can modify, and creates it if necessary.
Result<FileDescriptor> own_directory(int above, const char* name) {
  if (mkdirat(above, name, 0700) != 0 && errno != EEXIST) return failed(name);
  FileDescriptor directory(openat(above, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW));
  struct stat status{};
  if (!directory || fstat(directory.get(), &status) != 0) return failed(name);
  if (status.st_uid != 0 || (status.st_mode & (S_IWGRP | S_IWOTH)) != 0)
    return fail(EPERM, "{} is writable by users other than root", name);
  return directory;
}

Result<FileDescriptor> services_directory(const std::string& mount_point) {
  const FileDescriptor top(::open(mount_point.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!top) return failed(mount_point);
  TRY(const FileDescriptor own, own_directory(top.get(), kCorralDirectory));
  return own_directory(own.get(), kServicesDirectory);
}

Result<> write_whole(int directory, const std::string& name, const std::string& text) {
  TRY(const FileDescriptor file, open_at(directory, name, O_WRONLY | O_CREAT | O_TRUNC));
  if (::write(file.get(), text.data(), text.size()) != static_cast<ssize_t>(text.size()) || fsync(file.get()) != 0)
    return failed(name);
  return {};
}

Result<Service> read_stored_service(const std::string& name, const std::string& path) {
  TRY(const FileDescriptor file, open_at(AT_FDCWD, path, O_RDONLY | O_NONBLOCK));
  std::string text(kMostDefinitionBytes, '\0');
  const ssize_t got = ::read(file.get(), text.data(), text.size());
  if (got < 0) return failed(path);
  text.resize(static_cast<std::size_t>(got));
  return Service::parse(name, text);
}
}  // namespace

Result<Services> read_stored_services(const std::string& mount_point) {
  const auto directory = std::filesystem::path(mount_point) / kCorralDirectory / kServicesDirectory;
  Services services;
  std::error_code error;
  for (std::filesystem::directory_iterator at(directory, error), end; !error && at != end; at.increment(error)) {
    const std::string name = at->path().stem();
    if (at->path().extension() == kDefinitionEnding && is_service_name(name))
      services.emplace(name, read_stored_service(name, at->path()));
  }
  if (error && error.value() != ENOENT) return fail(error.value(), "{}: {}", directory.string(), error.message());
  return services;
}

Result<ServiceStore> ServiceStore::open(const std::string& mount_point) {
  TRY(FileDescriptor directory, services_directory(mount_point));
  TRY(FileDescriptor changes, open_at(directory.get(), kChangesFile, O_RDWR | O_CREAT));
  if (flock(changes.get(), LOCK_EX) != 0) return failed("waiting for another command");
  return ServiceStore(std::move(directory), std::move(changes));
}

Result<> ServiceStore::write(const Service& service) const {
  TRY_VOID(service.validate_fields());
  TRY_VOID(open_at(directory_.get(), service.name + kLockEnding, O_RDWR | O_CREAT));
  const std::string name = service.name + kDefinitionEnding;
  // A name that no service can have.
  const std::string temporary = ".new";
  TRY_VOID(write_whole(directory_.get(), temporary, service.text()));
  if (renameat(directory_.get(), temporary.c_str(), directory_.get(), name.c_str()) != 0 ||
      fsync(directory_.get()) != 0)
    return failed(name);
  return {};
}

Result<> ServiceStore::forget(const std::string& name) const {
  if (!is_service_name(name)) return fail(ENOENT, "there is no service \"{}\"", name);
  if (unlinkat(directory_.get(), (name + kDefinitionEnding).c_str(), 0) != 0)
    return errno == ENOENT ? fail(ENOENT, "there is no service {}", name) : failed(name);
  if (fsync(directory_.get()) != 0) return failed(name);
  return {};
}

Result<> ServiceStore::remove_lock(const std::string& name) const {
  // It may have been added again.
  if (faccessat(directory_.get(), (name + kDefinitionEnding).c_str(), F_OK, AT_SYMLINK_NOFOLLOW) == 0) return {};
  if (unlinkat(directory_.get(), (name + kLockEnding).c_str(), 0) != 0 && errno != ENOENT) return failed(name);
  return {};
}

Result<FileDescriptor> wait_until_free(const std::string& mount_point, const std::string& name, Duration limit) {
  TRY(const FileDescriptor directory, services_directory(mount_point));
  TRY(FileDescriptor lock, open_at(directory.get(), name + kLockEnding, O_RDWR));
  const SystemClock clock;
  const Time end = clock.now() + limit;
  while (flock(lock.get(), LOCK_EX | LOCK_NB) != 0) {
    if (errno != EWOULDBLOCK && errno != EINTR) return failed(name);
    if (clock.now() >= end) return fail(ETIMEDOUT, "service {} has not stopped yet", name);
    std::this_thread::sleep_for(kTryAgain);
  }
  return lock;
}

}  // namespace corral
