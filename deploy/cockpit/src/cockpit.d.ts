/** The parts of Cockpit's API (base1/cockpit.js) that the plugin uses. */
interface CockpitProcess extends PromiseLike<unknown> {
  stream(onData: (chunk: Uint8Array) => void): CockpitProcess;
  close(problem?: string): void;
}

interface CockpitProblem {
  message?: string;
  problem?: string | null;
  exit_status?: number | null;
}

interface CockpitLocation {
  options: Record<string, string | string[] | undefined>;
  go(path: string[], options?: Record<string, string>): void;
}

interface Cockpit extends EventTarget {
  location: CockpitLocation;
  hidden: boolean;
  spawn(command: string[], options: { superuser: "require"; err: "message"; binary: true }): CockpitProcess;
  permission(options: { admin: true }): EventTarget & { allowed: boolean | null; close(): void };
  transport: { wait(ready: () => void): void };
}

interface Window {
  cockpit: Cockpit;
}
