// Joining the nodes' replies. test/e2e/commands/incidents.py has real nodes.
#include "fs/mount/insight/cluster_activity.h"
#include "fs/mount/insight/cluster_locks.h"
#include "fs/mount/users/process_owner.h"
#include "test/support/catch.h"

using namespace corral;
using nlohmann::json;

namespace {
PeerReply replied(std::uint32_t slot, const json& reply) {
  return {.node = fmt::format("n{}", slot), .slot = slot, .reply = json::parse(reply.dump()), .missing = {}};
}

PeerReply hung(std::uint32_t slot) {
  return {.node = fmt::format("n{}", slot), .slot = slot, .reply = {}, .missing = "it hangs"};
}

json moving_table(const char* path, const json& further) {
  json row = {{"type", "file"}, {"number", 7}, {"path", path}, {"hand_overs", 10}, {"hand_overs_per_s", 10}};
  row.update(further);
  return {{"moving", {row}}};
}

json joined_activity(const PeerReplies& replies) {
  return join_activity(replies);
}

json joined_locks(const json& wanted, const PeerReplies& replies) {
  return join_locks(decode<std::vector<peers::LockKey>>(wanted).value(), replies);
}

json flock_key(std::uint32_t slot, std::uint64_t inode) {
  return {{"slot", slot}, {"inode", inode}, {"flock", true}, {"write", true}};
}

json flock_waiter(std::uint32_t slot, std::uint64_t inode, int pid, int for_ms, std::vector<int> ancestors = {}) {
  return {{"lock", flock_key(slot, inode)},
          {"process", {{"pid", pid}}},
          {"for_ms", for_ms},
          {"ancestors", std::move(ancestors)}};
}

json held_by(std::uint32_t slot, int pid) {
  return {{"holders", {{{"slot", slot}, {"process", {{"pid", pid}}}}}}};
}
}  // namespace

TEST_CASE("a file is called only read if every node says so") {
  const PeerReply one = replied(0, moving_table("(inode 3)/table", {{"exclusive_data", 10}}));
  const PeerReply two = replied(1, moving_table("/db/table", {{"exclusive_data", 0}}));
  const json contended = joined_activity({one, two})["contended"][0];
  CHECK(contended["cause"] == "read-write-open");
  CHECK(contended["advice"] == "It is only read, but opened with O_RDWR on n0: open it with O_RDONLY.");
  CHECK(contended["path"] == "/db/table");
  CHECK(contended["hand_overs_per_s"] == 20);
  CHECK(joined_activity({one, two, hung(2)})["contended"][0]["cause"].get<std::string>().empty());
  // The file is not among the third node's worst.
  CHECK(joined_activity({one, two, replied(2, {{"changed", {7}}})})["contended"][0]["cause"] == "remote-readers");
}

TEST_CASE("a node whose reply has the wrong shape counts as missing") {
  for (const json& odd :
       {json(), json(7), json("text"), json::array({1, "a", nullptr}), json{{"slot", "x"}, {"lock", 1}}}) {
    json reply;
    for (const char* name : {"load", "processes", "files", "moving", "changed", "absent", "locks", "waiters"})
      reply[name] = json::array({odd, json{{"holders", {odd}}, {"elsewhere", {odd}}, {"process", odd}, {"lock", 1}}});
    const PeerReplies replies{replied(0, reply), hung(1)};
    for (const json& report : {joined_activity(replies), joined_locks(json::array(), replies)}) {
      CHECK(report["missing"][0]["reason"].get<std::string>().starts_with("its reply is invalid: /"));
      CHECK(report["missing"][1]["node"] == "n1");
    }
  }
}

TEST_CASE("a cycle of old waits across nodes is a deadlock, also through a child process") {
  const auto deadlocks = [](int for_ms, std::vector<int> ancestors) {
    const json wanted = {flock_key(0, 2), flock_key(1, 1)};
    const json none = json::object();
    const json report = joined_locks(
        wanted, {replied(0, {{"waiters", {flock_waiter(0, 2, 11, 5000, std::move(ancestors))}},
                             {"locks", {none, held_by(0, 10)}}}),
                 replied(1, {{"waiters", {flock_waiter(1, 1, 10, for_ms)}}, {"locks", {held_by(1, 10), none}}})});
    return std::ranges::count_if(report["waits"], [](const json& wait) { return wait["deadlock"] == true; });
  };
  CHECK(deadlocks(5000, {10}) == 2);
  CHECK(deadlocks(5000, {9}) == 0);
  // That wait may have begun after the other node has replied.
  CHECK(deadlocks(100, {10}) == 0);
}

TEST_CASE("the master names a holder that does not reply") {
  const json wanted = json::array({flock_key(0, 2)});
  const PeerReply waiter = replied(0, {{"waiters", {flock_waiter(0, 2, 11, 5000)}}, {"locks", {{{"master", 1}}}}});
  const PeerReply master = replied(1, {{"locks", {{{"elsewhere", held_by(2, 99)["holders"]}}}}});
  const json holder = joined_locks(wanted, {waiter, master, hung(2)})["waits"][0]["holders"][0];
  CHECK(holder_in_words(decode<reports::Holder>(holder).value()) == "node n2, a process (PID 99), but it hangs");
  CHECK(joined_locks(wanted, {waiter, hung(1)})["waits"][0]["reason"] == "node n1 masters the lock, but it hangs");
  CHECK(joined_locks(wanted, {waiter, hung(2)})["waits"][0]["reason"] ==
        "the nodes that have replied do not hold it, which leaves n2");
}

TEST_CASE("a cgroup's path gives the unit and the container") {
  const std::string id = "3f4e1a2b9c0d" + std::string(52, 'a');
  const auto owner = [](const std::string& path) {
    const ProcessOwner found = owner_of_cgroup(path);
    return found.container + '|' + found.unit;
  };
  CHECK(owner("/system.slice/backup.service/worker") == "|backup.service");
  CHECK(owner("/qemu.slice/100.scope") == "|100.scope");
  CHECK(owner("/system.slice/docker-" + id + ".scope") == "docker 3f4e1a2b9c0d|");
  CHECK(owner("/docker/" + id) == "docker 3f4e1a2b9c0d|");
  CHECK(owner("/machine.slice/libpod-" + id + ".scope/container") == "podman 3f4e1a2b9c0d|");
  CHECK(owner("/kubepods.slice/kubepods-pod1.slice/cri-containerd-" + id + ".scope") == "container 3f4e1a2b9c0d|");
  CHECK(owner("/lxc/100/ns/system.slice/cron.service") == "lxc 100|cron.service");
  CHECK(owner("/lxc.payload.web") == "lxc web|");
  CHECK(owner("/") == "|");
}
