/** The event timeline, from `corral events --json`, with or without `--cluster`. */
import { entries, list, number, text } from "../json";
import { count, duration } from "../format";
import type { Severity } from "./status";

export interface Event {
  timeMs: number;
  kind: string;
  description: string;
  severity: Severity;
}

function recovery(event: unknown): string {
  const took = entries(event, "phases_ms").reduce((sum, [, ms]) => sum + number(ms), 0);
  const blocks = number(event, "blocks_replayed");
  return `${took > 0 ? ` ${duration(took)} after its last heartbeat` : ""}, with ${count(blocks, "block")} replayed`;
}

type Describe = (event: unknown, about: string, by: string) => string;

const KINDS: Record<string, { severity: Severity; describe: Describe }> = {
  join: { severity: "success", describe: (_, about) => `${about} joined the cluster` },
  leave: { severity: "info", describe: (_, about) => `${about} left the cluster` },
  withdrawn: { severity: "danger", describe: (_, about) => `${about} lost its membership` },
  fenced: { severity: "warning", describe: (_, about, by) => `${about} was fenced by ${by}` },
  recovered: {
    severity: "success",
    describe: (event, about, by) => `${about} was recovered by ${by}${recovery(event)}`,
  },
  "device-changed": { severity: "warning", describe: (_, about) => `${about} may have mounted a copy` },
  damage: { severity: "danger", describe: () => "The volume is damaged" },
  repaired: { severity: "warning", describe: (_, about) => `${about} repaired damage` },
  contention: { severity: "warning", describe: () => "Nodes contend for a file" },
  "space-low": { severity: "warning", describe: () => "Space is low" },
  "space-ok": { severity: "success", describe: () => "Space is no longer low" },
  unmount: { severity: "info", describe: (_, about) => `${about} unmounted the volume` },
  crashed: { severity: "danger", describe: (_, about) => `${about} crashed` },
  killed: { severity: "danger", describe: (_, about) => `${about} killed processes` },
  "lost-changes": { severity: "danger", describe: (_, about) => `${about} lost changes` },
  rejoined: { severity: "success", describe: (_, about) => `${about} rejoined the cluster` },
  upgraded: { severity: "info", describe: (_, about) => `${about} was upgraded` },
  frozen: { severity: "warning", describe: (_, about) => `${about} froze the volume` },
  thawed: { severity: "success", describe: () => "The volume was thawed" },
  "snapshot-taken": { severity: "info", describe: (_, about) => `${about} took a snapshot` },
  "snapshot-ended": { severity: "info", describe: (_, about) => `The snapshot on ${about} ended` },
  "snapshot-failed": { severity: "warning", describe: () => "A snapshot failed" },
  "settings-changed": { severity: "info", describe: () => "The settings were changed" },
  "settings-pending": { severity: "warning", describe: () => "A setting is pending" },
  "quota-full": { severity: "warning", describe: (_, about) => `A quota is full on ${about}` },
  "link-lossy": { severity: "warning", describe: () => "The network is unreliable" },
  "link-down": { severity: "warning", describe: () => "The network has failed" },
  "path-down": { severity: "warning", describe: (_, about) => `${about} has lost a path` },
  paused: { severity: "warning", describe: (_, about) => `${about} paused` },
  "node-absent": { severity: "warning", describe: (_, about) => `${about} is not back yet` },
  "disk-slow": { severity: "warning", describe: () => "A disk path is slow" },
  "cache-small": { severity: "warning", describe: () => "A cache is too small" },
  "node-joined": { severity: "success", describe: (_, about) => `${about} joined the cluster` },
  "node-left": { severity: "info", describe: (_, about) => `${about} left the cluster` },
  "node-lost": { severity: "danger", describe: (_, about) => `${about} was declared dead` },
  "node-recovered": { severity: "success", describe: (_, about) => `${about} was recovered by another node` },
  "service-started": { severity: "success", describe: (_, about, by) => `Service ${about} was started on ${by}` },
  "service-stopped": { severity: "info", describe: (_, about, by) => `Service ${about} was stopped on ${by}` },
  "service-degraded": { severity: "warning", describe: (_, about) => `Service ${about} is at risk` },
  "service-restored": { severity: "success", describe: (_, about) => `Service ${about} is no longer at risk` },
  "service-failed": { severity: "danger", describe: (_, about, by) => `Service ${about} failed on ${by}` },
};

function readEvent(event: unknown): Event {
  const kind = text(event, "event");
  const about = text(event, "node") || text(event, "service") || (kind.startsWith("service-") ? "configuration" : "?");
  const known = Object.hasOwn(KINDS, kind) ? KINDS[kind] : undefined;
  const detail = text(event, "detail");
  const description = known ? known.describe(event, about, text(event, "by") || "?") : `${about}: ${kind}`;
  return {
    timeMs: number(event, "time_ms"),
    kind,
    description: detail ? `${description}: ${detail}` : description,
    severity: known?.severity ?? "info",
  };
}

/** The newest first. */
export function readEvents(reply: unknown): Event[] {
  return list(reply, "events").map(readEvent).reverse();
}

/** The nodes whose last change of membership was a failure. */
export function readLostNodes(reply: unknown): string[] {
  const lost = new Set<string>();
  for (const event of list(reply, "events")) {
    const [kind, node] = [text(event, "event"), text(event, "node")];
    if (kind === "node-lost" || kind === "recovered") lost.add(node);
    if (kind === "node-joined" || kind === "node-left" || kind === "join") lost.delete(node);
  }
  return [...lost];
}

const REPLAYS = ["recovered", "node-recovered"];

/** Counts the journal replays in each of several equal intervals, the last of which ends at `endMs`. */
export function countReplays(events: Event[], endMs: number, lengthMs: number, parts: number): number[] {
  const counts = new Array<number>(parts).fill(0);
  for (const event of events) {
    const part = Math.floor(((event.timeMs - (endMs - lengthMs)) / lengthMs) * parts);
    if (REPLAYS.includes(event.kind) && part >= 0 && part < parts) counts[part] = (counts[part] ?? 0) + 1;
  }
  return counts;
}
