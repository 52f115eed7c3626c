import { describe, expect, it } from "vitest";
import { readLostNodes } from "../src/model/events";
import { parseFstab } from "../src/model/fstab";
import { type Evidence, problemsOf, summarize } from "../src/model/health";
import { readMountState, readStatus } from "../src/model/status";
import { PATHS, cluster, withoutSome } from "./samples";

const VOLUME = { id: "/mydata", target: "/mydata", device: "/dev/sdb", mounted: true, entry: null };

type Reply = ReturnType<typeof cluster>;

function healthy(): Reply {
  const reply = cluster(3, 1);
  for (const node of reply.cluster.nodes)
    Object.assign(node, { name: `vm${node.slot}`, state: "online", waits_for_operator: false });
  return reply;
}

function evaluate(reply: unknown, overrides: Partial<Evidence> = {}) {
  const evidence = {
    volume: VOLUME,
    cluster: readStatus(reply),
    mount: readMountState(reply),
    outage: null,
    lostNodes: [],
    usage: null,
    ...overrides,
  };
  const problems = problemsOf(evidence);
  const { label, severity } = summarize(evidence, problems);
  return {
    state: `${severity}: ${label}`,
    titles: problems.map((problem) => problem.title),
    remedy: problems[0]?.remedy,
  };
}

function after(change: (reply: Reply) => void, overrides?: Partial<Evidence>) {
  const reply = healthy();
  change(reply);
  return evaluate(reply, overrides);
}

