#include "fs/mount/insight/deleted_files.h"

#include <algorithm>

#include "base/json_fields.h"
#include "fs/mount/insight/file_names.h"

namespace corral {

using nlohmann::json;

namespace {
/// The question for their sizes and its reply must fit into a message.
constexpr std::size_t kMostDeleted = 20'000;
/// Of the largest files, and as many of unknown size.
constexpr std::size_t kMostDescribedFiles = 100;
constexpr std::size_t kMostUsersOfFile = 4;

std::set<BlockNo> inodes_in(const json& list) {
  std::set<BlockNo> inodes;
  for (const json& number : list)
    if (number.is_number_unsigned() && inodes.size() < kMostDeleted) inodes.emplace(number.get<std::uint64_t>());
  return inodes;
}

bool is_referred_to(const Inode* inode) {
  return inode != nullptr && (inode->opens != 0 || inode->lookups != 0);
}

/// A read-only mount takes no part in freeing, and only its iopen glock shows that another node has tried.
bool seems_deleted(const Inode& inode) {
  return inode.unlinked || inode.free_wanted || (inode.iopen.held() && inode.iopen.glock().wanted_elsewhere());
}

using Sizes = std::map<BlockNo, std::optional<std::uint64_t>>;

void add_sizes(Sizes& sizes, const PeerReplies& replies) {
  for (const PeerReply& peer : replies) {
    for (const json& entry : json_fields::list(peer.reply, "sizes"))
      if (entry.is_array() && entry.size() == 2 && entry[0].is_number_unsigned() && entry[1].is_number_unsigned())
        if (const auto found = sizes.find(BlockNo(entry[0].get<std::uint64_t>())); found != sizes.end())
          found->second = entry[1].get<std::uint64_t>();
    for (const BlockNo inode : inodes_in(json_fields::list(peer.reply, "linked")))
      sizes.erase(inode);
  }
}

json question_about(const char* subject, const std::vector<BlockNo>& inodes) {
  json numbers = json::array();
  for (const BlockNo inode : inodes)
    numbers.push_back(inode.value);
  return {{"ask", subject}, {"inodes", std::move(numbers)}};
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

json report_deleted(const InsightParts& parts) {
  std::vector<std::uint64_t> inodes;
  std::uint64_t left_out = 0;
  parts.filesystem.inodes().for_each([&](const Inode& inode) {
    if (!is_referred_to(&inode) || !seems_deleted(inode)) return;
    if (inodes.size() < kMostDeleted)
      inodes.push_back(inode.address().value);
    else
      ++left_out;
  });
  return {{"inodes", std::move(inodes)}, {"left_out", left_out}};
}

json report_sizes(const InsightParts& parts, const json& inodes) {
  json reply = {{"sizes", json::array()}, {"linked", json::array()}};
  Volume& volume = parts.filesystem.volume();
  for (const BlockNo inode : inodes_in(inodes)) {
    const Glock* glock = volume.glocks.find({GlockType::inode, inode.value});
    if (glock == nullptr || glock->node_mode() == GlockMode::unlocked) continue;
    const BlockRef block = volume.cache.find(glock->blocks(), inode);
    if (block == nullptr) continue;
    const auto& dinode = block->as<ondisk::Dinode>();
    if (dinode.nlink != 0)
      reply["linked"].push_back(inode.value);
    else
      reply["sizes"].push_back({inode.value, dinode.blocks.value() * volume.geometry.block_size()});
  }
  return reply;
}

Task<json> report_users(const InsightParts& parts, json inodes) {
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
  json files = json::array();
  for (const BlockNo inode : used) {
    const Inode* known = parts.filesystem.inodes().peek(inode);
    if (!is_referred_to(known)) continue;
    json processes = json::array();
    for (const auto& [id, user] : users ? *users : ProcessFinder::Found::value_type())
      if (user.files.contains(inode) && processes.size() < kMostUsersOfFile)
        processes.push_back(describe_process(user));
    files.push_back({{"inode", inode.value},
                     {"path", names.path_of(inode)},
                     {"open", known->opens != 0},
                     {"searched", is_complete},
                     {"processes", std::move(processes)}});
  }
  co_return json{{"files", std::move(files)}};
}

Task<json> survey_deleted(const InsightParts& parts, std::stop_token stop) {
  const json first_question = {{"ask", "deleted"}};
  PeerReplies replies = co_await parts.queries.ask_all(first_question, kQuickReplyLimit, stop);
  Sizes sizes;
  std::uint64_t left_out = 0;
  for (const PeerReply& peer : replies) {
    left_out += json_fields::number(peer.reply, "left_out");
    for (const BlockNo inode : inodes_in(json_fields::list(peer.reply, "inodes"))) {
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

  json files = json::array();
  for (const BlockNo inode : inodes) {
    const std::optional<std::uint64_t> bytes = sizes.at(inode);
    json file = {
        {"inode", inode.value}, {"bytes", bytes ? json(*bytes) : json()}, {"path", ""}, {"nodes", json::array()}};
    for (const PeerReply& peer : replies) {
      for (const json& use : json_fields::list(peer.reply, "files")) {
        if (json_fields::number(use, "inode") != inode.value) continue;
        file["path"] = better_path(json_fields::text(file, "path"), json_fields::text(use, "path"));
        file["nodes"].push_back({{"node", peer.node},
                                 {"open", json_fields::flag(use, "open")},
                                 {"searched", json_fields::flag(use, "searched")},
                                 {"processes", json_fields::list(use, "processes")}});
      }
    }
    if (!file["nodes"].empty()) files.push_back(std::move(file));
  }
  co_return json{{"deleted", std::move(files)},
                 {"left_out", left_out + sizes.size() - inodes.size()},
                 {"missing", list_missing(replies)}};
}

}  // namespace corral
