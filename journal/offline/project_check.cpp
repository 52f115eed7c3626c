#include "journal/offline/project_check.h"

#include <algorithm>
#include <functional>
#include <map>
#include <set>
#include <utility>

#include <dirent.h>

#include "base/ondisk/project.h"

namespace corral {

namespace {

constexpr std::uint64_t kLargestChangeFileBytes = 64U << 20;

class ProjectChecker {
 public:
  ProjectChecker(const VolumeReader& volume, std::stop_token stop) : volume_(volume), stop_(std::move(stop)) {}

  Task<Result<ProjectCheck>> run(std::span<const BlockNo> unlinked) {
    CO_TRY_VOID(co_await read_records());
    if (projects_.empty()) co_return ProjectCheck{};
    CO_TRY_VOID(co_await add_changes());
    CO_TRY_VOID(co_await walk());
    for (const auto& [address, file] : linked_files_)
      count(file);
    for (const BlockNo address : unlinked) {
      CO_TRY(const OfflineInode inode, co_await volume_.read_inode(address));
      const Counted orphan = counted(inode, live(ondisk::project_of(inode.dinode())));
      if (CheckedProject* project = project_with_top(inode)) project->has_top = true;
      count(orphan);
    }
    for (auto& [id, project] : projects_)
      result_.projects.push_back(std::move(project));
    co_return std::move(result_);
  }

 private:
  struct Counted {
    MisplacedInode inode;
    std::uint32_t label = 0;  ///< the project that it is in now
    std::int64_t blocks = 0;
  };
  struct Pending {
    BlockNo address;
    std::uint32_t project = 0;  ///< of its directory
    std::string path;           ///< only for directories
  };

  static void add(ProjectUsage& usage, std::int64_t blocks, std::int64_t inodes) {
    // The values are untrusted, so the sums wrap.
    usage.blocks =
        static_cast<std::int64_t>(static_cast<std::uint64_t>(usage.blocks) + static_cast<std::uint64_t>(blocks));
    usage.inodes =
        static_cast<std::int64_t>(static_cast<std::uint64_t>(usage.inodes) + static_cast<std::uint64_t>(inodes));
  }

  Task<Result<>> read_records() {
    const auto file = co_await volume_.system_file(ondisk::kProjectFileName);
    if (!file && file.error().code() == ENOENT) co_return Result<>{};
    if (!file) co_return std::unexpected(file.error());
    constexpr std::size_t kRecordBytes = sizeof(ondisk::ProjectRecord);
    CO_TRY(const auto bytes, co_await volume_.read_contents(*file, ondisk::kProjectIdStep * kRecordBytes));
    for (std::size_t number = 1; number < bytes.size() / kRecordBytes; ++number) {
      const auto& record = ondisk::view<ondisk::ProjectRecord>(bytes, number * kRecordBytes);
      if (!record.in_use() || ondisk::record_of_project(record.id) != number) continue;
      tops_[{record.top.addr, record.top.formal_ino}] = record.id;
      projects_[record.id] = {.id = record.id,
                              .complete = record.is_complete(),
                              .recorded = {static_cast<std::int64_t>(record.blocks.value()),
                                           static_cast<std::int64_t>(record.inodes.value())}};
    }
    co_return Result<>{};
  }

  Task<Result<>> add_changes() {
    const std::size_t block_size = volume_.geometry().block_size();
    for (JournalId journal(0);; journal = JournalId(journal.value + 1)) {
      const auto file = co_await volume_.system_file(fmt::format("per_node/quota_change{}", journal.value));
      if (!file && file.error().code() == ENOENT) co_return Result<>{};
      if (!file) co_return std::unexpected(file.error());
      CO_TRY(const auto bytes, co_await volume_.read_contents(*file, kLargestChangeFileBytes));
      for (std::size_t at = 0; at + block_size <= bytes.size(); at += block_size) {
        CO_TRY(const auto slots, ondisk::quota_changes(std::span(bytes).subspan(at, block_size), file->number()));
        for (const ondisk::QuotaChange& slot : slots) {
          const auto change = ondisk::project_change_in(slot);
          if (!change || live(change->project) == 0) continue;
          add(projects_[change->project].recorded, change->of_inodes ? 0 : change->amount,
              change->of_inodes ? change->amount : 0);
        }
      }
    }
  }

