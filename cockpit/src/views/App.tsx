import { Button } from "@patternfly/react-core";
import { useEffect, useRef, useState } from "react";
import { DialogProvider } from "../dialogs/context";
import { Activity } from "../model/rates";
import { findVolumes } from "../model/volumes";
import { type Polled, usePoll } from "../poll";
import { Empty } from "./parts";
import { VolumeView } from "./VolumeView";
import { VolumesView } from "./VolumesView";

const ACTIVITY_MS = 2000;
const DISKS_MS = 15_000;
const LSBLK = ["lsblk", "--json", "--bytes", "-o", "PATH,SIZE,TYPE,FSTYPE,MODEL,MOUNTPOINT"];

/** Cockpit's current location: [] for the list, or [target, tab] for a volume. */
function usePath(): string[] {
  const [path, setPath] = useState(window.cockpit.location.path);
  useEffect(() => {
    const moved = () => setPath(window.cockpit.location.path);
    window.cockpit.addEventListener("locationchanged", moved);
    return () => window.cockpit.removeEventListener("locationchanged", moved);
  }, []);
  return path;
}

/** Null until it is known. */
function useAdministrator(): boolean | null {
  const [allowed, setAllowed] = useState<boolean | null>(null);
  useEffect(() => {
    const permission = window.cockpit.permission({ admin: true });
    const changed = () => setAllowed(permission.allowed);
    permission.addEventListener("changed", changed);
    changed();
    return () => permission.close();
  }, []);
  return allowed;
}

/** Keeps collecting samples when the view changes. */
function useActivity(mounts: Polled): Activity {
  const activity = useRef(new Activity());
  const last = useRef<unknown>(undefined);
  if (mounts.reply !== last.current) activity.current.add(mounts.reply, Date.now());
  last.current = mounts.reply;
  return activity.current;
}

/** True once a reply has arrived after the navigation to that volume, which may just have been mounted. */
function useLooked(reply: unknown, target: string | undefined): boolean {
  const before = useRef({ reply, target });
  if (before.current.target !== target) before.current = { reply, target };
  return reply !== before.current.reply;
}

function Volumes() {
  const path = usePath();
  const mounts = usePoll(["corral", "top", "--json", "--once"], ACTIVITY_MS);
  // findmnt exits with 1 if /etc/fstab lists no such volume.
  const fstab = usePoll(["findmnt", "--fstab", "--json", "-t", "corral"], DISKS_MS);
  const disks = usePoll(LSBLK, DISKS_MS);
  const activity = useActivity(mounts);
  const looked = useLooked(mounts.reply, path[0]);
  if (mounts.error?.missing) return <Empty title="The corral package is not installed on this host" />;
  const volumes = findVolumes(mounts.reply, fstab.reply, disks.reply);
  const [target, tab] = path;
  if (target === undefined) return <VolumesView volumes={volumes} mounts={mounts} />;
  const volume = volumes.find((one) => one.target === target);
  if (volume) return <VolumeView key={target} volume={volume} tab={tab ?? "nodes"} activity={activity.of(target)} />;
  return (
    <Empty title={looked ? "Volume not found on this host" : "Looking for the volume"}>
      <Button variant="link" onClick={() => window.cockpit.location.go([])}>
        All volumes
      </Button>
    </Empty>
  );
}

export function App() {
  const allowed = useAdministrator();
  return (
    <DialogProvider>
      <main>
        {allowed && <Volumes />}
        {allowed === false && (
          <Empty title="Administrative access is required">Turn it on at the top of the window.</Empty>
        )}
      </main>
    </DialogProvider>
  );
}
