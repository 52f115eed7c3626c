/** Runs commands on the managed host, through Cockpit. */
import type { Command } from "./command";

export class CommandError extends Error {
  /** The standard output up to the failure. */
  readonly output: string;
  readonly missing: boolean;
  /** False if Cockpit could not run the command to its end. */
  readonly exited: boolean;

  constructor(command: Command, cause: CockpitProblem, output: string) {
    const missing = cause.problem === "not-found";
    // Without a message from the process, Cockpit makes up one that only has the exit status.
    const lines = [output.trim(), cause.message?.trim() || cause.problem];
    super(missing ? `${command[0]} is not installed on this host.` : lines.filter(Boolean).join("\n"));
    this.output = output;
    this.missing = missing;
    this.exited = !cause.problem;
  }
}

export interface Running {
  /** The standard output. */
  readonly output: Promise<string>;
  stop(): void;
}

export function run(command: Command): Running {
  // Logs and /etc/fstab may contain bytes that are not UTF-8, which a text channel need not accept.
  const process = window.cockpit.spawn(command, { superuser: "require", err: "message", binary: true });
  const decoder = new TextDecoder();
  let received = "";
  process.stream((chunk) => {
    received += decoder.decode(chunk, { stream: true });
  });
  const output = new Promise<string>((resolve, reject) => {
    process.then(
      () => resolve(received),
      (cause: CockpitProblem) => reject(new CommandError(command, cause, received)),
    );
  });
  return { output, stop: () => process.close("cancelled") };
}

/** Parses a command's JSON output. A non-zero exit status may only report an unhealthy volume, so JSON is still used. */
export async function jsonOf(running: Running): Promise<unknown> {
  try {
    return JSON.parse(await running.output);
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    try {
      return JSON.parse(error.output);
    } catch {
      throw error;
    }
  }
}

export function textOf(running: Running): Promise<string> {
  return running.output;
}