  std::uint32_t live(std::uint32_t id) const { return projects_.contains(id) ? id : 0; }

  CheckedProject* project_with_top(const OfflineInode& inode) {
    const auto top = tops_.find({inode.number().value, inode.dinode().num.formal_ino});
    return top != tops_.end() ? &projects_[top->second] : nullptr;
  }

  Counted counted(const OfflineInode& inode, std::uint32_t project) const {
    return {.inode = {inode.number(), inode.dinode().num.formal_ino, project},
            .label = live(ondisk::project_of(inode.dinode())),
            .blocks = static_cast<std::int64_t>(inode.dinode().blocks.value())};
  }

  void count(const Counted& one) {
    if (one.label != 0) add(projects_[one.label].labelled, one.blocks, 1);
    if (one.inode.project != 0) add(projects_[one.inode.project].used, one.blocks, 1);
    if (one.label == one.inode.project) return;
    result_.misplaced.push_back(one.inode);
    for (const std::uint32_t id : {one.label, one.inode.project})
      if (id != 0) ++projects_[id].misplaced;
  }

  /// A file with several names may be in any project in which it has one. It stays in its own if it can.
  void note_name(const Counted& file) {
    Counted& known = linked_files_.try_emplace(file.inode.address, file).first->second;
    if (file.inode.project != 0 && (known.inode.project == 0 || file.inode.project == file.label)) known = file;
  }

  Task<Result<>> walk() {
    std::vector<Pending> pending{{BlockNo(volume_.superblock().root_dir.addr), 0, ""}};
    std::set<BlockNo> directories;
    while (!pending.empty()) {
      if (stop_.stop_requested()) co_return fail(ECANCELED, "{}: counting was interrupted", volume_.device().name());
      Pending next = std::move(pending.back());
      pending.pop_back();
      CO_TRY(const OfflineInode inode, co_await volume_.read_inode(next.address));
      if (!inode.is_directory()) {
        if (inode.dinode().nlink > 1)
          note_name(counted(inode, next.project));
        else
          count(counted(inode, next.project));
        continue;
      }
      if (!directories.insert(next.address).second)
        co_return fail_corrupt("directory {} has several names; run fsck.corral first", next.address.value);
      if (CheckedProject* project = project_with_top(inode)) {
        project->has_top = true;
        project->path = next.path;
        next.project = project->id;
      }
      count(counted(inode, next.project));
      CO_TRY(auto entries, co_await volume_.list(inode));
      std::ranges::sort(entries, std::greater(), &OfflineDirent::inode);
      for (const OfflineDirent& entry : entries)
        if (entry.name != "." && entry.name != "..")
          pending.push_back({entry.inode, next.project, entry.type == DT_DIR ? next.path + "/" + entry.name : ""});
    }
    co_return Result<>{};
  }

  const VolumeReader& volume_;
  std::stop_token stop_;
  std::map<std::uint32_t, CheckedProject> projects_;
  std::map<std::pair<std::uint64_t, std::uint64_t>, std::uint32_t> tops_;  ///< by address and formal number
  std::map<BlockNo, Counted> linked_files_;
  ProjectCheck result_;
};

}  // namespace

Task<Result<ProjectCheck>> check_projects(const VolumeReader& volume, std::span<const BlockNo> unlinked,
                                          std::stop_token stop) {
  ProjectChecker checker(volume, std::move(stop));
  co_return co_await checker.run(unlinked);
}

}  // namespace corral
