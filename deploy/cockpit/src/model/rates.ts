/** Rates from the counters of `corral top --json`. */
import { at, entries, list, number } from "../json";

export interface Sample {
  timeMs: number;
  /** FUSE requests per second. */
  operations: number;
  meanMs: number;
  /** The 99th percentile of the latency, rounded up to a power of two. */
  p99Ms: number;
  /** Glock hand-overs to other nodes per second. */
  handOvers: number;
  readBytes: number;
  writtenBytes: number;
}

interface Requests {
  count: number;
  totalUs: number;
  buckets: number[];
}

function sumOf(counters: unknown): Requests {
  const sum: Requests = { count: 0, totalUs: 0, buckets: [] };
  for (const [, request] of entries(counters, "requests")) {
    sum.count += number(request, "count");
    sum.totalUs += number(request, "total_us");
    list(request, "latency_log2_us").forEach((bucket, power) => {
      sum.buckets[power] = (sum.buckets[power] ?? 0) + number(bucket);
    });
  }
  return sum;
}

/** The upper bound, in microseconds, of the histogram bucket that contains the percentile. */
function percentile(before: Requests, after: Requests, fraction: number): number {
  const rank = (after.count - before.count) * fraction;
  let seen = 0;
  for (let power = 0; power < after.buckets.length; ++power) {
    seen += (after.buckets[power] ?? 0) - (before.buckets[power] ?? 0);
    if (seen >= rank) return 2 ** power;
  }
  return 0;
}

/** Samples that are further apart have a gap between them, in which the rates are unknown. */
export const MAX_GAP_MS = 10_000;

/** Returns null after a gap, or if the counters were reset because the node has rejoined. */
export function sampleBetween(before: unknown, after: unknown, timeMs: number): Sample | null {
  const seconds = (number(after, "time_us") - number(before, "time_us")) / 1e6;
  const [earlier, later] = [sumOf(before), sumOf(after)];
  if (
    seconds <= 0 ||
    seconds * 1000 > MAX_GAP_MS ||
    later.count < earlier.count ||
    at(after, "error") ||
    at(before, "error")
  )
    return null;
  const requests = later.count - earlier.count;
  const rate = (...path: string[]) => Math.max(0, number(after, ...path) - number(before, ...path)) / seconds;
  return {
    timeMs,
    operations: requests / seconds,
    meanMs: requests > 0 ? (later.totalUs - earlier.totalUs) / requests / 1000 : 0,
    p99Ms: requests > 0 ? percentile(earlier, later, 0.99) / 1000 : 0,
    handOvers: rate("glocks", "callbacks"),
    readBytes: rate("bytes_read"),
    writtenBytes: rate("bytes_written"),
  };
}

export const HISTORY_MS = 5 * 60_000;

/** The last sample, unless it is too old to be shown as the present. */
export function currentSample(samples: Sample[], nowMs: number): Sample | undefined {
  const last = samples.at(-1);
  return last && nowMs - last.timeMs <= MAX_GAP_MS ? last : undefined;
}

/** The samples of the last minutes, by mount point. */
export class Activity {
  private readonly last = new Map<string, unknown>();
  private readonly samples = new Map<string, Sample[]>();

  add(mounts: unknown, timeMs: number): void {
    const seen = new Set<string>();
    for (const mount of list(mounts)) {
      const directory = String(at(mount, "directory"));
      seen.add(directory);
      const sample = this.last.has(directory) && sampleBetween(this.last.get(directory), mount, timeMs);
      this.last.set(directory, mount);
      const recent = this.of(directory).filter((one) => one.timeMs > timeMs - HISTORY_MS);
      this.samples.set(directory, sample ? [...recent, sample] : recent);
    }
    for (const directory of [...this.last.keys()]) if (!seen.has(directory)) this.last.delete(directory);
  }

  of(directory: string): Sample[] {
    return this.samples.get(directory) ?? [];
  }
}
