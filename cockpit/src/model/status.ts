/** A volume's status, from `corral status --json`. */
import { at, entries, isTrue, list, number, text, texts } from "../json";
import { duration } from "../format";

export interface Node {
  slot: number;
  name: string;
  state: string;
  /** A mount of this host. */
  local: boolean;
  isLeader: boolean;
  journal: string;
  heartbeatAgeMs: number;
  address: string;
  key: string;
  /** Undefined if the disk's reservations were not queried. */
  mayWrite: boolean | undefined;
  waitsForOperator: boolean;
  health: number;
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

export interface Status {
  name: string;
  device: string;
  /** Empty if the volume is not mounted on this host. */
  directory: string;
  uuid: string;
  /** Null for a single-node volume. */
  votes: Votes | null;
  nodes: Node[];
  journals: string[];
  expelled: string[];
  /** Why the mount does not serve requests. Empty if it does. */
  lost: string;
  frozen: string;
  waiting: WaitingProcess[];
  /** Messages that an administrator should act on. */
  problems: string[];
}

export const GONE = ["offline"];
export const DEAD = ["silent", "not recovered"];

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
    address: address && `${address.includes(":") ? `[${address}]` : address}:${number(node, "port")}`,
    key: text(node, "key").replace(/^0x(0+$)?/, ""),
    mayWrite: at(node, "may_write") as boolean | undefined,
    waitsForOperator: isTrue(node, "waits_for_operator"),
    health: at(node, "health") === undefined ? 100 : number(node, "health"),
  };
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

function whyLost(status: unknown): string {
  const error = text(status, "mount_error");
  if (error) return error;
  const mount = at(status, "mount");
  if (isTrue(mount, "withdrawn")) return `The mount has withdrawn: ${text(mount, "withdraw_reason")}`;
  const own = at(mount, "cluster");
  if (!own) return "";
  const ended = text(own, "ended");
  if (ended) return ended;
  if (at(own, "member") === false) return "This node is not a cluster member.";
  return at(own, "serving") === false ? "This node's lease has expired. Requests are blocked." : "";
}

function describeFreeze(frozen: unknown, nowMs: number): string {
  if (!frozen) return "";
  const by = isTrue(frozen, "here") ? "this host" : text(frozen, "node") || "another node";
  const until = number(frozen, "until");
  const ends = until > 0 ? `, for another ${duration(Math.max(0, until * 1000 - nowMs))}` : "";
  return `Frozen by ${by} for ${duration(Math.max(0, nowMs - number(frozen, "since") * 1000))}${ends}. Writes are blocked.`;
}

function problemsOf(status: unknown, nodes: Node[]): string[] {
  const own = at(status, "mount", "cluster");
  const nameOf = (slot: number) => nodes.find((node) => node.slot === slot)?.name ?? `in slot ${slot}`;
  return [
    ...texts(status, "cluster", "problems"),
    ...list(own, "not_fenced")
      .map((one) => ({ slot: number(one, "slot"), reason: text(one, "reason") }))
      // These nodes are reported in more detail elsewhere.
      .filter(({ slot }) => !nodes.some((node) => node.slot === slot && node.waitsForOperator))
      .map(({ slot, reason }) => `Node ${nameOf(slot)} cannot be fenced: ${reason}`),
    ...list(own, "poor_links").map((one) => text(one, "trouble")),
  ];
}

export function readStatus(status: unknown, nowMs = Date.now()): Status {
  const cluster = at(status, "cluster") || null;
  const nodes = list(cluster, "nodes").map((node) => readNode(status, node));
  return {
    name: text(status, "lock_table") || text(status, "device"),
    device: text(status, "device"),
    directory: text(status, "directory"),
    uuid: text(cluster, "uuid"),
    votes: cluster && readVotes(cluster),
    nodes,
    journals: texts(status, "journals"),
    expelled: texts(cluster, "expelled"),
    lost: whyLost(status),
    frozen: describeFreeze(at(status, "mount", "frozen"), nowMs),
    waiting: list(status, "mount", "waiting").map((one) => ({
      process: number(one, "process"),
      name: text(one, "name"),
      forMs: number(one, "for_ms"),
      waitsFor: text(one, "waits_for"),
    })),
    problems: problemsOf(status, nodes),
  };
}

export type Severity = "success" | "warning" | "danger" | "info";

/** The state of a volume in a word. */
export function verdict(status: Status): { word: string; severity: Severity } {
  if (status.lost) return { word: "Unavailable here", severity: "danger" };
  if (status.frozen) return { word: "Frozen", severity: "info" };
  if (!status.votes) return { word: status.directory ? "Single node" : "Not mounted", severity: "info" };
  if (status.nodes.some((node) => node.waitsForOperator)) return { word: "Needs manual fencing", severity: "danger" };
  if (!status.votes.quorate && status.votes.total > 0) return { word: "Not quorate", severity: "danger" };
  if (status.nodes.some((node) => DEAD.includes(node.state))) return { word: "Recovering", severity: "warning" };
  return status.votes.quorate ? { word: "Quorate", severity: "success" } : { word: "Not in use", severity: "info" };
}

export function severityOf(node: Node): Severity {
  if (node.state === "online") return node.health < 100 ? "warning" : "success";
  if (node.state === "not recovered") return "danger";
  return node.state === "silent" || node.state === "alone" ? "warning" : "info";
}

/** Counts each word, in order of first appearance. */
export function countEach(words: string[]): [string, number][] {
  const counts = new Map<string, number>();
  for (const word of words) counts.set(word, (counts.get(word) ?? 0) + 1);
  return [...counts];
}

/** How many nodes are in each state, the most frequent first. */
export function countStates(nodes: Node[]): [string, number][] {
  return countEach(nodes.map((node) => node.state)).sort((one, other) => other[1] - one[1]);
}

export function describeCounts(counts: [string, number][]): string {
  return counts.map(([word, count]) => `${count} ${word}`).join(", ");
}

export function readSettings(reply: unknown): [string, string][] {
  return entries(reply).map(([name, value]) => [name, typeof value === "string" ? value : ""]);
}
