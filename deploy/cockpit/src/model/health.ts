/** Everything that is wrong with a volume, with advice. The card and the volume's page both show this one list. */
import { bytes, count, dateTime, duration, percent } from "../format";
import { mountsAtBoot } from "./fstab";
import { FULL_PERCENT, type Usage } from "./space";
import { type MountState, type Severity, type Status, UNRESPONSIVE } from "./status";
import type { Volume } from "./volumes";

export type Remedy = "mount" | "mount again" | "thaw" | "confirm fencing" | "list lost changes";

export interface Problem {
  severity: Exclude<Severity, "success">;
  /** The volume's state in two or three words, if this is its worst problem. */
  label: string;
  title: string;
  /** The message of a tool. */
  detail?: string;
  advice?: string;
  remedy?: Remedy;
}

export interface Evidence {
  volume: Volume;
  /** From the disk, unless there is no current reply. */
  cluster: Status | null;
  /** Set if there is no current reply. `error` is empty unless `corral status` itself has reported one. */
  outage: { error: string; ageMs: number; hadReply: boolean } | null;
  /** From the mount process, unless there is no current reply. */
  mount: MountState | null;
  /** The nodes that this mount has seen fail, and not seen rejoin. */
  lostNodes: string[];
  usage: Usage | null;
}

const MAX_NAMED = 3;
const CHECK_DISK = "Check the storage network, dmesg and multipath -ll.";

const MOUNT_FAILURES: Record<NonNullable<MountState["failure"]>, Omit<Problem, "severity" | "detail">> = {
  dead: {
    label: "Mount is dead",
    title: "The mount process has died",
    advice: "Applications get “Transport endpoint is not connected”. Mount the volume again, then restart them.",
    remedy: "mount again",
  },
  hung: {
    label: "Mount hangs",
    title: "The mount process does not respond",
    advice:
      "Applications hang. If the process is only stopped, kill -CONT resumes it. Otherwise mount the volume again.",
    remedy: "mount again",
  },
  withdrawn: {
    label: "Withdrawn",
    title: "The mount has withdrawn",
    advice:
      "Applications get I/O errors. Fix the cause, then mount the volume again. " +
      "After corruption, unmount it on all nodes and run fsck.corral first.",
    remedy: "mount again",
  },
  rejoining: {
    label: "Rejoining",
    title: "This host has lost its cluster membership",
    advice:
      "Applications get I/O errors. The node rejoins automatically when the cause is gone. " +
      "Then restart the applications that had files open.",
  },
  blocked: {
    label: "Blocked",
    title: "This node's lease has expired",
    advice: `Requests block until the node can write its heartbeat again. ${CHECK_DISK}`,
  },
};

function outageProblems({ volume, outage }: Evidence): Problem[] {
  if (!outage) return [];
  // The list of mounts lags by one poll.
  if (/not a Corral mount/.test(outage.error))
    return [{ severity: "warning", label: "Not mounted", title: "The volume was unmounted" }];
  const age = duration(outage.ageMs);
  const known = outage.hadReply ? `The cluster's state was last read ${age} ago` : "The cluster's state is unknown";
  if (!outage.error) {
    const advice = `corral status has not replied for ${age}. A node may have just failed, or the disk or this host may hang.`;
    return [{ severity: "warning", label: "No reply", title: known, advice }];
  }
  const severity = volume.mounted || (volume.entry && mountsAtBoot(volume.entry.options)) ? "danger" : "warning";
  return [
    {
      severity,
      label: "Disk unreadable",
      title: "This host cannot read the disk",
      detail: outage.error,
      advice: `${known}. ${CHECK_DISK}`,
    },
  ];
}

function pathProblems({ paths }: MountState): Problem[] {
  return [...new Set(paths.map((path) => path.device))].flatMap((device): Problem[] => {
    const all = paths.filter((path) => path.device === device);
    const down = all.filter((path) => !path.up);
    const detail = down.map((path) => `${path.name}: ${path.failure}`).join("\n");
    const advice = "Check the cables, switches and controllers. multipath -ll shows the kernel's view.";
    if (down.length === all.length)
      return [{ severity: "danger", label: "No path", title: `All paths to ${device} are down`, detail, advice }];
    if (down.length > 0) {
      const title = `${down.length} of ${all.length} paths to ${device} ${down.length === 1 ? "is" : "are"} down`;
      return [{ severity: "warning", label: "Path down", title, detail, advice }];
    }
    // The kernel removes the device of a path that stays down.
    return all.length === 1
      ? [{ severity: "warning", label: "No redundancy", title: `${device} has only one path`, advice }]
      : [];
  });
}

