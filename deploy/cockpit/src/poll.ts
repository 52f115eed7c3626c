/**
 * Polls a command while the plugin is visible, and tracks the age of its last reply.
 *
 * A reply is stale once a later run has failed, or once the next reply is overdue: the command hangs, the connection is
 * lost, or the plugin was hidden. Views must not present a stale reply as current.
 */
import { useEffect, useState } from "react";
import type { Command } from "./command";
import { type Running, jsonOf, run } from "./host";

export interface Polled<Reply = unknown> {
  /** The last successful reply, or undefined before the first one. */
  reply: Reply | undefined;
  /** Why the last run failed. */
  error: Error | null;
  /** Null unless the poll is stale. Then the age of the reply, or the time spent waiting for the first one. */
  staleMs: number | null;
  /** True if the reply is stale only because the plugin was hidden, and the next one is not overdue yet. */
  resuming: boolean;
}

export const NO_REPLY = { reply: undefined, error: null, staleMs: null, resuming: false };

/** The interval for a command that runs only when a dialog opens, and after an action. */
export const ONCE = 86_400_000;

/** How much later than expected a reply may arrive. */
const GRACE_MS = 4000;
const TICK_MS = 1000;

const refreshes = new EventTarget();

/** Refreshes all polls at once. Called after an action. */
export function refreshAll(): void {
  refreshes.dispatchEvent(new Event("refresh"));
}

export class Poll<Reply> {
  private state: Polled<Reply> = NO_REPLY;
  private repliedAt = Date.now();
  private dueAt = Date.now() + GRACE_MS;
  private timer: ReturnType<typeof setTimeout> | undefined;
  // A timeout for `dueAt` would not count the time during which the browser's machine sleeps.
  private readonly ticker = setInterval(() => this.updateAge(), TICK_MS);
  private running: Running | null = null;
  private startedAt = Date.now();
  private rerun = false;
  private stopped = false;

  constructor(
    private readonly command: Command,
    private readonly intervalMs: number,
    private readonly parse: (running: Running) => Promise<Reply>,
    private readonly onChange: (polled: Polled<Reply>) => void,
  ) {}

  /** Runs one command at a time. A request that arrives meanwhile causes one more run. */
  readonly refresh = (): void => {
    if (this.running) this.rerun = true;
    else if (!this.stopped && !window.cockpit.hidden) void this.runOnce();
    this.updateAge();
  };

  stop(): void {
    this.stopped = true;
    clearTimeout(this.timer);
    clearInterval(this.ticker);
    this.running?.stop();
  }

  private publish(change: Partial<Polled<Reply>>): void {
    this.state = { ...this.state, ...change };
    if (!this.stopped) this.onChange(this.state);
  }

  private updateAge(): void {
    const now = Date.now();
    if (window.cockpit.hidden || (!this.state.error && now <= this.dueAt)) return;
    const resuming = !this.state.error && this.startedAt > this.dueAt && now - this.startedAt < GRACE_MS;
    this.publish({ staleMs: now - this.repliedAt, resuming });
  }

  private async runOnce(): Promise<void> {
    clearTimeout(this.timer);
    this.rerun = false;
    this.startedAt = Date.now();
    this.running = run(this.command);
    try {
      const reply = await this.parse(this.running);
      this.repliedAt = Date.now();
      // `corral status` takes a failure timeout while a node is silent, so the next run may be as slow as this one.
      this.dueAt =
        this.repliedAt + this.intervalMs + Math.min(this.repliedAt - this.startedAt, 2 * GRACE_MS) + GRACE_MS;
      this.publish({ reply, error: null, staleMs: null, resuming: false });
    } catch (error) {
      this.publish({ error: error as Error, staleMs: Date.now() - this.repliedAt, resuming: false });
    }
    this.running = null;
    if (!this.stopped) this.timer = setTimeout(this.refresh, this.rerun ? 0 : this.intervalMs);
  }
}

/** A null command disables polling. The output is parsed as JSON, unless `parse` is given. */
export function usePoll<Reply = unknown>(
  command: Command | null,
  intervalMs: number,
  parse = jsonOf as (running: Running) => Promise<Reply>,
): Polled<Reply> {
  const key = command && JSON.stringify(command);
  const [latest, setLatest] = useState<{ key: string; polled: Polled<Reply> } | null>(null);
  useEffect(() => {
    if (!key) return;
    const poll = new Poll(JSON.parse(key) as Command, intervalMs, parse, (polled) => setLatest({ key, polled }));
    poll.refresh();
    refreshes.addEventListener("refresh", poll.refresh);
    window.cockpit.addEventListener("visibilitychange", poll.refresh);
    return () => {
      refreshes.removeEventListener("refresh", poll.refresh);
      window.cockpit.removeEventListener("visibilitychange", poll.refresh);
      poll.stop();
      // The same command may be polled again later, and must not start with this reply.
      setLatest(null);
    };
  }, [key, intervalMs, parse]);
  return latest?.key === key ? latest.polled : NO_REPLY;
}

/** The reply, unless it is stale. */
export function freshReply<Reply>({ reply, staleMs }: Polled<Reply>): Reply | undefined {
  return staleMs === null ? reply : undefined;
}
