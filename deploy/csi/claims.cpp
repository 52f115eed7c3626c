#include "deploy/csi/claims.h"

#include <algorithm>
#include <array>
#include <cstdio>
#include <filesystem>
#include <thread>

#include <fcntl.h>
#include <fmt/ranges.h>
#include <nlohmann/json.hpp>
#include <openssl/sha.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "base/disk/byte_lock.h"
#include "base/fnv.h"
#include "deploy/csi/files.h"
#include "deploy/csi/status.h"
#include "deploy/csi/tree_copy.h"
#include "deploy/csi/tree_cursor.h"

namespace corral::csi {

namespace {

constexpr std::size_t kMostClaimNameBytes = 64;
constexpr const char* kRecordFile = "claim.json";
constexpr const char* kFailureFile = "failure";
/// No claim's name has a dot, so claims and snapshots can share the locks and `unfinished`.
constexpr std::string_view kSnapshotSuffix = ".snapshot";
constexpr const char* kCapacityLock = "capacity.lock";
/// A small copy ends within this time. After ABORTED, the caller repeats its request for a large one.
constexpr std::chrono::seconds kAwaitCopy(10);

bool is_snapshot(std::string_view name) {
  return name.ends_with(kSnapshotSuffix);
}

/// The path of a claim or snapshot in `kubernetes`.
std::string place_of(const std::string& name) {
  return (is_snapshot(name) ? "snapshots/" : "claims/") + name;
}

/// A snapshot cannot grow, so only what it holds counts against the volume's capacity.
std::int64_t committed_to(const std::string& name, const ClaimRecord& record) {
  return is_snapshot(name) ? record.used_bytes : record.capacity_bytes;
}

/// A hash starts with an underscore, so it never equals a plain name.
bool is_claim_name(std::string_view name) {
  return is_plain_name(name.substr(name.starts_with('_') ? 1 : 0), kMostClaimNameBytes);
}

/// A directory has one spelling, because its lock is named after it.
bool is_static_path(const std::string& path) {
  const std::string ended = path + "/";
  return !ended.contains("//") && !ended.contains("/./") && !ended.contains("/../") && !path.contains('\0') &&
         !ended.starts_with("/kubernetes/");
}

Result<> write_record(const FileDescriptor& claim, const ClaimRecord& record) {
  const nlohmann::json fields{{"capacity_bytes", record.capacity_bytes},
                              {"source", record.source},
                              {"name", record.name},
                              {"namespace", record.name_space},
                              {"access_modes", record.access_modes},
                              {"mount_options", record.mount_options},
                              {"overcommit", record.overcommit},
                              {"used_bytes", record.used_bytes},
                              {"taken_at", record.taken_at}};
  return replace_file(claim, kRecordFile, fields.dump() + "\n", 0600);
}

}  // namespace

Result<ClaimRecord> read_record(const FileDescriptor& claim, const std::string& name) {
  TRY(const FileDescriptor file, open_below(claim, kRecordFile, O_RDONLY));
  TRY(const std::string text, read_all(file));
  try {
    const nlohmann::json fields = nlohmann::json::parse(text);
    return ClaimRecord{fields.at("capacity_bytes").get<std::int64_t>(),
                       fields.at("source").get<std::string>(),
                       fields.value("name", ""),
                       fields.value("namespace", ""),
                       fields.value("access_modes", std::vector<std::string>()),
                       fields.value("mount_options", std::vector<std::string>()),
                       fields.value("overcommit", 0.0),
                       fields.value("used_bytes", std::int64_t{0}),
                       fields.value("taken_at", std::int64_t{0})};
  } catch (const nlohmann::json::exception& error) {
    return fail(EINVAL, "kubernetes/{}/{} is damaged: {}", place_of(name), kRecordFile, error.what());
  }
}

std::string file_name_for(const std::string& text) {
  if (is_plain_name(text, kMostClaimNameBytes)) return text;
  std::array<unsigned char, SHA256_DIGEST_LENGTH> digest{};
  SHA256(reinterpret_cast<const unsigned char*>(text.data()), text.size(), digest.data());
  return fmt::format("_{:02x}", fmt::join(digest, ""));
}

std::string data_path(const std::string& name) {
  return name.starts_with('/') ? name : "/kubernetes/claims/" + name + "/data";
}

ClaimId ClaimId::for_request(std::string volume, const std::string& requested) {
  return {std::move(volume), file_name_for(requested)};
}

ClaimId ClaimId::for_snapshot(std::string volume, const std::string& requested) {
  return {std::move(volume), file_name_for(requested).append(kSnapshotSuffix)};
}

std::optional<ClaimId> ClaimId::parse_snapshot(const std::string& text) {
  if (!is_snapshot(text)) return std::nullopt;
  std::optional<ClaimId> id = parse(text.substr(0, text.size() - kSnapshotSuffix.size()));
  if (!id || id->is_static()) return std::nullopt;
  id->name += kSnapshotSuffix;
  return id;
}

std::optional<ClaimId> ClaimId::parse(const std::string& text) {
  if (const std::size_t colon = text.find(":/"); colon != std::string::npos) {
    ClaimId id{text.substr(0, colon), text.substr(colon + 1)};
    if (!is_plain_name(id.volume, kMostVolumeNameBytes) || !is_static_path(id.name)) return std::nullopt;
    return id;
  }
  const std::size_t slash = text.find('/');
  if (slash == std::string::npos) return std::nullopt;
  ClaimId id{text.substr(0, slash), text.substr(slash + 1)};
  if (!is_plain_name(id.volume, kMostVolumeNameBytes) || !is_claim_name(id.name)) return std::nullopt;
  return id;
}

/// Closing the file is not enough: a child of another thread shares it between its fork and its exec.
ClaimLock::~ClaimLock() {
  const struct flock everything = lock_on_bytes(F_UNLCK, 0, 0);
  if (file_) fcntl(file_.get(), F_OFD_SETLK, &everything);
}

Result<Claims> Claims::open(SharedVolume& volume) {
  TRY_VOID(volume.open_root());
  return open_mounted(volume);
}

Result<Claims> Claims::open_mounted(SharedVolume& volume) {
  Claims claims(volume);
  TRY(claims.root_, volume.open_if_mounted());
  TRY(claims.top_, make_directory(claims.root_, "kubernetes"));
  TRY(claims.claims_, make_directory(claims.top_, "claims"));
  TRY(claims.unfinished_, make_directory(claims.top_, "unfinished"));
  return claims;
}

Result<FileDescriptor> Claims::open_lock_file() const {
  return open_below(top_, "lock", O_RDWR | O_CREAT, 0600);
}

Result<FileDescriptor> Claims::open_owner(const std::string& name, int flags) const {
  const mode_t mode = (flags & O_CREAT) != 0 ? 0600 : 0;
  if (!name.starts_with('/')) return open_below(claims_, name + "/owner", flags, mode);
  if (mode != 0) TRY_VOID(make_directory(top_, "static"));
  return open_below(top_, "static/" + file_name_for(name), flags, mode);
}

Result<ClaimLock> Claims::take_lock(const std::string& name, short type, int command) const {
  // Every change takes this lock, so none reaches a directory that the driver has not made.
  if (name.starts_with('/'))
    return refuse(Status::invalid_argument, "{} is a static volume, which the driver does not delete, resize or copy",
                  name);
  TRY(FileDescriptor file, open_lock_file());
  const struct flock byte = lock_on_bytes(type, fnv1a(name) >> 2);
  if (fcntl(file.get(), command, &byte) == 0) return ClaimLock(std::move(file));
  if (errno != EAGAIN && errno != EACCES) return fail_errno("locking the claim {}", name);
  return refuse(Status::aborted, "another operation on {} is still running", name);
}

Result<ClaimLock> Claims::lock(const std::string& name) const {
  return take_lock(name, F_WRLCK, F_OFD_SETLK);
}

Result<ClaimLock> Claims::lock_shared(const std::string& name) const {
  return take_lock(name, F_RDLCK, F_OFD_SETLK);
}

Result<ClaimLock> Claims::lock_after_copy(const std::string& name, decltype(&Claims::lock) how) const {
  const auto give_up = std::chrono::steady_clock::now() + kAwaitCopy;
  for (;; std::this_thread::sleep_for(std::chrono::milliseconds(50))) {
    Result<ClaimLock> taken = (this->*how)(name);
    const bool is_busy = !taken && status_of(taken.error()) == Status::aborted;
    if (!is_busy || !is_snapshot(name) || std::chrono::steady_clock::now() > give_up) return taken;
  }
}

Result<FileDescriptor> Claims::open_records(const std::string& name) const {
  return name.starts_with('/') ? make_directory(top_, "static") : open_claim(name);
}

Result<FileDescriptor> Claims::open_claim(const std::string& name) const {
  Result<FileDescriptor> claim = open_directory(top_, place_of(name));
  if (claim || !is_gone(claim.error())) return claim;
  return refuse(Status::not_found, "volume {} has no {} {}", volume_->settings().name,
                is_snapshot(name) ? "snapshot" : "claim", name);
}

Result<ClaimRecord> Claims::record(const std::string& name) const {
  TRY(const FileDescriptor claim, open_claim(name));
  return read_record(claim, name);
}

Result<FileDescriptor> Claims::open_data(const std::string& name) const {
  if (name.starts_with('/')) {
    Result<FileDescriptor> data = open_directory(root_, name.substr(1));
    if (data || (!is_gone(data.error()) && data.error().code() != ENOTDIR && data.error().code() != ELOOP)) return data;
    return refuse(Status::not_found, "volume {} has no directory {}; symlinks are not followed",
                  volume_->settings().name, name);
  }
  TRY(const FileDescriptor claim, open_claim(name));
  return open_directory(claim, "data");
}

Result<CloneSource> Claims::open_source(const ClaimLock& /*lock*/, const std::string& name) const {
  CloneSource source;
  TRY(source.directory, open_claim(name));
  TRY(source.record, read_record(source.directory, name));
  const Result<FileDescriptor> data = open_directory(source.directory, "data");
  if (!data && is_snapshot(name) && is_gone(data.error()))
    return refuse(Status::failed_precondition, "the snapshot {} has failed, and holds no data; use another", name);
  if (!data) return std::unexpected(data.error());
  TRY(const Usage usage, usage_of(*data));
  source.used_bytes = static_cast<std::int64_t>(usage.bytes);
  return source;
}

Result<> CloneSource::switch_to_view(VolumeViews& views, const std::string& name) {
  TRY(view, views.take());
  TRY(directory, open_directory(view->root, "kubernetes/" + place_of(name)));
  return {};
}

Result<> Claims::set_limit(const ClaimLock& lock, const std::string& claim, std::int64_t bytes) const {
  const Host& host = volume_->host();
  return host.run({.words = {host.program("corral"), "quota", "set", volume_->mount_point(), "directory",
                             "kubernetes/" + claim + "/data", "--limit", std::to_string(bytes)},
                   .inherited = lock.descriptor()});
}

Result<std::map<std::string, ClaimRecord>> Claims::records_in(const std::string& directory) const {
  TRY(const std::set<std::string> names, names_in(top_, directory));
  std::map<std::string, ClaimRecord> records;
  for (const std::string& name : names) {
    Result<ClaimRecord> found =
        open_directory(top_, fmt::format("{}/{}", directory, name)).and_then([&name](const FileDescriptor& claim) {
          return read_record(claim, name);
        });
    if (!found && !is_gone(found.error())) return std::unexpected(found.error());
    if (found) records.emplace(name, *std::move(found));
  }
  return records;
}

/// `unfinished` comes first, so a claim that is completed meanwhile is found at least once.
Result<std::int64_t> Claims::uncommitted_bytes(double overcommit, const std::string& except) const {
  std::map<std::string, std::int64_t> sizes;
  for (const std::string directory : {"unfinished", "claims", "snapshots"}) {
    TRY(const auto records, records_in(directory));
    for (const auto& [name, record] : records)
      if (name != except) sizes[name] = committed_to(name, record);
  }
  TRY(const Space all, space());
  auto left = static_cast<std::int64_t>(std::min(overcommit * static_cast<double>(all.total_bytes), 0x1p62));
  for (const auto& [name, bytes] : sizes)
    left -= bytes;
  return left;
}

/// A copy that fills the volume would give ENOSPC to the pods of all claims. Running copies count in full.
Result<> Claims::check_copy_fits(const ClaimRecord& record) const {
  TRY(const auto running, records_in("unfinished"));
  TRY(const Space all, space());
  std::int64_t promised = 0;
  for (const auto& [name, other] : running)
    promised += other.used_bytes;
  if (record.used_bytes + promised <= all.free_bytes) return {};
  return refuse(Status::resource_exhausted,
                "a copy of {} needs {} MiB, but volume {} has {} MiB free, and running copies need {} MiB; delete "
                "files, or run corral grow",
                record.source, record.used_bytes >> 20, volume_->settings().name, all.free_bytes >> 20, promised >> 20);
}

Result<ClaimLock> Claims::admit(const std::string& name, const ClaimRecord& record, bool is_copy) const {
  if (record.overcommit == 0 && !is_copy) return ClaimLock(FileDescriptor());
  TRY(ClaimLock alone, take_lock(kCapacityLock, F_WRLCK, F_OFD_SETLKW));
  if (is_copy) TRY_VOID(check_copy_fits(record));
  if (record.overcommit == 0) return alone;
  TRY(const std::int64_t left, uncommitted_bytes(record.overcommit, name));
  const std::int64_t wanted = committed_to(name, record);
  if (wanted <= left) return alone;
  return refuse(Status::resource_exhausted,
                "{} needs {} MiB, but the storage class's overcommit of {} leaves {} MiB on volume {}; delete claims "
                "or snapshots, or run corral grow",
                name, wanted >> 20, record.overcommit, std::max<std::int64_t>(left, 0) >> 20, volume_->settings().name);
}

Result<> Claims::reserve(const ClaimLock& lock, const std::string& name, const ClaimRecord& record) const {
  TRY_VOID(remove_tree(unfinished_, name));
  TRY(const ClaimLock admitted, admit(name, record, !record.source.empty()));
  Result<> reserved = make_directory(unfinished_, name).and_then([&record](const FileDescriptor& claim) {
    return write_record(claim, record);
  });
  if (!reserved) discard(lock, name);
  return reserved;
}

void Claims::discard(const ClaimLock& /*lock*/, const std::string& name) const {
  std::ignore = remove_tree(unfinished_, name);
}

/// The fsync after the rename also makes the copy durable: a journal commits its transactions in order, each after its
/// file data.
Result<> Claims::build(const ClaimLock& lock, const std::string& name, const ClaimRecord& record,
                       const CloneSource* source) const {
  TRY(const FileDescriptor claim, open_directory(unfinished_, name));
  TRY(const FileDescriptor data, make_directory(claim, "data"));
  // Pods run as any user. The claim's directory keeps the host's users out.
  if (fchmod(data.get(), 0777) != 0) return fail_errno("chmod");
  if (source != nullptr) {
    // A full source has overshot its limit, and must still fit.
    TRY_VOID(set_limit(lock, "unfinished/" + name, record.capacity_bytes + source->record.capacity_bytes));
    if (const Result<> copied = copy_tree(source->directory, claim, "data"); !copied)
      return std::unexpected(copied.error().within("copying " + record.source));
  }
  TRY_VOID(set_limit(lock, "unfinished/" + name, record.capacity_bytes));
  if (is_snapshot(name)) {
    TRY(const FileDescriptor snapshot, open_claim(name));
    return move_durably(claim, "data", snapshot, "data");
  }
  return move_durably(unfinished_, name, claims_, name);
}

Result<> Claims::complete(const ClaimLock& lock, const std::string& name, const ClaimRecord& record,
                          const CloneSource* source) const {
  Result<> built = build(lock, name, record, source);
  discard(lock, name);
  return built;
}

Result<> Claims::record_cut(const ClaimLock& /*lock*/, const std::string& name, const ClaimRecord& record) const {
  TRY(const FileDescriptor snapshots, make_directory(top_, "snapshots"));
  TRY(const FileDescriptor reserved, open_directory(unfinished_, name));
  TRY(const FileDescriptor cut, make_directory(reserved, "cut"));
  TRY_VOID(write_record(cut, record));
  return move_durably(reserved, "cut", snapshots, name);
}

void Claims::record_failure(const ClaimLock& /*lock*/, const std::string& name, const Error& reason) const {
  if (const Result<FileDescriptor> snapshot = open_claim(name))
    std::ignore = replace_file(*snapshot, kFailureFile, reason.describe(), 0600);
}

Result<StoredSnapshot> Claims::snapshot(const std::string& name) const {
  TRY(const FileDescriptor directory, open_claim(name));
  Result<ClaimRecord> found = read_record(directory, name);
  if (!found && is_gone(found.error())) return refuse(Status::not_found, "the snapshot {} has been deleted", name);
  if (!found) return std::unexpected(found.error());
  const Result<FileDescriptor> data = open_directory(directory, "data");
  if (!data && !is_gone(data.error())) return std::unexpected(data.error());
  return StoredSnapshot{*std::move(found), data.has_value(),
                        open_below(directory, kFailureFile, O_RDONLY).and_then(read_all).value_or("")};
}

Result<std::set<std::string>> Claims::snapshot_names() const {
  return names_in(top_, "snapshots");
}

/// The fsync of any directory commits this node's journal. Another node's changes were committed before they showed
/// here.
Result<> Claims::make_durable() const {
  return sync_file(claims_);
}

/// The limit comes first, so the record never promises more than the quota allows.
Result<> Claims::resize(const ClaimLock& lock, const std::string& name, const ClaimRecord& record) const {
  TRY(const FileDescriptor claim, open_claim(name));
  TRY(const ClaimRecord old, read_record(claim, name));
  TRY(const ClaimLock admitted,
      admit(name, record.capacity_bytes > old.capacity_bytes ? record : ClaimRecord(), false));
  TRY_VOID(set_limit(lock, "claims/" + name, record.capacity_bytes));
  return write_record(claim, record);
}

Result<> Claims::remove(const ClaimLock&, const std::string& name) const {
  TRY_VOID(remove_tree(unfinished_, name));
  if (renameat(top_.get(), place_of(name).c_str(), unfinished_.get(), name.c_str()) != 0 && errno != ENOENT)
    return fail_errno("deleting {}", name);
  TRY_VOID(remove_tree(unfinished_, name));
  return sync_file(unfinished_);
}

Result<> Claims::collect_garbage() const {
  TRY(const std::set<std::string> names, names_in(top_, "unfinished"));
  Result<> outcome;
  for (const std::string& name : names)
    if (const Result<ClaimLock> unused = lock(name); unused)
      if (const Result<> removed = remove_tree(unfinished_, name); !removed)
        outcome = std::unexpected(removed.error().within("removing kubernetes/unfinished/" + name));
  return outcome;
}

Result<Claims::Space> Claims::space() const {
  struct statvfs counters{};
  if (fstatvfs(top_.get(), &counters) != 0) return fail_errno("statfs of {}", volume_->mount_point());
  return Space{static_cast<std::int64_t>(counters.f_blocks * counters.f_frsize),
               static_cast<std::int64_t>(counters.f_bavail * counters.f_frsize)};
}

std::optional<std::string> claim_shown_by(const MountEntry& mount) {
  std::string name = std::filesystem::path(mount.root).parent_path().filename();
  if (!is_claim_name(name) || !shows_live_claim(mount, name)) return std::nullopt;
  return name;
}

bool shows_live_claim(const MountEntry& mount, const std::string& name) {
  return mount.is_corral() && mount.root == data_path(name);
}

bool shows_claim(const MountEntry& mount, const std::string& name) {
  // A static volume may have been renamed to anything.
  if (name.starts_with('/')) return mount.is_corral() && mount.root != "/" && !mount.root.starts_with("/kubernetes/");
  // The kernel appends "//deleted" to a root whose dentry is no longer valid.
  return mount.is_corral() && mount.root.starts_with("/kubernetes/") &&
         (mount.root + "/").contains("/" + name + "/data/");
}

}  // namespace corral::csi
