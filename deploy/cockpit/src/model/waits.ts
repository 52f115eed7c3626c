/** The waiting processes of all nodes and the holders of their locks, from `corral locks --cluster --json`. */
import { isTrue, list, number, text } from "../json";
import { describeSide } from "./processes";

export interface Wait {
  waiter: string;
  /** It is rendered separately, because it may contain bidirectional control characters. */
  path: string;
  lock: string;
  forMs: number;
  /** The holders, and any other cause that blocks the request. */
  blockers: string[];
  deadlock: boolean;
}

function describeHolder(holder: unknown): string {
  const missing = text(holder, "missing");
  return missing ? `${describeSide(holder)}, but ${missing}` : describeSide(holder);
}

/** The longest wait first. */
export function readWaits(reply: unknown): Wait[] {
  return list(reply, "waits")
    .map((wait) => ({
      waiter: describeSide(wait),
      path: text(wait, "path"),
      lock: text(wait, "lock"),
      forMs: number(wait, "for_ms"),
      blockers: [
        ...list(wait, "holders").map(describeHolder),
        number(wait, "more_holders") > 0 ? `and ${number(wait, "more_holders")} more` : "",
        text(wait, "reason"),
      ].filter(Boolean),
      deadlock: isTrue(wait, "deadlock"),
    }))
    .sort((one, other) => other.forMs - one.forMs);
}
