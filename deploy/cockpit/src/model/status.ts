/** A volume's status, from `corral status --json`. */
import { at, entries, isTrue, list, number, text, texts } from "../json";
import { bytes, duration } from "../format";

export interface Node {
  slot: number;
  name: string;
  state: string;
  /** A mount of this host. */
  local: boolean;
  isLeader: boolean;
  journal: string;
  heartbeatAgeMs: number;
  heartbeatLatencyMs: number;
  /** 0 for a release that does not say. */
  worstHeartbeatMs: number;
  hasSlowHeartbeats: boolean;
  address: string;
  key: string;
  /** Undefined if the disk's reservations were not queried. */
  mayWrite: boolean | undefined;
  waitsForOperator: boolean;
  health: number;
  /** The mount options in effect. Null for a release that does not say. */
  options: string | null;
  /** The volume's mount options have changed since its mount. */
  needsMount: boolean;
  /** The timeout in effect. 0 for a release that does not say. */
  failureTimeoutMs: number;
}

export interface Votes {
  nodes: number;
  disk: number;
  expected: number;
  total: number;
  quorum: number;
  quorate: boolean;
}

export interface WaitingProcess {
  process: number;
  name: string;
  forMs: number;
  waitsFor: string;
}

export interface Path {
  /** The multipath device. */
  device: string;
  name: string;
  up: boolean;
  failure: string;
}

export interface Snapshot {
  state: "running" | "finished" | "failed";
  node: string;
  sinceMs: number;
  /** Such as "2 GiB of 20 GiB". */
  store: string;
  /** Why it has ended. */
  reason: string;
}

/** The mount process's own report. `corral status --local` gets it without reading the disk. */
export interface MountState {
  /** Null if the mount serves requests. */
  failure: "dead" | "hung" | "withdrawn" | "rejoining" | "blocked" | null;
  reason: string;
  /** Of the mount process, not of its supervisor. 0 if it is unknown. */
  pid: number;
  frozen: string;
  /** The running snapshot, or the last one. */
  snapshot: Snapshot | null;
  paths: Path[];
  waiting: WaitingProcess[];
  notFenced: { slot: number; reason: string }[];
  poorLinks: string[];
  serviceProblems: string[];
  stalls: string[];
  /** Whether `corral lost` has something to list. */
  hasLostChanges: boolean;
}

/** The state that is stored on the disk. */
export interface Status {
  name: string;
  device: string;
  /** Empty if the volume is not mounted on this host. */
  directory: string;
  /** Null for a single-node volume. */
  votes: Votes | null;
  /** The slots in use, and one free slot of each node that has no other. */
  nodes: Node[];
  /** The number of nodes that were recovered after a failure, and have neither rejoined nor been expelled. */
  failedNodes: number;
  /** The names of the failed nodes. A node is missing here once another one has taken its slot. */
  absent: string[];
  /** Why failed nodes that are alive have not rejoined. */
  absenceReasons: string[];
  journals: string[];
  expelled: string[];
  problems: string[];
  /** Releases and options that differ between the nodes. */
  differences: string[];
  /** The nodes that do not have the stored value yet, by the name of the setting. */
  pending: Map<string, string[]>;
  /** The record of damage. Leftovers fail no call, and wait for fsck.corral. */
  damage: { description: string; isLeftover: boolean }[];
}

export type Severity = "success" | "warning" | "danger" | "info";

/** The states of a node whose slot is free. */
export const GONE = ["offline", "failed"];
export const UNRESPONSIVE = ["silent", "not recovered"];

/** The other conditions have a place of their own on the page. */
function slowParts(status: unknown): string[] {
  return list(status, "mount", "conditions")
    .filter((one) => ["disk-slow", "cache-small"].includes(text(one, "kind")))
    .map((one) => text(one, "detail"));
}

function readNode(status: unknown, node: unknown): Node {
  const slot = number(node, "slot");
  const address = text(node, "addresses", 0);
  return {
    slot,
    name: text(node, "name") || `slot ${slot}`,
    state: text(node, "state") || "unknown",
    local: isTrue(node, "local"),
    isLeader: at(status, "cluster", "leader") === slot,
    journal: text(status, "journals", slot) || "none",
    heartbeatAgeMs: number(node, "heartbeat_age_ms"),
    heartbeatLatencyMs: number(node, "cycle_ms"),
    worstHeartbeatMs: number(node, "heartbeat_worst_ms"),
    hasSlowHeartbeats: isTrue(node, "heartbeat_slow"),
    address: address && `${address.includes(":") ? `[${address}]` : address}:${number(node, "port")}`,
    key: text(node, "key").replace(/^0x(0+$)?/, ""),
    mayWrite: at(node, "may_write") as boolean | undefined,
    waitsForOperator: isTrue(node, "waits_for_operator"),
    health: at(node, "health") === undefined ? 100 : number(node, "health"),
    options: at(node, "mount_options") === undefined ? null : text(node, "mount_options"),
    needsMount: isTrue(node, "needs_mount"),
    failureTimeoutMs: number(node, "failure_timeout_ms"),
  };
}

