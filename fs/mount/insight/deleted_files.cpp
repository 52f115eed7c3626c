#include "fs/mount/insight/deleted_files.h"

#include <algorithm>

#include "fs/mount/insight/file_names.h"

namespace corral {

namespace {
/// The question for their sizes and its reply must fit into a message.
constexpr std::size_t kMostDeleted = 20'000;
/// Of the largest files, and as many of unknown size.
constexpr std::size_t kMostDescribedFiles = 100;
constexpr std::size_t kMostUsersOfFile = 4;

std::set<BlockNo> inodes_in(std::span<const std::uint64_t> list) {
  list = list.first(std::min(list.size(), kMostDeleted));
  return std::set<BlockNo>(list.begin(), list.end());
}

bool is_referred_to(const Inode* inode) {
  return inode != nullptr && (inode->opens != 0 || inode->lookups != 0);
}

/// A read-only mount takes no part in freeing, and only its iopen glock shows that another node has tried.
bool seems_deleted(const Inode& inode) {
  return inode.unlinked || inode.free_wanted || (inode.iopen.held() && inode.iopen.glock().wanted_elsewhere());
}

using Sizes = std::map<BlockNo, std::optional<std::uint64_t>>;

void add_sizes(Sizes& sizes, PeerReplies& replies) {
  for (const auto& [peer, reply] : decode_replies<peers::Sizes>(replies)) {
    for (const auto& [inode, bytes] : reply.sizes)
      if (const auto found = sizes.find(BlockNo(inode)); found != sizes.end()) found->second = bytes;
    for (const BlockNo inode : inodes_in(reply.linked))
      sizes.erase(inode);
  }
}

peers::Question question_about(const char* subject, const std::vector<BlockNo>& inodes) {
  std::vector<std::uint64_t> numbers(inodes.size());
  std::ranges::transform(inodes, numbers.begin(), &BlockNo::value);
  return {.ask = subject, .inodes = std::move(numbers)};
}

std::vector<BlockNo> choose_described(const Sizes& sizes) {
  std::vector<BlockNo> known;
  std::vector<BlockNo> unknown;
  for (const auto& [inode, bytes] : sizes)
    (bytes ? known : unknown).push_back(inode);
  std::ranges::sort(known, std::greater(), [&sizes](BlockNo inode) { return *sizes.at(inode); });
  known.resize(std::min(known.size(), kMostDescribedFiles));
  unknown.resize(std::min(unknown.size(), kMostDescribedFiles));
  known.insert(known.end(), unknown.begin(), unknown.end());
  return known;
}
}  // namespace

peers::Deleted report_deleted(const InsightParts& parts) {
  std::vector<std::uint64_t> inodes;
  std::uint64_t left_out = 0;
  parts.filesystem.inodes().for_each([&](const Inode& inode) {
    if (!is_referred_to(&inode) || !seems_deleted(inode)) return;
    if (inodes.size() < kMostDeleted)
      inodes.push_back(inode.address().value);
    else
      ++left_out;
  });
  return {.inodes = std::move(inodes), .left_out = left_out};
}

peers::Sizes report_sizes(const InsightParts& parts, const std::vector<std::uint64_t>& inodes) {
  peers::Sizes reply;
  Volume& volume = parts.filesystem.volume();
  for (const BlockNo inode : inodes_in(inodes)) {
    const Glock* glock = volume.glocks.find({GlockType::inode, inode.value});
    if (glock == nullptr || glock->node_mode() == GlockMode::unlocked) continue;
    const BlockRef block = volume.cache.find(glock->blocks(), inode);
    if (block == nullptr) continue;
    const auto& dinode = block->as<ondisk::Dinode>();
    if (dinode.nlink != 0)
      reply.linked.push_back(inode.value);
    else
      reply.sizes.push_back({inode.value, dinode.blocks.value() * volume.geometry.block_size()});
  }
  return reply;
}

Task<peers::Users> report_users(const InsightParts& parts, std::vector<std::uint64_t> inodes) {
  std::set<BlockNo> used = inodes_in(inodes);
  std::erase_if(used, [&](BlockNo inode) { return !is_referred_to(parts.filesystem.inodes().peek(inode)); });
  // With very many processes a scan takes too long, and then the last users of the files must do.
  ProcessFinder::Search last_users{.threads = {}, .files = used};
  for (const BlockNo inode : used)
    last_users.threads.insert(parts.filesystem.inodes().peek(inode)->glock().last_thread());
  const Time due = parts.executor.now() + kSearchLimit;
  ProcessFinder::Found users = co_await parts.processes.identify(std::move(last_users), due);
  ProcessFinder::Found all = co_await parts.processes.find_users(used, due);
  const bool is_complete = all.has_value();
  if (all) users = std::move(all);
  FileNames names(parts.filesystem);
  names.learn(users);
  peers::Users reply;
  for (const BlockNo inode : used) {
    const Inode* known = parts.filesystem.inodes().peek(inode);
    if (!is_referred_to(known)) continue;
    reports::FileUse use{.open = known->opens != 0, .searched = is_complete};
    for (const auto& [id, user] : users ? *users : ProcessFinder::Found::value_type())
      if (user.files.contains(inode) && use.processes.size() < kMostUsersOfFile)
        use.processes.push_back(describe_process(user));
    reply.files.push_back({.use = std::move(use), .inode = inode.value, .path = names.path_of(inode)});
  }
  co_return reply;
}

Task<reports::DeletedFiles> survey_deleted(const InsightParts& parts, std::stop_token stop) {
  const peers::Question first_question{.ask = "deleted"};
  PeerReplies replies = co_await parts.queries.ask_all(first_question, kQuickReplyLimit, stop);
  Sizes sizes;
  std::uint64_t left_out = 0;
  for (const auto& [peer, reply] : decode_replies<peers::Deleted>(replies)) {
    left_out += reply.left_out;
    for (const BlockNo inode : inodes_in(reply.inodes)) {
      if (sizes.size() < kMostDeleted)
        sizes[inode];
      else
        left_out += sizes.contains(inode) ? 0 : 1;
    }
  }
  std::vector<BlockNo> inodes;
  for (const auto& [inode, bytes] : sizes)
    inodes.push_back(inode);
  replies = co_await parts.queries.ask_all(question_about("sizes", inodes), kQuickReplyLimit, stop, replies);
  add_sizes(sizes, replies);
  inodes = choose_described(sizes);
  replies = co_await parts.queries.ask_all(question_about("users", inodes), kSearchReplyLimit, stop, replies);

  const auto users = decode_replies<peers::Users>(replies);
  reports::DeletedFiles report{.survey = reports::Survey{.missing = list_missing(replies)},
                               .left_out = left_out + sizes.size() - inodes.size()};
  for (const BlockNo inode : inodes) {
    reports::DeletedFile file{.inode = inode.value, .bytes = sizes.at(inode)};
    for (const auto& [peer, reply] : users) {
      for (const peers::UsedFile& used : reply.files) {
        if (used.inode != inode.value) continue;
        file.path = better_path(file.path, used.path);
        file.nodes.push_back({.use = used.use, .node = peer.node});
      }
    }
    if (!file.nodes.empty()) report.deleted.push_back(std::move(file));
  }
  co_return report;
}

}  // namespace corral
