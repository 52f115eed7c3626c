/** Lock waiters and their blockers, from `corral locks --json`. */
import { at, isTrue, list, number, text } from "../json";

export interface Wait {
  waiter: string;
  /** The locked object. Its name is rendered separately, because it may contain bidirectional control characters. */
  resource: string;
  mode: string;
  forMs: number;
  /** The nodes or other causes that block the request. */
  blockers: string[];
}

function nameOfResource(resource: unknown): string {
  const path = text(resource, "path");
  if (path) return path;
  const type = text(resource, "type");
  return type ? `${type} ${text(resource, "number")}` : text(resource, "resource") || "?";
}

function waitOfLock(lock: unknown, resource: unknown, nameOf: (slot: number) => string, blocked: string[]): Wait {
  return {
    waiter: nameOf(number(lock, "slot")),
    resource: nameOfResource(resource),
    mode: MODES[text(lock, "requested")] ?? text(lock, "requested"),
    forMs: number(lock, "for_ms"),
    blockers: [...list(lock, "waits_for").map((one) => nameOf(number(one, "slot"))), ...blocked],
  };
}

/** The largest file offset, as closely as a double can represent it. */
const LAST_BYTE = 2 ** 63 - 1;

function extent(first: number, last: number): string {
  if (last < LAST_BYTE) return `bytes ${first} to ${last}`;
  return first === 0 ? "whole file" : `byte ${first} to EOF`;
}

function waitOfRange(range: unknown, resource: unknown, nameOf: (slot: number) => string): Wait {
  return {
    waiter: `${nameOf(number(range, "slot"))}, process ${number(range, "process")}`,
    resource: nameOfResource(resource),
    mode: `${extent(number(range, "first"), number(range, "last"))}, ${text(range, "mode")} lock`,
    forMs: number(range, "for_ms"),
    blockers: list(range, "waits_for").map((one) => nameOf(number(one, "slot"))),
  };
}

const MODES: Record<string, string> = { PR: "shared (PR)", CW: "deferred (CW)", EX: "exclusive (EX)" };

/** The longest wait first. */
export function readWaits(reply: unknown): Wait[] {
  const nameOf = (slot: number) => text(reply, "names", String(slot)) || `node ${slot}`;
  const waits: Wait[] = [];
  for (const resource of list(reply, "resources")) {
    const blocked = list(resource, "blocked_by").map((slot) => `the replay of ${nameOf(number(slot))}'s journal`);
    for (const lock of list(resource, "locks"))
      if (typeof at(lock, "requested") === "string") waits.push(waitOfLock(lock, resource, nameOf, blocked));
    for (const range of list(resource, "ranges"))
      if (isTrue(range, "waiting")) waits.push(waitOfRange(range, resource, nameOf));
  }
  return waits.sort((one, other) => other.forMs - one.forMs);
}