/** A snapshot that has served its purpose is only in the history. */
function snapshotProblems({ snapshot }: MountState): Problem[] {
  if (!snapshot || snapshot.state === "finished") return [];
  const which = `of ${dateTime(snapshot.sinceMs)} on ${snapshot.node}`;
  if (snapshot.state === "running")
    return [{ severity: "info", label: "Snapshot", title: `The snapshot ${which} has stored ${snapshot.store}` }];
  const title = `The snapshot ${which} has failed, after it had stored ${snapshot.store}`;
  const advice = "The volume is unharmed. Repeat the backup that used this snapshot.";
  return [{ severity: "info", label: "Snapshot failed", title, detail: snapshot.reason, advice }];
}

function mountProblems({ volume, mount }: Evidence): Problem[] {
  if (!volume.mounted) {
    if (!volume.entry || !mountsAtBoot(volume.entry.options)) return [];
    const title = `${volume.entry.directory} is in /etc/fstab, but not mounted`;
    const advice =
      "Applications would write to the empty mount point. " +
      "If the mount failed at boot, journalctl -b -t mount.corral shows why.";
    return [{ severity: "warning", label: "Not mounted", title, advice, remedy: "mount" }];
  }
  if (!mount) return [];
  const problems = pathProblems(mount);
  if (mount.failure) problems.unshift({ severity: "danger", detail: mount.reason, ...MOUNT_FAILURES[mount.failure] });
  if (mount.frozen) problems.push({ severity: "info", label: "Frozen", title: mount.frozen, remedy: "thaw" });
  problems.push(...snapshotProblems(mount));
  if (mount.hasLostChanges)
    problems.push({
      severity: "warning",
      label: "Changes lost",
      title: "Files may have lost changes that were not synced",
      advice: "Check or restore the files, then clear the list.",
      remedy: "list lost changes",
    });
  for (const title of mount.poorLinks)
    problems.push({
      severity: "warning",
      label: "Poor link",
      title,
      advice: "Check the MTU of hosts, switches and tunnels.",
    });
  if (mount.serviceProblems.length > 0) {
    const title = "A service is not running, or could not fail over";
    problems.push({ severity: "warning", label: "Service at risk", title, detail: mount.serviceProblems.join("\n") });
  }
  return problems;
}

function settingProblems({ cluster }: Evidence): Problem[] {
  if (!cluster) return [];
  const problems = [...cluster.pending].map(([setting, names]): Problem => ({
    severity: "warning",
    label: "Settings pending",
    title: `${subject(names)} not applied the setting ${setting}`,
    detail: names.length > MAX_NAMED ? names.join(", ") : undefined,
    advice:
      setting === "mount-options"
        ? "Unmount the volume on each of these nodes, and mount it again."
        : "A node follows by itself, at the latest when its old timeout has passed.",
  }));
  const detail = cluster.differences.join("\n");
  if (detail) problems.push({ severity: "warning", label: "Nodes differ", title: "The nodes are not alike", detail });
  return problems;
}

function stallProblems({ mount }: Evidence): Problem[] {
  if (!mount?.stalls.length) return [];
  return [{ severity: "danger", label: "Stalled", title: "Requests are blocked", detail: mount.stalls.join("\n") }];
}

function spaceProblems({ usage }: Evidence): Problem[] {
  if (!usage || percent(usage.usedBytes, usage.sizeBytes) < FULL_PERCENT) return [];
  const title = `The volume has ${bytes(usage.sizeBytes - usage.usedBytes)} free`;
  const advice = "Writes fail on a full volume. Delete files, or enlarge the disk and run corral grow.";
  return [{ severity: "warning", label: "Low on space", title, advice }];
}

function damageProblems({ cluster }: Evidence): Problem[] {
  const describe = (isLeftover: boolean) =>
    (cluster?.damage ?? []).flatMap((one) => (one.isLeftover === isLeftover ? [one.description] : [])).join("\n");
  const problems: Problem[] = [
    {
      severity: "danger",
      label: "Damaged",
      title: "The volume is damaged",
      detail: describe(false),
      advice: "Calls that need these blocks fail. corral scrub says what a repair would lose.",
    },
    {
      severity: "info",
      label: "Needs fsck",
      title: "Earlier damage has left space or files to recover",
      detail: describe(true),
      advice: "Run fsck.corral when no node has the volume mounted.",
    },
  ];
  return problems.filter((problem) => problem.detail);
}

/** The names are listed only if there are few. */
function subject(names: string[], total = names.length): string {
  const named = names.length === total && total <= MAX_NAMED;
  const [noun, verb] = total === 1 ? ["Node", "has"] : ["Nodes", "have"];
  return named ? `${noun} ${names.join(", ")} ${verb}` : `${count(total, "node")} ${verb}`;
}

