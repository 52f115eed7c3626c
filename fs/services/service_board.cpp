#include "fs/services/service_board.h"

#include <algorithm>
#include <set>

namespace corral {

using nlohmann::json;

namespace {
/// Longer reasons are cut, so that a report on the most services fits into a message however it is escaped.
constexpr std::size_t kReasonBytesMax = 300;

struct BoardMessage {
  std::string type{};
  std::optional<Flat<NodeReport>> report{};
  std::optional<std::uint64_t> number{};
  std::optional<reports::ServiceRequest> question{};
  std::optional<json> reply{};  ///< a Log, or in a report whether the sender wants the receiver's
};
JSON_KEYS(BoardMessage, type, report, number, question, reply)
}  // namespace

ServiceBoard::ServiceBoard(Executor& executor, ClusterNode& node, Listener listener)
    : node_(node),
      listener_(std::move(listener)),
      own_name_(name_of(node.self())),
      // Replies to the questions of an earlier board of this incarnation may still be in flight.
      questions_(static_cast<std::uint64_t>(executor.now().time_since_epoch().count())),
      replied_(executor),
      replying_(executor) {
  node_.link().attach(LinkChannel::services, this);
}

ServiceBoard::~ServiceBoard() {
  node_.link().attach(LinkChannel::services, nullptr);
}

std::string ServiceBoard::name_of(Member member) const {
  const cluster::Membership* membership = node_.membership();
  const cluster::Slot* slot = membership == nullptr ? nullptr : membership->core().monitor().slot(member.node);
  return slot != nullptr && slot->member() == member ? slot->name : member.describe();
}

/// A node that has reported may be in a view that this node has not installed yet.
std::vector<Member> ServiceBoard::listeners() const {
  const cluster::Membership* membership = node_.membership();
  if (membership == nullptr) return {};
  std::set<Member> members;
  for (const auto& [member, heard] : heard_)
    members.insert(member);
  for (const Member& member : membership->core().view().members)
    if (member != node_.self() && membership->core().monitor().holds(member)) members.insert(member);
  return {members.begin(), members.end()};
}

bool ServiceBoard::send(Member to, const json& message) {
  const std::string text = json_line(message);
  const auto bytes = std::as_bytes(std::span(text));
  return bytes.size() <= kLinkMessageBytesMax &&
         node_.link().send(to, LinkChannel::services, {bytes.begin(), bytes.end()});
}

void ServiceBoard::send_report(Member to, bool wants_reply) {
  if (!own_) return;
  NodeReport report = *own_;
  const auto cut = [](std::string& reason) { reason = reason.substr(0, kReasonBytesMax); };
  cut(report.refusal);
  for (auto& [name, service] : report.services) {
    cut(service.doubt);
    cut(service.pause);
  }
  send(to, BoardMessage{.type = "report", .report = std::move(report), .reply = json(wants_reply)});
}

void ServiceBoard::publish(NodeReport report) {
  if (own_ == report) return;
  // The reports that other nodes sent before this board existed were dropped.
  const bool is_first = !own_;
  own_ = std::move(report);
  for (const Member& member : listeners())
    send_report(member, is_first);
}

std::vector<ServiceNode> ServiceBoard::nodes() const {
  const cluster::Membership* membership = node_.membership();
  if (membership == nullptr) return {{.name = own_name_, .report = own_.value_or(NodeReport()), .is_lost = true}};
  const View& view = membership->core().view();
  std::set<Member> members = node_.unrecovered();
  members.insert(view.members.begin(), view.members.end());
  std::vector<ServiceNode> nodes;
  for (const Member& member : members) {
    const bool is_gone = !view.contains(member) || membership->core().node().incarnations.is_dead(member);
    ServiceNode node{.name = name_of(member),
                     .report = {.refusal = "it has not finished mounting"},
                     // Without a lease, this node cannot tell what has happened since.
                     .is_lost = !membership->may_serve() || (is_gone && member != node_.self())};
    if (member == node_.self() && own_) node.report = *own_;
    if (const auto heard = heard_.find(member); heard != heard_.end()) {
      node.name = heard->second.name;
      node.report = heard->second.report;
      node.is_lost = node.is_lost || !heard->second.is_connected;
    }
    nodes.push_back(std::move(node));
  }
  return nodes;
}

void ServiceBoard::received(Member from, std::span<const std::byte> bytes) {
  const std::string_view text(reinterpret_cast<const char*>(bytes.data()), bytes.size());
  BoardMessage message = decode<BoardMessage>(json::parse(text, nullptr, false)).value_or(BoardMessage());
  const std::uint64_t number = message.number.value_or(0);
  if (message.type == "question" && message.question) replying_.spawn(reply(from, number, *message.question));
  if (const auto open = replies_.find(number); message.type == "reply" && open != replies_.end()) {
    if (Result<Log> log = decode<Log>(message.reply.value_or(json()))) (*open->second)[name_of(from)] = *std::move(log);
    replied_.notify_all();
  }
  if (message.type != "report" || !message.report) return;
  std::erase_if(message.report->services, [](const auto& one) { return !is_service_name(one.first); });
  // A slot is reused only after its last incarnation was recovered.
  std::erase_if(heard_, [from](const auto& one) { return one.first.node == from.node; });
  heard_[from] = {.name = name_of(from), .report = *message.report};
  if (message.reply.value_or(json()) == true) send_report(from, false);
  listener_.changed();
}

void ServiceBoard::connected(Member peer) {
  if (std::ranges::count(listeners(), peer) != 0) send_report(peer, true);
}

void ServiceBoard::disconnected(Member peer) {
  const auto heard = heard_.find(peer);
  if (heard == heard_.end()) return;
  heard->second.is_connected = false;
  listener_.changed();
}

Task<void> ServiceBoard::reply(Member to, std::uint64_t number, reports::ServiceRequest question) {
  const Log log = co_await listener_.answer(std::move(question));
  send(to, BoardMessage{.type = "reply", .number = number, .reply = json(log)});
}

Task<std::map<std::string, ServiceBoard::Log>> ServiceBoard::ask_all(reports::ServiceRequest question, Time due) {
  const std::uint64_t number = ++questions_;
  std::map<std::string, Log> replies;
  replies_[number] = &replies;
  std::size_t asked = 0;
  for (const Member& member : listeners())
    if (send(member, BoardMessage{.type = "question", .number = number, .question = question})) ++asked;
  for (bool in_time = true; in_time && replies.size() < asked;)
    in_time = co_await replied_.wait_until(due);
  replies_.erase(number);
  co_return replies;
}

}  // namespace corral
