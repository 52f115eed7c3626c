/** Dialogs about a volume as a whole. */
import { Checkbox, Content, Spinner } from "@patternfly/react-core";
import { useState } from "react";
import { commandsTo, isTarget } from "../command";
import { number } from "../json";
import type { Volume } from "../model/volumes";
import { usePoll } from "../poll";
import { bytes } from "../format";
import { Name } from "../views/parts";
import { ActionDialog } from "./ActionDialog";
import { TextField } from "./fields";

const ONCE = 3_600_000;

/** `volume` is given if the user has already selected one. */
export function MountVolume({ volume }: { volume?: Volume }) {
  const [device, setDevice] = useState(volume?.device ?? "");
  const [directory, setDirectory] = useState(volume?.wanted ?? "");
  const [services, setServices] = useState(false);
  const [quota, setQuota] = useState(false);
  const [others, setOthers] = useState("");
  const options = [...(services ? ["services"] : []), ...(quota ? ["quota=on"] : []), ...(others ? [others] : [])];
  const asKnown = !!volume?.wanted && directory === volume.wanted && options.length === 0;
  const chosen = asKnown ? commandsTo.mountKnown(directory) : commandsTo.mount(device, directory, options);
  return (
    <ActionDialog
      title="Mount a volume"
      verb="Mount"
      done={`${device} is mounted at ${directory}.`}
      next={volume && [directory]}
      commands={isTarget(device) && isTarget(directory) ? chosen : null}
    >
      <TextField label="Device" value={device} onChange={setDevice} help="A block device, an image file or iscsi://HOST/TARGET/LUN" />
      <TextField
        label="Mount point"
        value={directory}
        onChange={setDirectory}
        help="To mount it at boot, add an entry to /etc/fstab."
      />
      <Checkbox
        id="services"
        label="Run the services defined on the volume"
        isChecked={services}
        onChange={(_, ticked) => setServices(ticked)}
      />
      <Checkbox id="quota" label="Enforce quotas" isChecked={quota} onChange={(_, ticked) => setQuota(ticked)} />
      <TextField
        label="Other options"
        value={others}
        onChange={setOthers}
        help="Comma-separated, as in /etc/fstab. See mount.corral(8)."
      />
    </ActionDialog>
  );
}

export function UnmountVolume({ directory }: { directory: string }) {
  return (
    <ActionDialog
      title="Unmount the volume"
      verb="Unmount"
      done={`${directory} is unmounted.`}
      next={[]}
      commands={commandsTo.unmount(directory)}
    >
      <Content>
        This host leaves the cluster, and its services move to other nodes. The unmount fails while processes have files open
        in <Name>{directory}</Name>.
      </Content>
    </ActionDialog>
  );
}

export function FreezeVolume({ directory }: { directory: string }) {
  const [minutes, setMinutes] = useState("10");
  return (
    <ActionDialog
      title="Freeze the volume"
      verb="Freeze"
      done="The volume is frozen."
      commands={Number(minutes) >= 0 ? commandsTo.freeze(directory, Math.floor(Number(minutes))) : null}
    >
      <Content>
        Writes block on all nodes until the thaw, so that you can take a consistent snapshot.
      </Content>
      <TextField
        label="Thaw automatically after (minutes)"
        type="number"
        value={minutes}
        onChange={setMinutes}
        help="With 0, the volume stays frozen until you thaw it."
      />
    </ActionDialog>
  );
}

export function ThawVolume({ directory }: { directory: string }) {
  return (
    <ActionDialog title="Thaw the volume" verb="Thaw" done="The volume is thawed." commands={commandsTo.thaw(directory)}>
      <Content>Blocked writes resume on all nodes.</Content>
    </ActionDialog>
  );
}

function Growth({ reply }: { reply: unknown }) {
  const size = (field: string) => bytes(number(reply, field) * number(reply, "block_size"));
  if (number(reply, "groups") === 0) return <Content>There is nothing to add: the volume already fills its disk.</Content>;
  return (
    <Content>
      {size("blocks")} would be added, for a total of {size("total_blocks")}. Every node must see the new disk size first.
    </Content>
  );
}

export function GrowVolume({ target }: { target: string }) {
  const { reply, error } = usePoll(["corral", "grow", "--test", "--json", target], ONCE);
  return (
    <ActionDialog
      title="Grow the volume"
      verb="Grow"
      done="The volume now fills its disk."
      commands={number(reply, "groups") > 0 ? commandsTo.grow(target) : null}
    >
      {reply === undefined && !error && <Spinner size="md" aria-label="Checking the disk size" />}
      {error && <Content>{error.message}</Content>}
      {reply !== undefined && <Growth reply={reply} />}
    </ActionDialog>
  );
}

export function AddJournals({ target }: { target: string }) {
  const [count, setCount] = useState("1");
  return (
    <ActionDialog
      title="Add journals"
      verb="Add"
      done="The journals were added."
      commands={Number(count) >= 1 ? commandsTo.addJournals(target, Math.floor(Number(count))) : null}
    >
      <Content>Each mounted node needs one journal. Journals cannot be removed.</Content>
      <TextField label="Number of journals" type="number" value={count} onChange={setCount} />
    </ActionDialog>
  );
}

export function ChangeSetting({ device, name, value }: { device: string; name: string; value: string }) {
  const [typed, setTyped] = useState(value);
  return (
    <ActionDialog
      title={`Change ${name}`}
      verb="Change"
      done={`${name} was changed.`}
      commands={typed === value ? null : commandsTo.configure(device, name, typed)}
    >
      <TextField label={name} value={typed} onChange={setTyped} help="Applies to all nodes at their next mount." />
    </ActionDialog>
  );
}

export interface Account {
  kind: string;
  account: string;
  limit: string;
  warn: string;
}

export function SetQuota({ target, known }: { target: string; known?: Account }) {
  const [kind, setKind] = useState(known?.kind ?? "user");
  const [account, setAccount] = useState(known?.account ?? "");
  const [limit, setLimit] = useState(known?.limit ?? "");
  const [warn, setWarn] = useState(known?.warn ?? "");
  return (
    <ActionDialog
      title="Set a quota"
      verb="Set"
      done={`The quota of ${kind} ${account} is set.`}
      commands={account && (limit || warn) ? commandsTo.limit(target, kind, account, limit, warn) : null}
    >
      <Checkbox
        id="group"
        label="Group quota"
        isChecked={kind === "group"}
        onChange={(_, ticked) => setKind(ticked ? "group" : "user")}
      />
      <TextField label="Name or ID" value={account} onChange={setAccount} />
      <TextField label="Limit" value={limit} onChange={setLimit} help="Such as 10G, or 0 for unlimited. Leave it empty to keep the current limit." />
      <TextField label="Warning limit" value={warn} onChange={setWarn} help="Usage above this limit is logged." />
    </ActionDialog>
  );
}
