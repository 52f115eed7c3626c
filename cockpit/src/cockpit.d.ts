/** The parts of Cockpit's API (base1/cockpit.js) that the plugin uses. */
interface CockpitProcess extends PromiseLike<string> {
  stream(taken: (part: string) => void): CockpitProcess;
  close(problem?: string): void;
}

interface CockpitProblem {
  message?: string;
  problem?: string | null;
  exit_status?: number | null;
}

interface Cockpit extends EventTarget {
  location: { path: string[]; go(path: string[]): void };
  hidden: boolean;
  spawn(command: string[], options: { superuser: "require"; err: "message" }): CockpitProcess;
  permission(options: { admin: true }): EventTarget & { allowed: boolean | null; close(): void };
  transport: { wait(ready: () => void): void };
}

interface Window {
  cockpit: Cockpit;
}
