#include "deploy/csi/published_claims.h"

#include <algorithm>

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>

#include "deploy/csi/claims.h"
#include "deploy/csi/files.h"
#include "deploy/csi/status.h"
#include "deploy/csi/tree_cursor.h"

namespace corral::csi {

namespace {

constexpr const char* kUseSuffix = ".use";
constexpr const char* kEvictableFile = "evictable";

}  // namespace

/// A file has the letter of the use, and then the claim's name.
Result<PublishedClaims> PublishedClaims::lock(const std::string& directory, Wait wait) {
  PublishedClaims claims;
  if (mkdir(directory.c_str(), 0700) != 0 && errno != EEXIST) return fail_errno("creating {}", directory);
  claims.directory_ = FileDescriptor(open(directory.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
  if (!claims.directory_ || flock(claims.directory_.get(), LOCK_EX | (wait == Wait::yes ? 0 : LOCK_NB)) != 0)
    return fail_errno("locking {}", directory);
  TRY(const std::set<std::string> names, names_in(claims.directory_, "."));
  claims.is_evictable_ = names.contains(kEvictableFile);
  for (const std::string& name : names) {
    if (!name.ends_with(kUseSuffix)) continue;
    TRY(const FileDescriptor file, open_below(claims.directory_, name, O_RDONLY));
    TRY(const std::string text, read_all(file));
    if (text.find_first_of("sxigc") != 0 || file_name_for(text.substr(1)) + kUseSuffix != name)
      return fail(EINVAL, "{}/{} is damaged; drain this node, and remove the file", directory, name);
    // Release 0.4.0 had two more letters for a claim of unknown use.
    claims.uses_[text.substr(1)] = text[0] == 'g' || text[0] == 'c' ? Use::unknown : static_cast<Use>(text[0]);
  }
  return claims;
}

/// A child of another thread may share the descriptor, so closing it would not unlock.
PublishedClaims::~PublishedClaims() {
  if (directory_) flock(directory_.get(), LOCK_UN);
}

bool PublishedClaims::any_kept() const {
  return std::ranges::any_of(uses_, [this](const auto& claim) { return is_kept(claim.second); });
}

bool PublishedClaims::any_revoked() const {
  return std::ranges::any_of(uses_, [this](const auto& claim) { return is_revoked(claim.second); });
}

Result<> PublishedClaims::set_evictable(bool is_evictable) {
  if (is_evictable) TRY_VOID(replace_file(directory_, kEvictableFile, "", 0600));
  if (!is_evictable && unlinkat(directory_.get(), kEvictableFile, 0) != 0)
    return fail_errno("removing the host's file {}", kEvictableFile);
  is_evictable_ = is_evictable;
  return {};
}

Result<> PublishedClaims::set(const std::string& name, Use use) {
  if (uses_.contains(name) && uses_[name] == use) return {};
  TRY_VOID(replace_file(directory_, file_name_for(name) + kUseSuffix, static_cast<char>(use) + name, 0600));
  uses_[name] = use;
  return {};
}

Result<> PublishedClaims::remove(const std::string& name) {
  if (unlinkat(directory_.get(), (file_name_for(name) + kUseSuffix).c_str(), 0) != 0 && errno != ENOENT)
    return fail_errno("removing the host's record of {}", name);
  uses_.erase(name);
  return {};
}

}  // namespace corral::csi
