/** The event timeline, from `corral events --json`. */
import { entries, list, number, text } from "../json";
import { count, duration } from "../format";
import type { Mood } from "./status";

export interface Event {
  timeMs: number;
  kind: string;
  says: string;
  mood: Mood;
}

function recovery(event: unknown): string {
  const took = entries(event, "phases_ms").reduce((sum, [, ms]) => sum + number(ms), 0);
  const blocks = number(event, "blocks_replayed");
  return `${took > 0 ? ` ${duration(took)} after its last heartbeat` : ""}, with ${count(blocks, "block")} replayed`;
}

type Words = (event: unknown, about: string, by: string) => string;

const KINDS: Record<string, { mood: Mood; words: Words }> = {
  join: { mood: "success", words: (_, about) => `${about} (this node) joined the cluster` },
  leave: { mood: "info", words: (_, about) => `${about} (this node) left the cluster` },
  withdrawn: { mood: "danger", words: (_, about) => `${about} (this node) lost its membership` },
  fenced: { mood: "warning", words: (_, about, by) => `${about} was fenced by ${by}` },
  recovered: { mood: "success", words: (event, about, by) => `${about} was recovered by ${by}${recovery(event)}` },
  "node-joined": { mood: "success", words: (_, about) => `${about} joined the cluster` },
  "node-left": { mood: "info", words: (_, about) => `${about} left the cluster` },
  "node-lost": { mood: "danger", words: (_, about) => `${about} was declared dead` },
  "node-recovered": { mood: "success", words: (_, about) => `${about} was recovered by another node` },
  "service-started": { mood: "success", words: (_, about, by) => `Service ${about} was started on ${by}` },
  "service-stopped": { mood: "info", words: (_, about, by) => `Service ${about} was stopped on ${by}` },
  "service-failed": { mood: "danger", words: (_, about, by) => `Service ${about} failed on ${by}` },
};

function readEvent(event: unknown): Event {
  const kind = text(event, "event");
  const about = text(event, "node") || text(event, "service") || "?";
  const known = Object.hasOwn(KINDS, kind) ? KINDS[kind] : undefined;
  const detail = text(event, "detail");
  const says = known ? known.words(event, about, text(event, "by") || "?") : `${about}: ${kind}`;
  return {
    timeMs: number(event, "time_ms"),
    kind,
    says: detail ? `${says}: ${detail}` : says,
    mood: known?.mood ?? "info",
  };
}

/** The newest first. */
export function readEvents(reply: unknown): Event[] {
  return list(reply, "events").map(readEvent).reverse();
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