function nodeProblems({ cluster, mount, lostNodes }: Evidence): Problem[] {
  if (!cluster?.votes) return [];
  const { votes, nodes } = cluster;
  const problems: Problem[] = [];
  const unconfirmed = nodes.filter((node) => node.waitsForOperator).map((node) => node.name);
  if (unconfirmed.length > 0) {
    const advice = "Recovery is blocked until you confirm that the failed hosts are powered off.";
    problems.push({
      severity: "danger",
      label: "Needs manual fencing",
      title: `${subject(unconfirmed)} failed`,
      advice,
      remedy: "confirm fencing",
    });
  }
  if (!votes.quorate && votes.total > 0)
    problems.push({
      severity: "danger",
      label: "Not quorate",
      title: "Too few nodes are left for a quorum",
      advice: "Requests block. Start the missing nodes.",
    });
  for (const { slot, reason } of mount?.notFenced ?? []) {
    const node = nodes.find((one) => one.slot === slot);
    if (node?.waitsForOperator) continue;
    const title = `Node ${node?.name ?? `in slot ${slot}`} cannot be fenced`;
    problems.push({
      severity: "danger",
      label: "Fencing fails",
      title,
      detail: reason,
      advice: "Requests that need its locks block. Power its host off.",
    });
  }
  const silent = nodes
    .filter((node) => UNRESPONSIVE.includes(node.state) && !node.waitsForOperator)
    .map((node) => node.name);
  if (silent.length > 0) {
    const advice =
      votes.nodes > 0
        ? "Requests that need a silent node's locks block until it is fenced and recovered."
        : "The next mount replays the journals.";
    problems.push({
      severity: "warning",
      label: votes.nodes > 0 ? "Recovering" : "Needs recovery",
      title: `${subject(silent)} no heartbeat`,
      advice,
    });
  }
  if (cluster.failedNodes > 0) {
    const advice =
      "The cluster continues. Mount the volume on the failed host again, or expel its node if it will not return.";
    const title = `${subject(failedNames(cluster, lostNodes), cluster.failedNodes)} failed and not rejoined`;
    const detail = cluster.absenceReasons.join("\n");
    problems.push({ severity: "warning", label: "Node down", title, advice, detail });
  }
  const unhealthy = nodes.filter((node) => node.state === "online" && node.health < 100).map((node) => node.name);
  if (unhealthy.length > 0)
    problems.push({
      severity: "warning",
      label: "Node unhealthy",
      title: `${subject(unhealthy)} failed the health check`,
    });
  const slow = nodes.filter((node) => node.hasSlowHeartbeats).map((node) => node.name);
  if (slow.length > 0)
    problems.push({
      severity: "warning",
      label: "Slow heartbeats",
      title: `${subject(slow)} slow heartbeats`,
      advice: "Reduce the load on the disk and the host, or raise the failure timeout.",
    });
  for (const title of cluster.problems) problems.push({ severity: "warning", label: "Warning", title });
  if (cluster.journals.includes("damaged"))
    problems.push({
      severity: "warning",
      label: "Journal damaged",
      title: "A journal is damaged",
      advice: "Unmount the volume on all nodes and run fsck.corral.",
    });
  return problems;
}

/** The slot of a failed node looks like that of a node that has left. The events name one whose slot was reused. */
export function failedNames(cluster: Status, lostNodes: string[]): string[] {
  const present = cluster.nodes.filter((node) => node.state !== "offline").map((node) => node.name);
  const stillOut = (names: string[]) =>
    [...new Set(names)].filter((name) => name && ![...present, ...cluster.expelled].includes(name));
  const all = stillOut([...cluster.absent, ...lostNodes]);
  return all.length <= cluster.failedNodes ? all : stillOut(cluster.absent);
}

const RANK = ["danger", "warning", "info"];

/** The worst first. */
export function problemsOf(evidence: Evidence): Problem[] {
  const outage = outageProblems(evidence);
  // An unreadable disk causes other problems, while a late reply is caused by them.
  const [first, last] = evidence.outage?.error ? [outage, []] : [[], outage];
  const finders = [mountProblems, nodeProblems, stallProblems, damageProblems, spaceProblems, settingProblems];
  const found = finders.flatMap((find) => find(evidence));
  const problems = [...first, ...found, ...last];
  return problems.sort((one, other) => RANK.indexOf(one.severity) - RANK.indexOf(other.severity));
}

/** The state of a volume in two or three words. It is green only if current replies show no problem. */
export function summarize({ volume, cluster }: Evidence, [worst]: Problem[]): { label: string; severity: Severity } {
  if (worst) return worst;
  if (!cluster) return { label: "Loading", severity: "info" };
  if (!volume.mounted) return { label: "Not mounted", severity: "info" };
  if (!cluster.votes) return { label: "Single node", severity: "success" };
  return cluster.votes.quorate
    ? { label: "Quorate", severity: "success" }
    : { label: "No cluster node", severity: "info" };
}
