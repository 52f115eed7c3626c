/** An argument vector. It is never passed through a shell. */
export type Command = string[];

/** Quotes a command for a shell. The result is only displayed, for the user to copy. */
export function quoteCommand(command: Command): string {
  return command.map(quoted).join(" ");
}

function quoted(word: string): string {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;
}

export interface NewVolume {
  device: string;
  cluster: string;
  name: string;
  journals: number;
  fence: string;
  erase: boolean;
  /** Where to mount the new volume. If empty, it is not mounted. */
  directory: string;
}

export interface NewService {
  name: string;
  kind: "command" | "unit";
  runs: string;
  address: string;
  prefer: string;
  check: string;
}

export const DEFAULT_FENCING = "scsi-pr";

function option(name: string, value: string): string[] {
  return value === "" ? [] : [`${name}=${value}`];
}

function journalsAndName({ cluster, name, journals }: NewVolume): string[] {
  return ["-t", `${cluster}:${name}`, "-j", String(journals)];
}

/**
 * The commands for each action. A name read from the volume follows "--", so that it is never parsed as an option. Devices
 * and directories start with "/" or "iscsi://" (isTarget()).
 */
export const commandsTo = {
  create(volume: NewVolume): Command[] {
    const { device, fence, erase, directory } = volume;
    const made = [["mkfs.corral", "-q", ...(erase ? ["-O"] : []), ...journalsAndName(volume), device]];
    if (fence !== DEFAULT_FENCING) made.push(["corral", "config", "set", device, "fence", fence]);
    return directory === "" ? made : [...made, ...commandsTo.mount(device, directory, [])];
  },
  mount(device: string, directory: string, options: string[]): Command[] {
    const chosen = options.length > 0 ? ["-o", options.join(",")] : [];
    return [
      ["mkdir", "-p", directory],
      ["mount.corral", ...chosen, device, directory],
    ];
  },
  /** Mounts a volume that is listed in /etc/fstab. */
  mountKnown: (directory: string): Command[] => [["mount", directory]],
  unmount: (directory: string): Command[] => [["corral", "node", "leave", directory]],
  freeze: (directory: string, minutes: number): Command[] => [
    ["corral", "freeze", ...(minutes > 0 ? ["--for", `${minutes}m`] : []), directory],
  ],
  thaw: (directory: string): Command[] => [["corral", "thaw", directory]],
  grow: (target: string): Command[] => [["corral", "grow", target]],
  addJournals: (target: string, count: number): Command[] => [["corral", "journals", "add", "-j", String(count), target]],
  expel: (target: string, node: string): Command[] => [["corral", "node", "expel", "-y", "--", target, node]],
  admit: (target: string, node: string): Command[] => [["corral", "node", "admit", "--", target, node]],
  acknowledge: (target: string, node: string): Command[] => [["corral", "fence", "ack", "-y", "--", target, node]],
  configure: (device: string, setting: string, value: string): Command[] => [
    ["corral", "config", "set", "--", device, setting, value],
  ],
  limit: (target: string, kind: string, account: string, limit: string, warn: string): Command[] => [
    ["corral", "quota", "set", ...option("--limit", limit), ...option("--warn", warn), "--", target, kind, account],
  ],
  addService: (directory: string, service: NewService): Command[] => [
    [
      ...["corral", "service", "add", `--mount=${directory}`, `--${service.kind}=${service.runs}`],
      ...option("--address", service.address),
      ...option("--prefer", service.prefer),
      ...option("--check", service.check),
      ...["--", service.name],
    ],
  ],
  changeService: (directory: string, change: "start" | "stop" | "remove", name: string): Command[] => [
    ["corral", "service", change, `--mount=${directory}`, "--", name],
  ],
  moveService: (directory: string, name: string, node: string): Command[] => [
    ["corral", "service", "move", `--mount=${directory}`, "--", name, ...(node === "" ? [] : [node])],
  ],
};

/** True for a device or mount point that the tools accept and cannot parse as an option. */
export function isTarget(word: string): boolean {
  return (word.startsWith("/") && word.length > 1) || /^iscsi:\/\/./.test(word);
}
