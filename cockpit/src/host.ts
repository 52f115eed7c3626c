/** Runs commands on the managed host, through Cockpit. */
import type { Command } from "./command";

export class CommandError extends Error {
  /** The standard output up to the failure. */
  readonly output: string;
  /** Null if the command could not be started. */
  readonly status: number | null;
  readonly missing: boolean;

  constructor(command: Command, why: CockpitProblem, output: string) {
    super(why.message || why.problem || `${command[0]} exited with status ${why.exit_status}`);
    this.output = output;
    this.status = why.exit_status ?? null;
    this.missing = why.problem === "not-found";
  }
}

export interface Running {
  /** The standard output. */
  readonly ended: Promise<string>;
  stop(): void;
}

export function run(command: Command): Running {
  const process = window.cockpit.spawn(command, { superuser: "require", err: "message" });
  let output = "";
  process.stream((part) => {
    output += part;
  });
  const ended = new Promise<string>((resolve, reject) => {
    process.then(
      () => resolve(output),
      (why: CockpitProblem) => reject(new CommandError(command, why, output)),
    );
  });
  return { ended, stop: () => process.close("cancelled") };
}

/**
 * Parses a command's JSON output. A non-zero exit status may only report an unhealthy volume, so the output is still used.
 */
export async function replyOf(running: Running): Promise<unknown> {
  try {
    return JSON.parse(await running.ended);
  } catch (why) {
    if (!(why instanceof CommandError) || why.output.trim() === "") throw why;
    return JSON.parse(why.output);
  }
}