/** A free slot keeps the name of its last node, which may since have taken another slot. */
function withoutFormerSlots(nodes: Node[]): Node[] {
  const isFree = (node: Node) => node.state === "offline";
  return nodes.filter((node) => {
    const namesakes = nodes.filter((other) => other.name === node.name);
    return !isFree(node) || (namesakes.every(isFree) && namesakes[0] === node);
  });
}

export function isAlive({ state }: Node): boolean {
  return state !== "not recovered" && !GONE.includes(state);
}

/** Commands address a node by its name, so one entry stands for all slots of that name. */
export interface NamedNode {
  node: Node;
  /** Its other slots, such as that of an incarnation that is not recovered yet. */
  others: Node[];
}

export function groupByName(nodes: Node[]): NamedNode[] {
  const rank = (node: Node) => Number(UNRESPONSIVE.includes(node.state)) + Number(!isAlive(node));
  return [...new Set(nodes.map((node) => node.name))].flatMap((name) => {
    const [node, ...others] = nodes.filter((one) => one.name === name).sort((one, other) => rank(one) - rank(other));
    return node ? [{ node, others }] : [];
  });
}

function readVotes(cluster: unknown): Votes {
  return {
    nodes: number(cluster, "votes", "node"),
    disk: number(cluster, "votes", "disk"),
    expected: number(cluster, "votes", "expected"),
    total: number(cluster, "votes", "total"),
    quorum: number(cluster, "votes", "quorum"),
    quorate: isTrue(cluster, "votes", "quorate"),
  };
}

/** A failed node keeps its vote. Without majority quorum, the disk adds one vote less than the nodes (count_votes()). */
function countFailedNodes(cluster: unknown): number {
  const votes = readVotes(cluster);
  const members = list(cluster, "view", "members").length;
  return votes.nodes > 0 && members > 0 ? Math.max(0, votes.expected - votes.disk - members) : 0;
}

function readFailure(status: unknown): Pick<MountState, "failure" | "reason"> {
  if (at(status, "absence")) return { failure: "rejoining", reason: text(status, "absence", "reason") };
  const error = text(status, "mount_error");
  // These are the messages of fs/control/control_client.cpp and fs/mount/console/mount_console.cpp.
  if (/has lost this node/.test(error)) return { failure: "rejoining", reason: error };
  if (error) return { failure: /no process serves/.test(error) ? "dead" : "hung", reason: error };
  const mount = at(status, "mount");
  const ended = text(mount, "cluster", "ended");
  if (isTrue(mount, "withdrawn") || ended)
    return { failure: "withdrawn", reason: text(mount, "withdraw_reason") || ended };
  if (at(mount, "cluster", "member") === false) return { failure: "rejoining", reason: "" };
  return { failure: at(mount, "cluster", "serving") === false ? "blocked" : null, reason: "" };
}

function describeFreeze(frozen: unknown, nowMs: number): string {
  if (!frozen) return "";
  const by = isTrue(frozen, "here") ? "this host" : text(frozen, "node") || "another node";
  const until = number(frozen, "until");
  const ends = until > 0 ? `, for another ${duration(Math.max(0, until * 1000 - nowMs))}` : "";
  return `Frozen by ${by} for ${duration(Math.max(0, nowMs - number(frozen, "since") * 1000))}${ends}. Writes are blocked.`;
}

function readSnapshot(snapshot: unknown): Snapshot | null {
  if (!snapshot) return null;
  const cause = text(snapshot, "cause");
  return {
    state: cause === "" ? "running" : cause === "finished" ? "finished" : "failed",
    node: text(snapshot, "node"),
    sinceMs: number(snapshot, "since") * 1000,
    store: `${bytes(number(snapshot, "stored_bytes"))} of ${bytes(number(snapshot, "limit_bytes"))}`,
    reason: text(snapshot, "reason"),
  };
}

