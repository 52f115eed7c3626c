import { describe, expect, it } from "vitest";
import { countReplays, readEvents } from "../src/model/events";
import { Activity, sampleBetween } from "../src/model/rates";
import { cellsOf, readSpace } from "../src/model/space";
import { readStatus, verdict } from "../src/model/status";
import { findVolumes, findingsForNewVolume, freeDisks, holdsVolume } from "../src/model/volumes";
import { readWaits } from "../src/model/waits";
import { cluster, withoutSome } from "./samples";

describe("the status", () => {
  it("has every node, with its journal, key and address", () => {
    const status = readStatus(cluster(64, 1));
    expect(status.nodes).toHaveLength(64);
    expect(status.nodes[8]).toMatchObject({ name: "my-vm8", slot: 8, key: "1008", address: "10.0.0.1:7007" });
    expect(status.nodes[9]?.address).toBe("[fd00::2]:7007");
    expect(status.votes).toMatchObject({ total: 127, quorum: 64, quorate: true });
  });

  it("can be read whatever is missing", () => {
    for (let seed = 1; seed <= 200; ++seed) {
      const status = readStatus(withoutSome(cluster(5, seed), seed));
      for (const node of status.nodes) expect(node.name).not.toBe("");
      expect(verdict(status).word).not.toBe("");
    }
    for (const nothing of [undefined, null, [], "text", 7, { cluster: [] }]) expect(readStatus(nothing).nodes).toEqual([]);
  });

  it("is told in one word, the worst first", () => {
    const calm = cluster(3, 1);
    for (const node of calm.cluster.nodes) Object.assign(node, { state: "online", waits_for_operator: false });
    const word = (change: (of: typeof calm) => void) => {
      const changed = structuredClone(calm);
      change(changed);
      return verdict(readStatus(changed)).word;
    };
    expect(word(() => {})).toBe("Quorate");
    expect(word((of) => Object.assign(of.cluster.nodes[1]!, { state: "silent" }))).toBe("Recovering");
    expect(word((of) => Object.assign(of.cluster.nodes[1]!, { waits_for_operator: true }))).toBe("Needs manual fencing");
    expect(word((of) => (of.cluster.votes.quorate = false))).toBe("Not quorate");
    expect(word((of) => (of.mount.cluster.serving = false))).toBe("Unavailable here");
    expect(word((of) => Object.assign(of.mount, { frozen: { here: true, since: 1 } }))).toBe("Frozen");
    expect(word((of) => Object.assign(of, { mount_error: "does not answer" }))).toBe("Unavailable here");
  });

  it("names the node that cannot be fenced", () => {
    const sample = cluster(3, 1);
    Object.assign(sample.mount.cluster, { not_fenced: [{ slot: 2, reason: "no answer" }] });
    expect(readStatus(sample).problems).toEqual(["Node a'; rm -rf / # cannot be fenced: no answer"]);
  });
});

const LSBLK = {
  blockdevices: [
    { path: "/dev/sda", size: 100, type: "disk", children: [{ path: "/dev/sda1", size: 90, type: "part", mountpoint: "/" }] },
    { path: "/dev/sdb", size: 200, type: "disk", fstype: "gfs2", model: "LUN " },
    { path: "/dev/sdc", size: 300, type: "disk", fstype: "mpath_member", children: [{ path: "/dev/mapper/a", size: 300, type: "mpath" }] },
    { path: "/dev/sdd", size: 300, type: "disk", fstype: "mpath_member", children: [{ path: "/dev/mapper/a", size: 300, type: "mpath" }] },
    { path: "/dev/sr0", size: 300, type: "rom" },
  ],
};

describe("the volumes of a host", () => {
  const fstab = { filesystems: [{ source: "iscsi://host/target/1", target: "/far" }, { source: "/dev/sdx", target: "/mydata" }] };

  it("are those mounted, those in /etc/fstab and those on its disks, each once", () => {
    const mounts = [{ directory: "/mydata", device: "/dev/sdx" }];
    expect(findVolumes(mounts, fstab, LSBLK).map((volume) => [volume.target, volume.mounted])).toEqual([
      ["/mydata", true],
      ["iscsi://host/target/1", false],
      ["/dev/sdb", false],
    ]);
    expect(findVolumes([{ directory: "/b", device: "/dev/sdb" }], undefined, LSBLK)).toHaveLength(1);
    expect(findVolumes(undefined, undefined, undefined)).toEqual([]);
  });

  it("can be made on disks that nothing uses", () => {
    expect(freeDisks(LSBLK)).toEqual([
      { device: "/dev/sdb", bytes: 200, model: "LUN", holds: "gfs2" },
      { device: "/dev/mapper/a", bytes: 300, model: "", holds: "" },
    ]);
  });

  it("can be made where doctor finds no problem but the missing volume", () => {
    const empty = { findings: [{ check: "volume", severity: "problem" }, { check: "clock", severity: "warning" }] };
    expect(findingsForNewVolume(empty, true).map((finding) => finding.check)).toEqual(["clock"]);
    expect(holdsVolume(empty)).toBe(false);
    const other = { findings: [{ check: "clock", severity: "warning" }, { check: "reservations", severity: "problem" }] };
    expect(findingsForNewVolume(other, true).map((finding) => finding.check)).toEqual(["reservations", "clock"]);
    expect(findingsForNewVolume(other, false).map((finding) => finding.check)).toEqual(["clock"]);
    expect(holdsVolume(other)).toBe(true);
  });
});

