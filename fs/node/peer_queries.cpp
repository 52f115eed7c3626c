#include "fs/node/peer_queries.h"

#include <algorithm>

#include <unistd.h>

namespace corral {

using nlohmann::json;

namespace {
struct QueryMessage {
  std::string type{};
  std::optional<std::uint64_t> number{};
  std::optional<std::uint32_t> uid{};
  std::optional<json> question{};
  std::optional<json> reply{};
  std::optional<json> news{};
};
JSON_KEYS(QueryMessage, type, number, uid, question, reply, news)

QueryMessage reply_message(std::uint64_t number, json reply) {
  return {.type = "reply", .number = number, .reply = std::move(reply)};
}
}  // namespace

Task<bool> sleep_unless_stopped(Executor& executor, Duration time, std::stop_token stop) {
  Event stopped(executor);
  const std::stop_callback on_stop(stop, [&stopped] { stopped.set(); });
  co_return !co_await stopped.wait_until(executor.now() + time);
}

PeerQueries::PeerQueries(Executor& executor, ClusterNode* node, std::string own_name, Listener listener)
    : executor_(executor),
      node_(node),
      own_name_(std::move(own_name)),
      listener_(std::move(listener)),
      // Replies to the process before an upgrade may still be in flight.
      last_number_(static_cast<std::uint64_t>(executor.now().time_since_epoch().count())),
      replied_(executor),
      replying_(executor) {
  if (node_ != nullptr) node_->link().attach(LinkChannel::queries, this);
}

PeerQueries::~PeerQueries() {
  CHECK_INVARIANT(questions_.empty());
  if (node_ != nullptr) node_->link().attach(LinkChannel::queries, nullptr);
}

std::vector<Member> PeerQueries::members() const {
  if (node_ == nullptr || node_->membership() == nullptr) return {self()};
  return node_->membership()->core().view().members;
}

bool PeerQueries::send(Member to, const json& message) {
  const std::string text = json_line(message);
  const auto bytes = std::as_bytes(std::span(text));
  if (to == self()) {
    received(to, bytes);
    return true;
  }
  return bytes.size() <= kLinkMessageBytesMax &&
         node_->link().send(to, LinkChannel::queries, {bytes.begin(), bytes.end()});
}

void PeerQueries::tell_all(const json& news) {
  for (const Member& member : members())
    if (member != self()) send(member, QueryMessage{.type = "news", .news = news});
}

Task<PeerReplies> PeerQueries::ask_all(json question, Duration limit, std::stop_token stop, PeerReplies earlier) {
  const Time due = executor_.now() + limit;
  const std::uint64_t number = ++last_number_;
  Question& open = questions_[number];
  const auto add = [&](Member member, std::string missing) -> PeerReply& {
    return open.replies[member] = {.node = member == self() ? own_name_ : node_->name_of(member),
                                   .slot = member.node.value,
                                   .reply = {},
                                   .missing = std::move(missing)};
  };
  if (node_ != nullptr)
    for (const Member& dead : node_->unrecovered())
      add(dead, "it has died, and its journal is not replayed yet");
  const json message =
      QueryMessage{.type = "question", .number = number, .uid = geteuid(), .question = std::move(question)};
  for (const Member& member : members()) {
    PeerReply& entry = add(member, "it has not replied in time, and may hang");
    const auto before = std::ranges::find(earlier, entry.slot, &PeerReply::slot);
    if (before != earlier.end() && !before->missing.empty()) {
      entry.missing = before->missing;
      continue;
    }
    open.awaited.insert(member);
    if (send(member, message)) continue;
    open.awaited.erase(member);
    entry.missing = "it is unreachable";
  }
  const std::stop_callback on_stop(stop, [this] { replied_.notify_all(); });
  for (bool in_time = true; in_time && !open.awaited.empty() && !stop.stop_requested();)
    in_time = co_await replied_.wait_until(due);
  Question closed = std::move(questions_.extract(number).mapped());
  for (const Member& member : closed.awaited)
    send(member, QueryMessage{.type = "cancel", .number = number});
  PeerReplies replies;
  replies.reserve(closed.replies.size());
  for (auto& [member, entry] : closed.replies)
    replies.push_back(std::move(entry));
  co_return replies;
}

void PeerQueries::settle(Question& question, Member from, json reply) {
  if (question.awaited.erase(from) == 0) return;
  PeerReply& entry = question.replies.at(from);
  entry.missing = decode<PeerRefusal>(reply).value_or(PeerRefusal{"its reply is invalid"}).error;
  if (entry.missing.empty()) entry.reply = std::move(reply);
  replied_.notify_all();
}

void PeerQueries::received(Member from, std::span<const std::byte> bytes) {
  const std::string_view text(reinterpret_cast<const char*>(bytes.data()), bytes.size());
  const QueryMessage message = decode<QueryMessage>(json::parse(text, nullptr, false)).value_or(QueryMessage());
  const std::string& type = message.type;
  const std::uint64_t number = message.number.value_or(0);
  if (type == "question") {
    // Only root sees the activity of other users.
    if (message.uid == 0u || message.uid == geteuid())
      replying_.spawn(reply(from, number, message.question.value_or(json())));
    else
      send(from, reply_message(number, PeerRefusal{"another user has mounted it"}));
  } else if (const auto open = questions_.find(number); type == "reply" && open != questions_.end()) {
    settle(open->second, from, message.reply.value_or(json()));
  } else if (const auto running = answering_.find({from, number}); type == "cancel" && running != answering_.end()) {
    running->second.request_stop();
  } else if (type == "news") {
    listener_.heard(message.news.value_or(json()));
  }
}

Task<void> PeerQueries::reply(Member to, std::uint64_t number, json question) {
  const std::stop_token stop = answering_[{to, number}].get_token();
  json answer = co_await listener_.answer(std::move(question), stop);
  answering_.erase({to, number});
  if (!stop.stop_requested() && !send(to, reply_message(number, std::move(answer))))
    send(to, reply_message(number, PeerRefusal{"its reply is too long"}));
}

void PeerQueries::disconnected(Member peer) {
  for (auto& [number, question] : questions_)
    settle(question, peer, PeerRefusal{"its link has broken"});
  for (auto& [key, stop] : answering_)
    if (key.first == peer) stop.request_stop();
}

}  // namespace corral