export function readMountState(status: unknown, nowMs = Date.now()): MountState {
  const mount = at(status, "mount");
  const poorLinks = [...list(mount, "cluster", "poor_links"), ...list(status, "absence", "poor_links")];
  return {
    ...readFailure(status),
    pid: number(mount, "pid") || number(status, "hung_pid") || number(status, "absence", "pid"),
    frozen: describeFreeze(at(mount, "frozen"), nowMs),
    snapshot: readSnapshot(at(mount, "snapshot")),
    paths: list(mount, "paths").map((path) => ({
      device: text(path, "device"),
      name: text(path, "path"),
      up: isTrue(path, "up"),
      failure: text(path, "failure") || "its key is not registered",
    })),
    waiting: list(mount, "waiting").map((one) => ({
      process: number(one, "process"),
      name: text(one, "name"),
      forMs: number(one, "for_ms"),
      waitsFor: text(one, "waits_for"),
    })),
    notFenced: list(mount, "cluster", "not_fenced").map((one) => ({
      slot: number(one, "slot"),
      reason: text(one, "reason"),
    })),
    poorLinks: poorLinks.map((link) => text(link, "trouble")),
    serviceProblems: texts(mount, "service_problems"),
    stalls: texts(mount, "stalls"),
    hasLostChanges: number(mount, "lost_changes", "files") > 0 || isTrue(mount, "lost_changes", "overflowed"),
  };
}

/** These lines of dlm/cluster/area/differences.cpp repeat the nodes' fields, once for each node. */
const ABOUT_PENDING = /does not have the volume's current mount options|still has a failure timeout/;

function findPending(nodes: Node[], failureTimeout: string): Map<string, string[]> {
  const [, digits, unit] = /^(\d+)(m?s)$/.exec(failureTimeout) ?? [];
  const timeoutMs = Number(digits ?? 0) * (unit === "s" ? 1000 : 1);
  const members = nodes.filter((node) => isAlive(node) && node.state !== "alone");
  const lagging = {
    "mount-options": members.filter((node) => node.needsMount),
    "failure-timeout": members.filter(
      (node) => timeoutMs && node.failureTimeoutMs && node.failureTimeoutMs !== timeoutMs,
    ),
  };
  const settings = Object.entries(lagging).filter(([, some]) => some.length > 0);
  return new Map(settings.map(([setting, some]) => [setting, some.map((node) => node.name)]));
}

export function readStatus(status: unknown): Status {
  const cluster = at(status, "cluster") || null;
  const nodes = withoutFormerSlots(list(cluster, "nodes").map((node) => readNode(status, node)));
  const absent = list(status, "mount", "absent");
  return {
    name: text(status, "lock_table"),
    device: text(status, "device"),
    directory: text(status, "directory"),
    votes: cluster && readVotes(cluster),
    nodes,
    failedNodes: countFailedNodes(cluster),
    absent: [...texts(cluster, "absent"), ...absent.map((one) => text(one, "node"))],
    absenceReasons: absent.flatMap((one) =>
      text(one, "reason") ? [`${text(one, "node")}: ${text(one, "reason")}`] : [],
    ),
    journals: texts(status, "journals"),
    expelled: texts(cluster, "expelled"),
    problems: [...texts(cluster, "problems"), ...texts(cluster, "network_warnings"), ...slowParts(status)],
    differences: texts(cluster, "differences").filter((line) => !ABOUT_PENDING.test(line)),
    pending: findPending(nodes, text(cluster, "settings", "failure-timeout")),
    damage: list(status, "damage", "entries").map((entry) => ({
      description: [text(entry, "path"), text(entry, "problem")].filter(Boolean).join(": "),
      isLeftover: text(entry, "kind") === "leftover",
    })),
  };
}

export function severityOf(node: Node): Severity {
  if (node.state === "online") return node.health < 100 ? "warning" : "success";
  if (node.state === "not recovered" || node.state === "failed") return "danger";
  return ["silent", "alone", "unknown"].includes(node.state) ? "warning" : "info";
}

/** Counts each word, in order of first appearance. */
export function countEach(words: string[]): [string, number][] {
  const counts = new Map<string, number>();
  for (const word of words) counts.set(word, (counts.get(word) ?? 0) + 1);
  return [...counts];
}

/** How many nodes are in each state, the most frequent first. */
export function countStates(nodes: Node[]): [string, number][] {
  return countEach(groupByName(nodes).map(({ node }) => node.state)).sort((one, other) => other[1] - one[1]);
}

/** Replaces the state "offline" by "failed" for the named nodes. */
export function markFailed(status: Status, names: string[]): Status {
  const failed = (node: Node) => node.state === "offline" && names.includes(node.name);
  return { ...status, nodes: status.nodes.map((node) => (failed(node) ? { ...node, state: "failed" } : node)) };
}

export function describeCounts(counts: [string, number][]): string {
  return counts.map(([word, count]) => `${count} ${word}`).join(", ");
}

export function readSettings(reply: unknown): [string, string][] {
  return entries(reply).map(([name, value]) => [name, typeof value === "string" ? value : ""]);
}
