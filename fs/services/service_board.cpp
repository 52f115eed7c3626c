#include "fs/services/service_board.h"

#include <algorithm>
#include <set>

#include "base/json_fields.h"

namespace corral {

using nlohmann::json;

namespace {
/// Longer reasons are cut, so that a report on the most services fits into a message however it is escaped.
constexpr std::size_t kReasonBytesMax = 300;

json encode_report(const NodeReport& report) {
  json services = json::object();
  for (const auto& [name, one] : report.services)
    services[name] = {{"revision", one.revision},
                      {"state", one.state},
                      {"doubt", one.doubt.substr(0, kReasonBytesMax)},
                      {"pause", one.pause.substr(0, kReasonBytesMax)},
                      {"yields", one.yields}};
  return {{"type", "report"},
          {"refusal", report.refusal.substr(0, kReasonBytesMax)},
          {"definitions", report.definitions},
          {"services", std::move(services)}};
}

NodeReport decode_report(const json& message) {
  using namespace json_fields;
  NodeReport report{.refusal = text(message, "refusal"), .definitions = number(message, "definitions")};
  for (const auto& [name, one] : field(message, "services").items())
    if (is_service_name(name))
      report.services[name] = {.revision = number(one, "revision"),
                               .state = text(one, "state"),
                               .doubt = text(one, "doubt"),
                               .pause = text(one, "pause"),
                               .yields = flag(one, "yields")};
  return report;
}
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
  const std::string text = json_fields::dump(message);
  const auto bytes = std::as_bytes(std::span(text));
  return bytes.size() <= kLinkMessageBytesMax &&
         node_.link().send(to, LinkChannel::services, {bytes.begin(), bytes.end()});
}

void ServiceBoard::send_report(Member to, bool wants_reply) {
  if (!own_) return;
  json message = encode_report(*own_);
  message["reply"] = wants_reply;
  send(to, message);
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

void ServiceBoard::received(Member from, std::span<const std::byte> message) {
  using namespace json_fields;
  const json object =
      json::parse(std::string_view(reinterpret_cast<const char*>(message.data()), message.size()), nullptr, false);
  const std::string type = text(object, "type");
  if (type == "question") replying_.spawn(reply(from, number(object, "number"), field(object, "question")));
  if (const auto open = replies_.find(number(object, "number")); type == "reply" && open != replies_.end()) {
    (*open->second)[name_of(from)] = field(object, "reply");
    replied_.notify_all();
  }
  if (type != "report") return;
  // A slot is reused only after its last incarnation was recovered.
  std::erase_if(heard_, [from](const auto& one) { return one.first.node == from.node; });
  heard_[from] = {.name = name_of(from), .report = decode_report(object)};
  if (flag(object, "reply")) send_report(from, false);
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

Task<void> ServiceBoard::reply(Member to, std::uint64_t number, json question) {
  json answer = co_await listener_.answer(std::move(question));
  send(to, {{"type", "reply"}, {"number", number}, {"reply", std::move(answer)}});
}

Task<json> ServiceBoard::ask_all(json question, Time due) {
  const std::uint64_t number = ++questions_;
  json replies = json::object();
  replies_[number] = &replies;
  std::size_t asked = 0;
  for (const Member& member : listeners())
    if (send(member, {{"type", "question"}, {"number", number}, {"question", question}})) ++asked;
  for (bool in_time = true; in_time && replies.size() < asked;)
    in_time = co_await replied_.wait_until(due);
  replies_.erase(number);
  co_return replies;
}

}  // namespace corral
