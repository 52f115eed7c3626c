#include "fs/mount/console/mount_commands.h"

#include <algorithm>
#include <chrono>
#include <limits>
#include <optional>
#include <ranges>
#include <vector>

#include <nlohmann/json.hpp>

#include "fs/control/control_socket.h"
#include "fs/core/file_extents.h"
#include "fs/core/journal_addition.h"
#include "fs/core/projects.h"
#include "fs/core/space/quota_table.h"

namespace corral {

using nlohmann::json;

namespace {

constexpr std::uint64_t kPatienceMs = 60'000;
constexpr std::uint64_t kLongestPatienceMs = 86'400'000;
constexpr std::uint64_t kLongestFreezeSeconds = 365 * 86'400;
constexpr std::uint64_t kEverything = std::numeric_limits<std::uint64_t>::max();

/// A number of the request; none where it is not named.
Result<std::optional<std::uint64_t>> number_in(const json& request, const char* field) {
  const auto found = request.find(field);
  if (found == request.end()) return std::nullopt;
  const bool negative = found->is_number_integer() && !found->is_number_unsigned() && found->get<std::int64_t>() < 0;
  if (!found->is_number_integer() || negative)
    return fail(EINVAL, "\"{}\" must be a number that is not negative", field);
  return found->get<std::uint64_t>();
}

const char* name_of(QuotaKind kind) {
  return kind == QuotaKind::user ? "user" : "group";
}

Result<QuotaKind> quota_kind_in(const json& request) {
  for (const QuotaKind kind : {QuotaKind::user, QuotaKind::group})
    if (request.contains("kind") && request["kind"] == name_of(kind)) return kind;
  return fail(EINVAL, "\"kind\" must be \"user\", \"group\" or \"directory\"");
}

const char* name_of(QuotaMode mode) {
  switch (mode) {
    case QuotaMode::off:
      return "off";
    case QuotaMode::account:
      return "account";
    case QuotaMode::on:
      return "on";
  }
  return "";
}

json describe_project(const ondisk::ProjectRecord& record) {
  return {{"id", record.id.value()},
          {"inode", record.top.addr.value()},
          {"used_blocks", static_cast<std::int64_t>(record.blocks.value())},
          {"limit_blocks", record.block_limit.value()},
          {"used_inodes", static_cast<std::int64_t>(record.inodes.value())},
          {"limit_inodes", record.inode_limit.value()},
          {"complete", record.is_complete()}};
}

/// Increments the inode's lookup count. A path is resolved without following symlinks.
Task<Result<BlockNo>> look_up_directory(Filesystem& filesystem, const json& request) {
  Operations& operations = filesystem.operations();
  CO_TRY(const auto inode, number_in(request, "inode"));
  const auto given = request.find("path");
  if (inode.has_value() == (given != request.end() && given->is_string()))
    co_return fail(EINVAL, R"(either "inode" or "path" must name the directory)");
  CO_TRY(Entry at, co_await operations.names.lookup_handle(inode ? BlockNo(*inode) : filesystem.root(), std::nullopt));
  const std::string path = inode ? "" : given->get<std::string>();
  for (const auto part : std::views::split(path, '/')) {
    const std::string name(part.begin(), part.end());
    if (name.empty()) continue;
    const BlockNo directory = at.attributes.inode;
    Result<Entry> next =
        co_await (name == ".." ? operations.names.lookup_parent(directory) : operations.names.lookup(directory, name));
    operations.inodes.forget(directory, 1);
    CO_TRY(at, std::move(next));
  }
  co_return at.attributes.inode;
}

}  // namespace

MountCommands::MountCommands(Filesystem& filesystem, std::string directory, ClusterNode* node)
    : filesystem_(filesystem), directory_(std::move(directory)), node_(node), gate_(filesystem.volume().executor) {}

bool MountCommands::knows(const json& request) {
  const std::string command = command_of(request);
  return command == "trim" || command == "quota-report" || command == "quota-set" || command == "quota-remove" ||
         command == "grow" || command == "add-journals" || command == "freeze" || command == "thaw" ||
         command == "extents" || command == "commit";
}

Task<Result<json>> MountCommands::run(json request, std::stop_token stop) {
  const std::optional<Gate::Pass> pass = gate_.enter();
  if (!pass) co_return fail(ECANCELED, "{}: the volume is being unmounted", directory_);
  const Volume& volume = filesystem_.volume();
  if (volume.withdrawn) co_return fail(EIO, "{}: the filesystem has withdrawn: {}", directory_, volume.withdraw_reason);
  // The command stops when the client goes away or the mount ends, whichever comes first.
  std::stop_source either;
  const auto end = [&either] { either.request_stop(); };
  const std::stop_callback client_gone(stop, end);
  const std::stop_callback mount_ends(ending_.get_token(), end);
  auto answer = co_await dispatch(request, either.get_token());
  if (!answer && ending_.stop_requested() && answer.error().code() == ECANCELED)
    co_return fail(ECANCELED, "{}: the volume is being unmounted; the command was interrupted", directory_);
  co_return answer;
}

Task<Result<json>> MountCommands::dispatch(const json& request, std::stop_token stop) {
  const std::string command = command_of(request);
  if (command == "trim") co_return co_await trim(request, std::move(stop));
  if (command == "extents") co_return co_await report_extents(request);
  if (command == "quota-report") co_return co_await report_quotas();
  const bool of_directory = request.contains("kind") && request["kind"] == "directory";
  if (command == "quota-remove" || (command == "quota-set" && of_directory))
    co_return co_await change_directory_quota(request, std::move(stop));
  if (command == "quota-set") co_return co_await set_quota(request);
  if (command == "grow") co_return co_await grow(request, std::move(stop));
  if (command == "add-journals") co_return co_await add_journals(request, std::move(stop));
  if (command == "freeze") co_return co_await freeze(request, std::move(stop));
  if (command == "thaw") co_return co_await thaw();
  if (command == "commit") {
    CO_TRY_VOID(co_await filesystem_.operations().sync());
    co_return json::object();
  }
  co_return fail(EINVAL, "invalid command operation code");
}

Task<void> MountCommands::end() {
  ending_.request_stop();
  co_await gate_.close();
}

Task<Result<json>> MountCommands::trim(const json& request, std::stop_token stop) {
  CO_TRY(const auto start, number_in(request, "start"));
  CO_TRY(const auto length, number_in(request, "length"));
  CO_TRY(const auto minimum, number_in(request, "minimum"));
  // The blocks of a file that was just deleted can be discarded only after a commit.
  if (filesystem_.volume().writable()) CO_TRY_VOID(co_await filesystem_.journal()->flush());
  SkippedGroups skipped;
  CO_TRY(const std::uint64_t bytes,
         co_await filesystem_.allocator().trim(start.value_or(0), length.value_or(kEverything), minimum.value_or(0),
                                               std::move(stop), &skipped));
  co_return json{{"bytes_trimmed", bytes}, {"groups_blocked", skipped.blocked}, {"groups_damaged", skipped.damaged}};
}

Task<Result<json>> MountCommands::report_extents(const json& request) {
  CO_TRY(const auto inode, number_in(request, "inode"));
  CO_TRY(const auto first, number_in(request, "first"));
  if (!inode) co_return fail(EINVAL, R"("inode" must name the file)");
  CO_TRY(const FileExtents part, co_await list_extents(filesystem_, BlockNo(*inode), FileBlock(first.value_or(0))));
  json extents = json::array();
  for (const MappedRun& run : part.extents)
    extents.push_back({run.first.value, run.start.value, run.length});
  json reply{{"block_size", filesystem_.volume().geometry.block_size()},
             {"size_bytes", part.size_bytes},
             {"stuffed", part.is_stuffed},
             {"extents", std::move(extents)}};
  if (part.next) reply["next"] = part.next->value;
  co_return reply;
}

Task<Result<json>> MountCommands::report_quotas() {
  CO_TRY(const std::vector<QuotaRecord> records, co_await filesystem_.allocator().quota().records());
  json list = json::array();
  for (const QuotaRecord& record : records)
    list.push_back({{"kind", name_of(record.kind)},
                    {"id", record.id},
                    {"used_blocks", record.figures.used},
                    {"limit_blocks", record.figures.limit},
                    {"warn_blocks", record.figures.warn}});
  CO_TRY(const std::vector<NamedProject> projects, co_await filesystem_.projects().list());
  json directories = json::array();
  for (const NamedProject& project : projects) {
    directories.push_back(describe_project(project.record));
    directories.back()["path"] = project.path;
  }
  co_return json{{"block_size", filesystem_.volume().geometry.block_size()},
                 {"quota", name_of(filesystem_.volume().options.quota)},
                 {"records", std::move(list)},
                 {"directories", std::move(directories)}};
}

Task<Result<json>> MountCommands::change_directory_quota(const json& request, std::stop_token stop) {
  const ondisk::Geometry& geometry = filesystem_.volume().geometry;
  ProjectLimits limits;
  CO_TRY(limits.blocks, number_in(request, "limit"));
  CO_TRY(limits.inodes, number_in(request, "inodes"));
  if (limits.blocks) limits.blocks = geometry.blocks_for(*limits.blocks);
  CO_TRY(const BlockNo directory, co_await look_up_directory(filesystem_, request));
  Result<json> reply = json::object();
  if (command_of(request) == "quota-remove") {
    const Result<> removed = co_await filesystem_.projects().remove(directory, std::move(stop));
    if (!removed) reply = std::unexpected(removed.error());
  } else {
    std::uint64_t linked_outside = 0;
    const auto record = co_await filesystem_.projects().set(directory, limits, std::move(stop), &linked_outside);
    reply = record ? Result<json>(describe_project(*record)) : std::unexpected(record.error());
    if (reply) (*reply)["linked_outside"] = linked_outside;
  }
  filesystem_.operations().inodes.forget(directory, 1);
  if (reply) (*reply)["block_size"] = geometry.block_size();
  co_return reply;
}

Task<Result<json>> MountCommands::set_quota(const json& request) {
  CO_TRY(const QuotaKind kind, quota_kind_in(request));
  CO_TRY(const auto id, number_in(request, "id"));
  CO_TRY(auto limit, number_in(request, "limit"));
  CO_TRY(auto warn, number_in(request, "warn"));
  if (!id || *id > std::numeric_limits<std::uint32_t>::max())
    co_return fail(EINVAL, "\"id\" must be the number of a user or group");
  for (auto* bytes : {&limit, &warn})
    if (*bytes) *bytes = filesystem_.volume().geometry.blocks_for(**bytes);
  const auto number = static_cast<std::uint32_t>(*id);
  CO_TRY_VOID(co_await filesystem_.allocator().quota().set_limits({kind, number}, limit, warn));
  CO_TRY(const QuotaFigures figures, co_await filesystem_.allocator().quota().figures({kind, number}));
  co_return json{{"block_size", filesystem_.volume().geometry.block_size()},
                 {"quota", name_of(filesystem_.volume().options.quota)},
                 {"limit_blocks", figures.limit},
                 {"warn_blocks", figures.warn}};
}

Task<Result<json>> MountCommands::grow(const json& request, std::stop_token stop) {
  const bool dry_run = request.contains("dry_run") && request["dry_run"] == true;
  CO_TRY(VolumeGrowth growth, co_await filesystem_.allocator().grow(true, stop));
  if (!dry_run && growth.groups != 0) {
    if (node_ != nullptr)
      CO_TRY_VOID(co_await node_->wait_until_all_see(filesystem_.volume().device.geometry().size_bytes));
    CO_TRY(growth, co_await filesystem_.allocator().grow(false, std::move(stop)));
  }
  co_return json{{"block_size", filesystem_.volume().geometry.block_size()},
                 {"groups", growth.groups},
                 {"blocks", growth.blocks},
                 {"total_blocks", growth.total_blocks},
                 {"spare_blocks", growth.spare_blocks}};
}

Task<Result<json>> MountCommands::add_journals(const json& request, std::stop_token stop) {
  CO_TRY(const auto count, number_in(request, "count"));
  CO_TRY(const auto mebibytes, number_in(request, "mebibytes"));
  CO_TRY(const AddedJournals added,
         co_await corral::add_journals(filesystem_, count.value_or(1), mebibytes.value_or(0), std::move(stop)));
  co_return json{{"first", added.first}, {"count", added.count}, {"mebibytes", added.mebibytes}};
}

Task<Result<json>> MountCommands::freeze(const json& request, std::stop_token stop) {
  CO_TRY(const auto timeout_ms, number_in(request, "timeout_ms"));
  const std::chrono::milliseconds patience(std::min(timeout_ms.value_or(kPatienceMs), kLongestPatienceMs));
  CO_TRY(const auto seconds, number_in(request, "seconds"));
  std::optional<std::chrono::seconds> at_most;
  if (seconds) at_most.emplace(std::min<std::uint64_t>(*seconds, kLongestFreezeSeconds));
  const Result<> frozen = co_await filesystem_.freezer().freeze(patience, stop, at_most);
  if (!frozen && frozen.error().code() != EBUSY) co_return std::unexpected(frozen.error());
  if (!frozen) co_return json{{"changed", false}, {"message", frozen.error().message()}};
  if (!stop.stop_requested()) {
    json answer = {{"changed", true}};
    if (at_most) answer["seconds"] = at_most->count();
    co_return answer;
  }
  // No operator would know that it is frozen: the client has gone, or the mount ends.
  CO_TRY_VOID(co_await filesystem_.freezer().thaw());
  co_return fail(ECANCELED, "{}: freezing was interrupted", directory_);
}

Task<Result<json>> MountCommands::thaw() {
  const Result<> thawed = co_await filesystem_.freezer().thaw();
  if (!thawed && thawed.error().code() != EINVAL) co_return std::unexpected(thawed.error());
  if (!thawed) co_return json{{"changed", false}, {"message", thawed.error().message()}};
  co_return json{{"changed", true}};
}

}  // namespace corral
