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
function percentile(before: Requests, after: Requests, part: number): number {
  const wanted = (after.count - before.count) * part;
  let seen = 0;
  for (let power = 0; power < after.buckets.length; ++power) {
    seen += (after.buckets[power] ?? 0) - (before.buckets[power] ?? 0);
    if (seen >= wanted) return 2 ** power;
  }
  return 0;
}

/** Returns null if the two reports come from different incarnations, because the counters were reset. */
export function sampleBetween(before: unknown, after: unknown, timeMs: number): Sample | null {
  const seconds = (number(after, "time_us") - number(before, "time_us")) / 1e6;
  const [earlier, later] = [sumOf(before), sumOf(after)];
  if (seconds <= 0 || later.count < earlier.count || at(after, "error") || at(before, "error")) return null;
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
      const kept = this.of(directory).filter((one) => one.timeMs > timeMs - HISTORY_MS);
      this.samples.set(directory, sample ? [...kept, sample] : kept);
    }
    for (const directory of [...this.last.keys()]) if (!seen.has(directory)) this.last.delete(directory);
  }

  of(directory: string): Sample[] {
    return this.samples.get(directory) ?? [];
  }
}