function counters(timeUs: number, count: number, callbacks: number) {
  const requests = { READ: { count, total_us: count * 500, latency_log2_us: [0, count] } };
  return { directory: "/a", time_us: timeUs, requests, glocks: { callbacks } };
}

describe("the activity", () => {
  it("is what changed between two replies", () => {
    const sample = sampleBetween(counters(0, 100, 5), counters(2e6, 300, 25), 7);
    expect(sample).toMatchObject({ timeMs: 7, operations: 100, meanMs: 0.5, p99Ms: 0.002, handOvers: 10 });
  });

  it("restarts with each mount, and drops old samples", () => {
    const activity = new Activity();
    activity.add([counters(1e6, 100, 0)], 1000);
    activity.add([counters(2e6, 200, 0)], 2000);
    activity.add([counters(3e6, 5, 0)], 3000);
    expect(activity.of("/a").map((sample) => sample.timeMs)).toEqual([2000]);
    activity.add([counters(4e6, 6, 0)], 1_000_000);
    expect(activity.of("/a").map((sample) => sample.timeMs)).toEqual([1_000_000]);
    activity.add([{ directory: "/a", error: "does not answer" }], 1_001_000);
    expect(activity.of("/a")).toHaveLength(1);
  });
});

describe("the waits", () => {
  it("name what waits for which lock, behind which holder, the longest first", () => {
    const resource = {
      type: "inode",
      number: 77,
      blocked_by: [2],
      locks: [
        { slot: 0, granted: "EX", requested: null },
        { slot: 1, requested: "PR", for_ms: 10, waits_for: [{ slot: 0 }] },
      ],
      ranges: [{ slot: 1, process: 9, waiting: true, mode: "write", first: 0, last: 5, for_ms: 99, waits_for: [{ slot: 5 }] }],
    };
    expect(readWaits({ names: { 0: "one", 1: "two" }, resources: [resource] })).toEqual([
      { waiter: "two, process 9", resource: "inode 77", mode: "bytes 0 to 5, write lock", forMs: 99, blockers: ["node 5"] },
      { waiter: "two", resource: "inode 77", mode: "shared (PR)", forMs: 10, blockers: ["one", "the replay of node 2's journal"] },
    ]);
    const whole = { slot: 1, process: 9, waiting: true, mode: "write", first: 0, last: 9223372036854775807 };
    expect(readWaits({ resources: [{ path: "/a", ranges: [whole] }] })[0]).toMatchObject({ resource: "/a", mode: "whole file, write lock" });
    expect(readWaits(undefined)).toEqual([]);
  });
});

describe("the space", () => {
  it("puts neighbouring groups together where there are many", () => {
    const groups = Array.from({ length: 1000 }, (_, index) => ({ blocks: 10, free: index < 500 ? 10 : 0 }));
    const cells = cellsOf(readSpace({ groups }).groups, 512);
    expect(cells).toHaveLength(500);
    expect(cells[0]).toEqual({ first: 0, last: 1, used: 0 });
    expect(cells[499]).toEqual({ first: 998, last: 999, used: 1 });
    expect(cellsOf([], 512)).toEqual([]);
  });
});

describe("the timeline", () => {
  const events = [
    { event: "node-lost", node: "two", by: "one", time_ms: 100 },
    { event: "recovered", node: "two", by: "one", time_ms: 900, phases_ms: { fence: 300, replay: 100 }, blocks_replayed: 1 },
    { event: "constructor", node: "x", time_ms: 950 },
  ];

  it("tells the newest event first, in words, also of events that it does not know", () => {
    expect(readEvents({ events }).map((event) => event.description)).toEqual([
      "x: constructor",
      "two was recovered by one 0.4 s after its last heartbeat, with 1 block replayed",
      "two was declared dead",
    ]);
  });

  it("counts the replays of each part of a time", () => {
    expect(countReplays(readEvents({ events }), 1000, 1000, 10)).toEqual([0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    expect(countReplays(readEvents({ events }), 5000, 1000, 10)).toEqual(new Array(10).fill(0));
  });
});
