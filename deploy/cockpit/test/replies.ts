/** Canned output of every command that the plugin runs, for a large cluster. */
import { PATHS, SPECIAL_NAMES, cluster } from "./samples";

const range = <T>(count: number, make: (index: number) => T) =>
  Array.from({ length: count }, (_, index) => make(index));

const WAITS = { slot: 1, requested: "EX", for_ms: 12_345, waits_for: [{ slot: 0 }, { slot: 2 }] };

/** The keys are the distinguishing arguments, joined by "-". */
export function repliesOf(nodes: number): Record<string, unknown> {
  const status = cluster(nodes, 3);
  const names = status.cluster.nodes.map((node) => node.name);
  const nameOf = (index: number) => names[index % nodes] ?? "";
  const now = Date.now();
  return {
    status: { ...status, mount: { ...status.mount, paths: PATHS } },
    findmnt: { filesystems: [{ size: 2e13, used: 1.2e13 }] },
    top: [{ directory: status.directory, device: status.device, time_us: 1, requests: {}, glocks: {} }],
    events: {
      left_out: 936,
      events: range(64, (index) => ({ event: "node-joined", node: nameOf(index), time_ms: now - 1000 * (64 - index) })),
    },
    locks: {
      names: Object.fromEntries(names.entries()),
      resources: range(64, (index) => ({
        path: `/directory${index}/${SPECIAL_NAMES[index % SPECIAL_NAMES.length]}`,
        locks: [{ ...WAITS, slot: index }],
      })),
    },
    df: {
      ...{ block_size: 4096, blocks: 5e9, free: 2e9, dinodes: 1e7 },
      groups: range(20_000, (index) => ({
        ri_addr: 262_144 * index,
        blocks: 262_144,
        free: (index * 7919) % 262_144,
        dinodes: index,
      })),
    },
    "fence-status": {
      way: "persistent reservations",
      keys: status.cluster.nodes.map(({ key, name }, index) => ({
        key,
        node: name,
        paths: 2,
        stale: index % 20 === 19,
      })),
      unregistered: [],
    },
    "quota-report": {
      quota: "on",
      block_size: 4096,
      records: range(300, (index) => ({
        kind: index % 2 ? "group" : "user",
        id: 1000 + index,
        name: `account${index}`,
        used_blocks: index * 1e5,
        limit_blocks: index % 3 ? 1e7 : 0,
        warn_blocks: 0,
      })),
    },
    "service-list": {
      living: names,
      services: range(64, (index) => {
        const runs = index % 9 > 0;
        const [state, node] = runs ? ["running", nameOf(index)] : ["stopped", ""];
        return { name: `service${index}`, enabled: runs, node, state, trouble: "" };
      }),
    },
    "config-get": { "failure-timeout": "5s", "fence-agent-options": "ip={node}-bmc username=corral ".repeat(8) },
  };
}
