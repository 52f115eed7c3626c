// corral node list|leave|expel|admit: the nodes of a cluster, one by one.
#include <algorithm>
#include <cstdio>

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <nlohmann/json.hpp>
#include <sys/sysmacros.h>

#include "dlm/cluster/net/address.h"
#include "fs/control/reports/services.h"
#include "tools/corral/cluster/fencing_session.h"
#include "tools/corral/cluster/status_report.h"
#include "tools/corral/cluster/watched_volume.h"
#include "tools/corral/commands.h"
#include "tools/corral/confirmation.h"
#include "tools/corral/outcome.h"
#include "tools/corral/seconds.h"
#include "tools/corral/text_table.h"
#include "tools/corral/unmount.h"
#include "tools/input/typed_input.h"

namespace corral {

namespace {

constexpr int kNotYet = 1;
using Json = nlohmann::ordered_json;
using cluster::FencingWay;
using cluster::Observation;
using cluster::ObservedNode;

int report_of_nodes(const std::string& target, const Result<>& result) {
  const int status = report(target, result);
  return !result && result.error().code() == ETIMEDOUT ? AnswerDeadline::kNoAnswer : status;
}

bool is_expelled(const Observation& seen, const std::string& name) {
  return std::ranges::find(seen.header.expelled, name) != seen.header.expelled.end();
}

const char* way_of(const ObservedNode& node, const cluster::Settings& settings) {
  switch (cluster::way_of_key(node.slot.key)) {
    case FencingWay::reservations:
      return "reservations";
    case FencingWay::life_locks:
      return "locks";
    case FencingWay::host:
      return settings.fence == cluster::FencePolicy::watchdog ? "watchdog" : "agent";
    case FencingWay::manual:
      return "manual";
  }
  return "";
}

bool has_slot(const ObservedNode& node) {
  return node.slot.state != cluster::SlotState::free;
}

/// The fencing method, and whether the node is fenced.
std::string describe_fencing(const ObservedNode& node, const cluster::Settings& settings) {
  if (!has_slot(node)) return "-";
  const char* way = way_of(node, settings);
  if (node.waits_for_operator()) return fmt::format("{}, waits for corral fence ack", way);
  if (!node.admitted) return way;
  if (*node.admitted) return fmt::format("{}, {}", way, node.alive() ? "may write" : "may still write");
  return fmt::format("{}, fenced", way);
}

/// A node of the view whose heart beats.
unsigned votes_of(const Observation& seen, const ObservedNode& node) {
  return node.alive() && seen.record.view.contains(node.slot.member()) ? 1 : 0;
}

std::string describe_addresses(const cluster::Slot& slot) {
  const std::vector<std::string> texts = cluster::describe_addresses(slot.addresses);
  return texts.empty() ? "-" : fmt::format("{} port {}", fmt::join(texts, ","), slot.port);
}

Json json_of(const Observation& seen) {
  Json nodes = Json::array();
  for (const ObservedNode& node : seen.nodes) {
    nodes.push_back({{"slot", node.slot.id.value},
                     {"name", node.slot.name},
                     {"incarnation", node.slot.incarnation.value},
                     {"state", cluster::name_of(node.state)},
                     {"expelled", is_expelled(seen, node.slot.name)},
                     {"addresses", cluster::describe_addresses(node.slot.addresses)},
                     {"port", node.slot.port},
                     {"key", fmt::format("{:#018x}", node.slot.key)},
                     {"fencing", way_of(node, seen.header.settings)},
                     {"may_write", node.admitted ? Json(*node.admitted) : Json()},
                     {"waits_for_operator", node.waits_for_operator()},
                     {"votes", votes_of(seen, node)}});
  }
  return {{"view", seen.record.view.number.value},
          {"leader", seen.leader ? Json(seen.leader->value) : Json()},
          {"nodes", std::move(nodes)},
          {"expelled", seen.header.expelled},
          {"absent", seen.absent_voters()},
          {"votes",
           {{"node", seen.votes.nodes},
            {"disk", seen.votes.disk},
            {"expected", seen.votes.expected},
            {"quorum", seen.votes.quorum},
            {"quorate", seen.votes.quorate() && seen.any_node_alive()}}}};
}

void print(const Observation& seen) {
  std::vector<std::vector<std::string>> rows{
      {"Slot", "Name", "State", "Incarnation", "Key", "Fencing", "Votes", "Addresses"}};
  for (const ObservedNode& node : seen.nodes)
    rows.push_back(
        {fmt::format("{}", node.slot.id.value), node.slot.name.empty() ? "-" : node.slot.name,
         fmt::format("{}{}", cluster::name_of(node.state), is_expelled(seen, node.slot.name) ? ", expelled" : ""),
         fmt::format("{:x}", node.slot.incarnation.value), has_slot(node) ? fmt::format("{:016x}", node.slot.key) : "-",
         describe_fencing(node, seen.header.settings), fmt::format("{}", votes_of(seen, node)),
         describe_addresses(node.slot)});
  fmt::print("{}", text_table(rows));
  fmt::print("{} node votes and {} disk votes of {} expected, quorum {}{}\n", seen.votes.nodes, seen.votes.disk,
             seen.votes.expected, seen.votes.quorum, seen.leader ? "" : "; no node is alive");
  fmt::print("{}", describe_absent_voters(seen));
  if (!seen.header.expelled.empty()) fmt::print("expelled: {}\n", fmt::join(seen.header.expelled, ", "));
  for (const std::string& problem : seen.problems)
    fmt::print("problem: {}\n", problem);
}

Task<Result<>> look_and_show(Executor& executor, const VolumeReader& volume, bool json) {
  CO_TRY(const cluster::ClusterArea area, co_await cluster::ClusterArea::find(volume));
  cluster::Observer observer(executor, area);
  CO_TRY(const Observation seen, co_await observer.look());
  if (json)
    print_json(json_of(seen));
  else
    print(seen);
  co_return Result<>{};
}

struct Expulsion {
  std::string device;
  std::string node;
  bool sure = false;
  Duration limit{};  ///< of waiting until the node is out
};

/// What the command is about, asked where that was not done beforehand; then recorded.
Task<Result<>> confirm_and_expel(DiskFencing& fencing, Expulsion what) {
  const std::string& node = what.node;
  CO_TRY(const Observation seen, co_await fencing.look());
  const auto found = std::ranges::find_if(seen.nodes, [&](const ObservedNode& one) { return one.slot.name == node; });
  if (is_expelled(seen, node)) co_return fail(EALREADY, "node {} is expelled already", node);
  const bool absent = std::ranges::find(seen.record.absent, cluster::digest_of(node)) != seen.record.absent.end();
  if (found == seen.nodes.end() && !absent) co_return fail(ENOENT, "no node \"{}\" has ever used the volume", node);
  if (!what.sure) {
    fmt::print(
        "Node {} ({}) loses access to the volume at once: its unsynced writes may be lost, and its applications get "
        "I/O "
        "errors.\n"
        "{}It cannot rejoin until you run: corral node admit {} {}\n",
        node, found != seen.nodes.end() ? cluster::name_of(found->state) : "absent",
        seen.header.settings.fence == cluster::FencePolicy::agent ? "The fence agent will power off its host.\n" : "",
        what.device, node);
    CO_TRY_VOID(confirm(fmt::format("Expel node {}?", node)));
  }
  CO_TRY_VOID(co_await fencing.expel(node));
  note_in_syslog(what.device, "an operator has expelled node {}", node);
  co_return Result<>{};
}

/// Expels the node, and waits until nothing of it is left in the cluster; says where it waits in vain.
Task<Result<>> expel_and_wait(Executor& executor, DiskFencing& fencing, Expulsion what, bool& is_out) {
  CO_TRY_VOID(co_await confirm_and_expel(fencing, what));
  const std::string& node = what.node;
  const Time give_up = executor.now() + what.limit;
  for (;;) {
    CO_TRY(const Observation seen, co_await fencing.look());
    const auto at = std::ranges::find_if(
        seen.nodes, [&](const ObservedNode& one) { return one.slot.name == node && has_slot(one); });
    is_out = at == seen.nodes.end();
    if (is_out) {
      fmt::print("node {} is out of the cluster\n", node);
      co_return Result<>{};
    }
    if (!seen.any_node_alive()) {
      fmt::print("node {} is expelled; no other node is alive: the next mount will recover it\n", node);
      is_out = true;
      co_return Result<>{};
    }
    if (executor.now() < give_up && !at->waits_for_operator()) continue;
    fmt::print("node {} is expelled, but not evicted yet: {}\n", node,
               at->waits_for_operator()
                   ? fmt::format("make sure that it is off, then: corral fence ack {} {}", what.device, node)
                   : fmt::format("it is {}; run corral status on the other nodes to see what they are waiting for",
                                 cluster::name_of(at->state)));
    co_return Result<>{};
  }
}

struct NodeArguments {
  std::string target;  ///< device or mount point
  std::string node;
  bool json = false;
  bool sure = false;
  bool force = false;
  double timeout_seconds = 120;
};

int run_node_list(const NodeArguments& arguments) {
  return report_of_nodes(arguments.target,
                         with_watched_volume(device_behind(arguments.target),
                                             [&arguments](Executor& executor, const VolumeReader& volume) {
                                               return look_and_show(executor, volume, arguments.json);
                                             }));
}

int run_node_leave(const NodeArguments& arguments) {
  // A directory inside a volume may be the former mount point of another one.
  const auto mount =
      arguments.target.empty() ? mount_at_or_only({}, "specify which one is to leave") : mount_at(arguments.target);
  if (!mount)
    return report_of_nodes(arguments.target.empty() ? "node leave" : arguments.target, std::unexpected(mount.error()));
  const auto limit = seconds(arguments.timeout_seconds);
  const MountHolders holders(*mount);
  // Its services may use it. An error: it runs none.
  if (holders.process) [[maybe_unused]]
    const auto ended = mount->command(reports::ServiceRequest{.leave = true});
  Result<> left = arguments.force ? unmount_by_force(holders, *mount, limit) : unmount_within(mount->directory, limit);
  if (!left && left.error().code() == EBUSY) [[maybe_unused]]
    const auto begun = mount->ask(reports::ServiceRequest{.stay = true});
  if (left && !arguments.force) left = wait_for_end(holders, *mount, limit);
  if (left) fmt::print("{} is unmounted; this node has left the cluster of {}\n", mount->directory, mount->device);
  return report_of_nodes(mount->directory, left);
}

int run_node_expel(const NodeArguments& arguments) {
  const std::string device = device_behind(arguments.target);
  const auto limit = seconds(arguments.timeout_seconds);
  bool is_out = false;
  const int code = report_of_nodes(
      arguments.target, with_fencing(device, false, [&](Executor& executor, DiskFencing& fencing) {
        return expel_and_wait(executor, fencing, {device, arguments.node, arguments.sure, limit}, is_out);
      }));
  return code == 0 && !is_out ? kNotYet : code;
}

int run_node_admit(const NodeArguments& arguments) {
  const std::string device = device_behind(arguments.target);
  const Result<> done = with_fencing(
      device, false, [&arguments](Executor&, DiskFencing& fencing) { return fencing.let_in(arguments.node); });
  if (done) note_in_syslog(device, "an operator has admitted node {}", arguments.node);
  return report_of_nodes(arguments.target, done);
}

}  // namespace

void add_node_command(CLI::App& app, int& status) {
  const auto arguments = std::make_shared<NodeArguments>();
  CLI::App* command = app.add_subcommand("node", "List, remove, expel or admit nodes");
  command->require_subcommand(1);
  const auto with_target = [arguments](CLI::App* one) {
    one->add_option("target", arguments->target, "Device or mount point")->required();
  };
  const auto with_node = [arguments](CLI::App* one) {
    one->add_option("node", arguments->node, "Node name")->required();
  };
  const auto with_timeout = [arguments](CLI::App* one) {
    one->add_option("--timeout", arguments->timeout_seconds, "Timeout in seconds")
        ->transform(time_in_seconds())
        ->capture_default_str()
        ->check(CLI::Range(0.1, 3600.0));
  };
  CLI::App* list_command = command->add_subcommand("list", "List the nodes recorded on the disk");
  with_target(list_command);
  list_command->add_flag("--json", arguments->json, "Report as JSON");
  list_command->callback([arguments, &status] { status = run_node_list(*arguments); });
  CLI::App* leave_command = command->add_subcommand("leave", "Unmount here, and leave the cluster cleanly");
  leave_command->add_option("mountpoint", arguments->target, "Mount point (default: this host's only Corral mount)");
  leave_command->add_flag("--force", arguments->force, "If it is still in use after the timeout, leave all the same");
  with_timeout(leave_command);
  leave_command->callback([arguments, &status] { status = run_node_leave(*arguments); });
  // For umount.corral, so it is in no help text.
  command->add_subcommand("await-unmount")
      ->group("")
      ->add_option_function<std::pair<unsigned, unsigned>>("device",
                                                           [&status](const auto& number) {
                                                             const Result<> written =
                                                                 await_unmount(makedev(number.first, number.second));
                                                             status = written ? 0 : report_failure(written.error());
                                                           })
      ->delimiter(':')
      ->required();
  CLI::App* expel_command = command->add_subcommand("expel", "Fence a node and ban it from the cluster");
  with_target(expel_command);
  with_node(expel_command);
  expel_command->add_flag("-y,--yes", arguments->sure, "Do not ask for confirmation");
  with_timeout(expel_command);
  expel_command->callback([arguments, &status] { status = run_node_expel(*arguments); });
  CLI::App* admit_command = command->add_subcommand("admit", "Allow an expelled node to rejoin");
  with_target(admit_command);
  with_node(admit_command);
  admit_command->callback([arguments, &status] { status = run_node_admit(*arguments); });
}

}  // namespace corral
