/** Polls a command while the plugin is visible. */
import { useEffect, useState } from "react";
import type { Command } from "./command";
import { type CommandError, type Running, replyOf, run } from "./host";

export interface Polled {
  /** The last successful reply, or undefined before the first one. */
  reply: unknown;
  /** Why the last attempt failed. */
  error: CommandError | null;
}

const changes = new EventTarget();

/** Refreshes all polls at once. Called after an action. */
export function refreshAll(): void {
  changes.dispatchEvent(new Event("change"));
}

class Poll {
  private timer: number | undefined;
  private running: Running | null = null;
  private again = false;
  private ended = false;

  constructor(
    private readonly command: Command,
    private readonly pauseMs: number,
    private readonly tell: (polled: Partial<Polled>) => void,
  ) {}

  /** Runs one command at a time. A request that arrives meanwhile causes one more run. */
  readonly ask = (): void => {
    if (this.running) this.again = true;
    else if (!this.ended && !window.cockpit.hidden) void this.askNow();
  };

  end(): void {
    this.ended = true;
    window.clearTimeout(this.timer);
    this.running?.stop();
  }

  private async askNow(): Promise<void> {
    window.clearTimeout(this.timer);
    this.again = false;
    this.running = run(this.command);
    const told = await replyOf(this.running).then(
      (reply) => ({ reply, error: null }),
      (error) => ({ error }),
    );
    this.running = null;
    if (this.ended) return;
    this.tell(told);
    this.timer = window.setTimeout(this.ask, this.again ? 0 : this.pauseMs);
  }
}

/** A null command disables polling. */
export function usePoll(command: Command | null, pauseMs: number): Polled {
  const key = command && JSON.stringify(command);
  const [polled, setPolled] = useState<Polled & { key: string | null }>({ reply: undefined, error: null, key });
  useEffect(() => {
    if (!key) return;
    const poll = new Poll(JSON.parse(key) as Command, pauseMs, (told) =>
      setPolled((before) => ({ ...(before.key === key ? before : { reply: undefined }), error: null, ...told, key })),
    );
    poll.ask();
    changes.addEventListener("change", poll.ask);
    window.cockpit.addEventListener("visibilitychange", poll.ask);
    return () => {
      changes.removeEventListener("change", poll.ask);
      window.cockpit.removeEventListener("visibilitychange", poll.ask);
      poll.end();
    };
  }, [key, pauseMs]);
  return polled.key === key ? polled : { reply: undefined, error: null };
}
