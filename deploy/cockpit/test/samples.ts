/** Command output, generated from a seed. */
const STATES = ["online", "silent", "not recovered", "offline", "joining", "leaving"];

/** Names from other hosts that have a meaning in HTML, in a shell or as an option. */
export const SPECIAL_NAMES = [
  "<img src=x onerror=alert(1)>",
  "$(reboot)",
  "a'; rm -rf / #",
  "--yes",
  "\u202Etxt.exe",
  "&amp;",
];

/** A multipath device that has lost one of its two paths. */
export const PATHS = [
  { device: "mpatha", path: "sdb", state: "running", registered: true, failure: "", up: true },
  { device: "mpatha", path: "sdc", state: "transport-offline", registered: true, failure: "No such device", up: false },
];

function randomFrom(seed: number) {
  let state = seed;
  return (below: number) => {
    state = (Math.imul(state, 1103515245) + 12345) & 0x7fffffff;
    return (state >> 8) % below;
  };
}

export function cluster(nodes: number, seed: number) {
  const random = randomFrom(seed);
  const states = Array.from({ length: nodes }, () => (random(4) > 0 ? "online" : STATES[random(STATES.length)]));
  return {
    device: "/dev/sdb",
    directory: "/mydata",
    lock_table: "my-cluster:storage",
    lock_protocol: "lock_corral",
    journals: states.map((state) => (state === "online" ? "in use" : "clean")),
    cluster: {
      uuid: "a8a5b277-91e4-4154-8a79-ae01ebd374d4",
      leader: 0,
      view: { members: states.map((_, slot) => slot) },
      expelled: [SPECIAL_NAMES[1]],
      problems: [],
      votes: {
        node: nodes,
        disk: nodes - 1,
        expected: 2 * nodes - 1,
        total: 2 * nodes - 1,
        quorum: nodes,
        quorate: true,
      },
      nodes: states.map((state, slot) => ({
        slot,
        state,
        name: SPECIAL_NAMES[slot] ?? `my-vm${slot}`,
        local: slot === 0,
        addresses: ["10.0.0.1", "fd00::2"].slice(slot % 2),
        port: 7007,
        key: `0x${(0x1000 + slot).toString(16)}`,
        heartbeat_age_ms: random(5000),
        health: 100,
        may_write: true,
        waits_for_operator: state === "not recovered",
      })),
    },
    mount: { withdrawn: false, cluster: { member: true, serving: true } },
  };
}

/** The same object without some of its fields, at any depth. */
export function withoutSome(value: unknown, seed: number): unknown {
  const random = randomFrom(seed);
  const cut = (part: unknown): unknown => {
    if (Array.isArray(part)) return part.map(cut);
    if (typeof part !== "object" || part === null) return random(20) === 0 ? null : part;
    return Object.fromEntries(
      Object.entries(part)
        .filter(() => random(5) > 0)
        .map(([name, inner]) => [name, cut(inner)]),
    );
  };
  return cut(value);
}
