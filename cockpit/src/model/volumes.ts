/** A host's volumes and disks, from its mounts, /etc/fstab and the disks' signatures. */
import { at, list, number, text } from "../json";

export interface Volume {
  /** The argument for commands: the mount point, or the device if the volume is not mounted. */
  target: string;
  device: string;
  mounted: boolean;
  /** The mount point in /etc/fstab. Empty if the volume has no entry. */
  wanted: string;
}

export interface Disk {
  device: string;
  bytes: number;
  model: string;
  /** The disk's signature, such as ext4. Empty if none is recognized. */
  holds: string;
}

interface Block extends Disk {
  type: string;
  inUse: boolean;
}

/** `lsblk --json` nests partitions in disks, and lists a multipath device once per path. */
function blocksOf(lsblk: unknown): Block[] {
  const found = new Map<string, Block>();
  const add = (device: unknown) => {
    const children = list(device, "children");
    const path = text(device, "path");
    const inUse = children.length > 0 || !!text(device, "mountpoint");
    if (path)
      found.set(path, {
        device: path,
        bytes: number(device, "size"),
        model: text(device, "model").trim(),
        holds: text(device, "fstype"),
        type: text(device, "type"),
        inUse,
      });
    children.forEach(add);
  };
  list(lsblk, "blockdevices").forEach(add);
  return [...found.values()];
}

/** `mounts` is the output of `corral top --json`, and `fstab` that of `findmnt --fstab --json`. */
export function findVolumes(mounts: unknown, fstab: unknown, lsblk: unknown): Volume[] {
  const volumes: Volume[] = list(mounts).map((mount) => ({
    target: text(mount, "directory"),
    device: text(mount, "device"),
    mounted: true,
    wanted: "",
  }));
  const isKnown = (device: string) => volumes.some((volume) => volume.device === device);
  for (const line of list(fstab, "filesystems")) {
    const [device, wanted] = [text(line, "source"), text(line, "target")];
    if (volumes.some((volume) => volume.target === wanted) || isKnown(device)) continue;
    volumes.push({ target: device, device, mounted: false, wanted });
  }
  for (const block of blocksOf(lsblk))
    if (block.holds === "gfs2" && !block.inUse && !isKnown(block.device))
      volumes.push({ target: block.device, device: block.device, mounted: false, wanted: "" });
  return volumes.filter((volume) => volume.target !== "");
}

const TYPES = ["disk", "part", "lvm", "mpath", "loop"];

/** Unused disks, on which a volume could be created. */
export function freeDisks(lsblk: unknown): Disk[] {
  return blocksOf(lsblk)
    .filter((block) => TYPES.includes(block.type) && !block.inUse && block.bytes > 0 && !isMember(block.holds))
    .map(({ device, bytes, model, holds }) => ({ device, bytes, model, holds }));
}

/** True for a member of another device, such as a path of a multipath device. */
function isMember(holds: string): boolean {
  return /_member$/i.test(holds) || holds === "swap";
}

export interface Finding {
  check: string;
  severity: string;
  found: string;
  advice: string;
}

/** The doctor's findings about an existing volume do not matter to a volume that replaces it. */
const OF_OLD_VOLUME = ["volume", "volume size", "journals", "cluster area", "protocol", "members", "clocks", "peers"];

/** Problems for a new volume on the disk, the worst first. Other fencing methods need no reservations. */
export function findingsForNewVolume(doctor: unknown, withReservations: boolean): Finding[] {
  const order = ["problem", "warning"];
  return list(doctor, "findings")
    .map((one) => ({
      check: text(one, "check"),
      severity: text(one, "severity"),
      found: text(one, "found"),
      advice: text(one, "advice"),
    }))
    .filter((one) => order.includes(one.severity) && !OF_OLD_VOLUME.includes(one.check))
    .filter((one) => withReservations || !["reservations", "keys", "fencing"].includes(one.check))
    .sort((one, other) => order.indexOf(one.severity) - order.indexOf(other.severity));
}

/** True if `corral doctor` found a volume on the disk. */
export function holdsVolume(doctor: unknown): boolean {
  const findings = list(doctor, "findings");
  return findings.length > 0 && !findings.some((one) => at(one, "check") === "volume" && text(one, "severity") === "problem");
}