describe("a volume's health", () => {
  it.each([
    [89, "success: Quorate"],
    [90, "warning: Low on space"],
    [100, "warning: Low on space"],
  ])("at %i percent of usage is %s", (usedBytes, state) => {
    expect(evaluate(healthy(), { usage: { sizeBytes: 100, usedBytes } }).state).toBe(state);
  });

  it.each<[string, (reply: Reply) => void]>([
    ["success: Quorate", () => {}],
    ["warning: Recovering", (reply) => Object.assign(reply.cluster.nodes[1]!, { state: "silent" })],
    ["warning: Changes lost", (reply) => Object.assign(reply.mount, { lost_changes: { files: 1 } })],
    ["warning: Node unhealthy", (reply) => Object.assign(reply.cluster.nodes[1]!, { health: 0 })],
    ["warning: Slow heartbeats", (reply) => Object.assign(reply.cluster.nodes[1]!, { heartbeat_slow: true })],
    ["danger: Needs manual fencing", (reply) => Object.assign(reply.cluster.nodes[1]!, { waits_for_operator: true })],
    ["danger: Not quorate", (reply) => (reply.cluster.votes.quorate = false)],
    [
      "danger: Fencing fails",
      (reply) => Object.assign(reply.mount.cluster, { not_fenced: [{ slot: 2, reason: "no reply" }] }),
    ],
    ["danger: Stalled", (reply) => Object.assign(reply.mount, { stalls: ["the thin pool is full"] })],
    ["danger: Damaged", (reply) => Object.assign(reply, { damage: { entries: [{ kind: "inode", path: "/a" }] } })],
    [
      "info: Needs fsck",
      (reply) => Object.assign(reply, { damage: { entries: [{ kind: "leftover", problem: "x" }] } }),
    ],
    ["danger: Blocked", (reply) => (reply.mount.cluster.serving = false)],
    ["danger: Withdrawn", (reply) => (reply.mount.withdrawn = true)],
    ["danger: Rejoining", (reply) => Object.assign(reply, { mount_error: "lost", absence: { reason: "fenced" } })],
    ["danger: Mount hangs", (reply) => Object.assign(reply, { mount_error: "the mount process does not respond" })],
    ["danger: Mount is dead", (reply) => Object.assign(reply, { mount_error: "no process serves the mount" })],
    ["info: Frozen", (reply) => Object.assign(reply.mount, { frozen: { here: true, since: 1 } })],
    ["info: Snapshot", (reply) => Object.assign(reply.mount, { snapshot: { node: "vm0", cause: "" } })],
    ["info: Snapshot failed", (reply) => Object.assign(reply.mount, { snapshot: { cause: "store-full" } })],
    ["warning: Path down", (reply) => Object.assign(reply.mount, { paths: PATHS })],
    ["warning: No redundancy", (reply) => Object.assign(reply.mount, { paths: PATHS.slice(0, 1) })],
    ["danger: No path", (reply) => Object.assign(reply.mount, { paths: PATHS.slice(1) })],
    ["warning: Poor link", (reply) => Object.assign(reply.mount.cluster, { poor_links: [{ trouble: "MTU" }] })],
    [
      "warning: Service at risk",
      (reply) => Object.assign(reply.mount, { service_problems: ["service web: no standby"] }),
    ],
    ["warning: Journal damaged", (reply) => Object.assign(reply, { journals: ["damaged"] })],
  ])("is %s", (state, change) => {
    expect(after(change).state).toBe(state);
  });

  it("names the living nodes that lack a setting", () => {
    const pending = after((reply) => {
      const differences = ["node vm0 does not have the volume's current mount options: unmount", "an older release"];
      Object.assign(reply.cluster, { settings: { "failure-timeout": "5s" }, differences });
      for (const node of reply.cluster.nodes) Object.assign(node, { needs_mount: true, failure_timeout_ms: 5000 });
      Object.assign(reply.cluster.nodes[1]!, { failure_timeout_ms: 30_000 });
      Object.assign(reply.cluster.nodes[2]!, { state: "offline", failure_timeout_ms: 30_000 });
    });
    expect(pending).toMatchObject({
      state: "warning: Settings pending",
      titles: [
        "Nodes vm0, vm1 have not applied the setting mount-options",
        "Node vm1 has not applied the setting failure-timeout",
        "The nodes are not alike",
      ],
    });
  });

  it("is not green without a current reply", () => {
    const stale = (error: string) =>
      evaluate(healthy(), { cluster: null, outage: { error, ageMs: 12_000, hadReply: true } });
    expect(stale("")).toMatchObject({
      state: "warning: No reply",
      titles: ["The cluster's state was last read 12 s ago"],
    });
    expect(stale("Input/output error").state).toBe("danger: Disk unreadable");
    expect(evaluate(healthy(), { cluster: null, mount: null }).state).toBe("info: Loading");
  });

  it("counts a failed node, and names it only if the name is certain", () => {
    const fail = (reply: Reply) => {
      reply.cluster.view.members = [0];
      reply.cluster.votes = { node: 1, disk: 1, expected: 3, total: 2, quorum: 2, quorate: true };
      for (const node of reply.cluster.nodes.slice(1)) node.state = "offline";
    };
    const events = [
      { event: "node-lost", node: "vm2" },
      { event: "node-lost", node: "vm1" },
      { event: "node-joined", node: "vm2" },
    ];
    expect(after(fail, { lostNodes: readLostNodes({ events }) }).titles).toEqual([
      "Node vm1 has failed and not rejoined",
    ]);
    for (const lostNodes of [[], ["vm1", "vm2"]]) {
      expect(after(fail, { lostNodes }).titles).toEqual(["1 node has failed and not rejoined"]);
      // A new mount has no events, but its status has the name.
      const named = (reply: Reply) => fail(Object.assign(reply, { mount: { absent: [{ node: "vm2", reason: "" }] } }));
      expect(after(named, { lostNodes }).titles).toEqual(["Node vm2 has failed and not rejoined"]);
    }
  });

  it("warns if a volume that mounts at boot is not mounted", () => {
    const unmounted = (options: string) => {
      const entry = parseFstab(`/dev/sdb /mydata corral ${options}`)[0] ?? null;
      return evaluate(healthy(), { volume: { ...VOLUME, mounted: false, entry }, mount: null });
    };
    expect(unmounted("_netdev")).toMatchObject({ state: "warning: Not mounted", remedy: "mount" });
    expect(unmounted("noauto").state).toBe("info: Not mounted");
  });

  it("can be judged whichever fields are missing", () => {
    for (let seed = 1; seed <= 200; ++seed)
      expect(JSON.stringify(evaluate(withoutSome(cluster(5, seed), seed)))).not.toMatch(/undefined|NaN/);
  });
});
