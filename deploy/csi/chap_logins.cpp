#include "deploy/csi/chap_logins.h"

#include <fcntl.h>

#include "deploy/csi/files.h"
#include "deploy/csi/status.h"

namespace corral::csi {

namespace {
/// A value that was made with echo(1) ends in a newline. kubelet's files are symlinks.
Result<std::string> read_secret_key(const VolumeSettings& volume, const char* key) {
  const std::string path = volume.chap + "/" + key;
  const FileDescriptor file(open(path.c_str(), O_RDONLY | O_CLOEXEC));
  if (!file) return fail_errno("the CHAP Secret of volume {} needs the key {}: {}", volume.name, key, path);
  TRY(std::string value, read_all(file));
  value.erase(value.find_last_not_of("\r\n") + 1);
  if (value.empty()) return fail(EINVAL, "the key {} of the CHAP Secret of volume {} is empty", key, volume.name);
  return value;
}
}  // namespace

Result<ChapLogins> ChapLogins::read(std::span<const VolumeSettings> volumes) {
  ChapLogins all;
  for (const VolumeSettings& volume : volumes) {
    if (volume.chap.empty()) continue;
    Login& login = all.logins_[volume.name];
    TRY(login.user, read_secret_key(volume, "username"));
    TRY(login.secret, read_secret_key(volume, "password"));
  }
  return all;
}

Result<> ChapLogins::install(const Host& host, std::span<VolumeSettings> volumes) const {
  const std::string path = host.path("chap");
  const FileDescriptor directory(open(path.c_str(), O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC));
  if (!directory) return fail_errno("{}", path);
  for (VolumeSettings& volume : volumes) {
    const auto login = logins_.find(volume.name);
    if (login == logins_.end()) continue;
    TRY_VOID(replace_file(directory, volume.name, login->second.secret + "\n", 0600));
    volume.device.insert(std::string_view("iscsi://").size(),
                         fmt::format("{}%{}/{}@", login->second.user, path, volume.name));
  }
  return {};
}

}  // namespace corral::csi
