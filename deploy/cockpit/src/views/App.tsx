import { Button, Spinner } from "@patternfly/react-core";
import { useEffect, useRef, useState } from "react";
import { DialogProvider } from "../dialogs/context";
import { CommandError } from "../host";
import { showVolumes, useLocation } from "../location";
import { useHost } from "../queries";
import { Empty } from "./parts";
import { VolumeView } from "./VolumeView";
import { VolumesView } from "./VolumesView";

/** Null until it is known. */
function useAdministrator(): boolean | null {
  const [allowed, setAllowed] = useState<boolean | null>(null);
  useEffect(() => {
    const permission = window.cockpit.permission({ admin: true });
    const update = () => setAllowed(permission.allowed);
    permission.addEventListener("changed", update);
    update();
    return () => permission.close();
  }, []);
  return allowed;
}

/** True once a reply has arrived after the navigation to that volume, which may just have been mounted. */
function useRefreshedSince(reply: unknown, id: string | undefined): boolean {
  const before = useRef({ reply, id });
  if (before.current.id !== id) before.current = { reply, id };
  return reply !== before.current.reply;
}

function Volumes() {
  const { volume: id, tab } = useLocation();
  const host = useHost();
  const { mounts, volumes, activity } = host;
  const refreshed = useRefreshedSince(mounts.reply, id);
  if (mounts.error instanceof CommandError && mounts.error.missing)
    return <Empty title="The corral package is not installed on this host" />;
  if (id === undefined || (!volumes && mounts.error)) return <VolumesView host={host} />;
  const volume = volumes?.find((one) => one.id === id || one.target === id);
  if (volume) return <VolumeView key={volume.id} volume={volume} tab={tab} samples={activity.of(volume.target)} />;
  if (!volumes || !refreshed) return <Spinner aria-label="Loading" />;
  return (
    <Empty title="Volume not found on this host">
      <Button variant="link" onClick={showVolumes}>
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
