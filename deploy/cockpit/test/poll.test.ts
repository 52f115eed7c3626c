import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import { jsonOf } from "../src/host";
import { NO_REPLY, Poll, type Polled, freshReply } from "../src/poll";

/** A mock of Cockpit whose processes exit only when a test says so. */
const cockpit = {
  hidden: false,
  exit: (_output: string, _problem?: CockpitProblem) => {},
  spawn() {
    let onData = (_: Uint8Array) => {};
    const exited = new Promise<void>((resolve, reject) => {
      cockpit.exit = (output, problem) => {
        onData(new TextEncoder().encode(output));
        if (problem) reject(problem);
        else resolve();
      };
    });
    return Object.assign(exited, { stream: (callback: typeof onData) => (onData = callback), close: () => {} });
  },
};

let poll: Poll<unknown>;
let polled: Polled = NO_REPLY;

async function exit(output: string, problem?: CockpitProblem): Promise<void> {
  cockpit.exit(output, problem);
  await vi.advanceTimersByTimeAsync(0);
}

beforeEach(async () => {
  vi.useFakeTimers();
  vi.stubGlobal("window", { cockpit });
  cockpit.hidden = false;
  poll = new Poll(["corral", "status"], 2000, jsonOf, (latest) => (polled = latest));
  poll.refresh();
  await exit("1");
  await vi.advanceTimersByTimeAsync(2000);
});
afterEach(() => poll.stop());

describe("a reply", () => {
  it("is stale after a failure, and fresh after the next success", async () => {
    expect(freshReply(polled)).toBe(1);
    await exit("", { message: "no disk", exit_status: 8 });
    expect(polled).toMatchObject({ reply: 1, staleMs: 2000, error: { message: "no disk" } });
    await vi.advanceTimersByTimeAsync(2000);
    await exit("2");
    expect(polled).toEqual({ reply: 2, staleMs: null, error: null, resuming: false });
  });

  it("ages while the command hangs", async () => {
    await vi.advanceTimersByTimeAsync(28_000);
    expect(polled).toEqual({ reply: 1, staleMs: 30_000, error: null, resuming: false });
  });

  it("is stale as soon as a hidden plugin is shown again", async () => {
    cockpit.hidden = true;
    await exit("2");
    await vi.advanceTimersByTimeAsync(60_000);
    cockpit.hidden = false;
    poll.refresh();
    expect(polled).toMatchObject({ reply: 2, staleMs: 60_000, resuming: true });
    await vi.advanceTimersByTimeAsync(5000);
    expect(polled).toMatchObject({ staleMs: 65_000, resuming: false });
  });

  it("counts even if the exit status reports an unhealthy volume", async () => {
    await exit('{"exit_code": 6}', { exit_status: 6 });
    expect(freshReply(polled)).toEqual({ exit_code: 6 });
  });

  it("is not replaced by truncated output", async () => {
    await exit('{"nodes', { message: "killed" });
    expect(polled.error?.message).toContain("killed");
    expect(freshReply(polled)).toBeUndefined();
  });
});
