/** The parts that the reports of `corral top --cluster`, `locks --cluster` and `df --deleted` have in common. */
import { at, list, number, text } from "../json";

export function userOf(process: unknown): string {
  return text(process, "user") || text(process, "uid");
}

export function ownerOf(process: unknown): string {
  return [text(process, "container"), text(process, "unit")].filter(Boolean).join(", ");
}

/** Processes that have exited are counted under their parent. */
export function commandOf(process: unknown): string {
  const [command, child] = [text(process, "command") || "a process", text(process, "child")];
  return child ? `${child}, a child of ${command}` : command;
}

/** "my-vm1: dd (PID 812, user root, backup.service)", or only the node if the process is unknown. */
export function describeProcess(node: string, process: unknown): string {
  if (!process) return node;
  const [pid, user] = [number(process, "pid"), userOf(process)];
  const facts = [pid ? `PID ${pid}` : "", user ? `user ${user}` : "", ownerOf(process)].filter(Boolean).join(", ");
  return `${node}: ${commandOf(process)}${facts ? ` (${facts})` : ""}`;
}

/** For an object with the fields "node" and "process". */
export function describeSide(side: unknown): string {
  return describeProcess(text(side, "node"), at(side, "process"));
}

export function readMissing(reply: unknown): string[] {
  return list(reply, "missing").map((one) => `${text(one, "node")}: ${text(one, "reason")}`);
}
