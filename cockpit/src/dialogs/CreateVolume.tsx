import { Alert, Checkbox, List, ListItem, Spinner } from "@patternfly/react-core";
import { useState } from "react";
import { DEFAULT_FENCING, type NewVolume, commandsTo, isTarget } from "../command";
import { type Disk, findingsForNewVolume, freeDisks, holdsVolume } from "../model/volumes";
import { type Polled, usePoll } from "../poll";
import { bytes } from "../format";
import { ActionDialog } from "./ActionDialog";
import { ChoiceField, TextField } from "./fields";

const ONCE = 3_600_000;
const OTHER = "other";

const FENCING: [string, string][] = [
  [DEFAULT_FENCING, "Persistent reservations"],
  ["watchdog", "A watchdog on each host"],
  ["manual", "Manual: an operator powers the host off"],
];

function describeDisk(disk: Disk): string {
  const holds = disk.holds ? `, holds ${disk.holds}` : "";
  return `${disk.device} (${bytes(disk.bytes)}${disk.model ? `, ${disk.model}` : ""}${holds})`;
}

function Verdict({ doctor, withReservations }: { doctor: Polled; withReservations: boolean }) {
  if (doctor.error) return <Alert isInline variant="danger" title="The disk cannot be checked: " children={doctor.error.message} />;
  if (doctor.reply === undefined) return <Spinner size="md" aria-label="Checking the disk" />;
  const findings = findingsForNewVolume(doctor.reply, withReservations);
  const problem = findings.some((finding) => finding.severity === "problem");
  if (findings.length === 0) return <Alert isInline isPlain variant="success" title="The disk is suitable." />;
  return (
    <Alert
      isInline
      variant={problem ? "danger" : "warning"}
      title={problem ? "The disk is not suitable" : "The disk is suitable, with warnings"}
    >
      <List>
        {findings.map((finding) => (
          <ListItem key={finding.check + finding.found}>
            {finding.found}
            {finding.advice && ` (${finding.advice})`}
          </ListItem>
        ))}
      </List>
    </Alert>
  );
}

function isSuitable(doctor: Polled, withReservations: boolean): boolean {
  if (doctor.reply === undefined || doctor.error) return false;
  return !findingsForNewVolume(doctor.reply, withReservations).some((finding) => finding.severity === "problem");
}

/** The selected disk, and the findings of `corral doctor` for it. */
function useDisk(fence: string) {
  const [choice, setChoice] = useState("");
  const [typed, setTyped] = useState("");
  const device = choice === OTHER ? typed : choice;
  const doctor = usePoll(isTarget(device) ? ["corral", "doctor", "--json", device] : null, ONCE);
  const withReservations = fence === DEFAULT_FENCING;
  return { choice, setChoice, typed, setTyped, device, doctor, fit: isSuitable(doctor, withReservations), withReservations };
}

export function CreateVolume() {
  const blocks = usePoll(["lsblk", "--json", "--bytes", "-o", "PATH,SIZE,TYPE,FSTYPE,MODEL,MOUNTPOINT"], ONCE);
  const [volume, setVolume] = useState<NewVolume>({
    device: "",
    cluster: "",
    name: "",
    journals: 5,
    fence: DEFAULT_FENCING,
    erase: false,
    directory: "",
  });
  const change = (part: Partial<NewVolume>) => setVolume({ ...volume, ...part });
  const disk = useDisk(volume.fence);
  const known = freeDisks(blocks.reply).find((one) => one.device === disk.device);
  const overwrites = !!known?.holds || holdsVolume(disk.doctor.reply);
  const complete =
    disk.fit &&
    (volume.erase || !overwrites) &&
    !!volume.cluster &&
    !!volume.name &&
    volume.journals > 0 &&
    (volume.directory === "" || isTarget(volume.directory));

  return (
    <ActionDialog
      title="Create a volume"
      verb="Create"
      danger={overwrites}
      done={`The volume ${volume.cluster}:${volume.name} was created.`}
      commands={complete ? commandsTo.create({ ...volume, device: disk.device }) : null}
    >
      <ChoiceField
        label="Disk"
        value={disk.choice}
        onChange={disk.setChoice}
        choices={[
          ["", "Choose a shared disk"],
          ...freeDisks(blocks.reply).map((one): [string, string] => [one.device, describeDisk(one)]),
          [OTHER, "Another device, image file or iSCSI URL"],
        ]}
      />
      {disk.choice === OTHER && (
        <TextField
          label="Device"
          value={disk.typed}
          onChange={disk.setTyped}
          help="Such as /dev/disk/by-id/..., or iscsi://HOST/TARGET/LUN"
        />
      )}
      {isTarget(disk.device) && <Verdict doctor={disk.doctor} withReservations={disk.withReservations} />}
      <TextField label="Cluster" value={volume.cluster} onChange={(cluster) => change({ cluster })} />
      <TextField label="Volume" value={volume.name} onChange={(name) => change({ name })} />
      <TextField
        label="Nodes"
        type="number"
        value={String(volume.journals)}
        onChange={(journals) => change({ journals: Number(journals) })}
        help="Each mounted node needs one journal. You can add more later."
      />
      <ChoiceField
        label="Fencing method"
        value={volume.fence}
        onChange={(fence) => change({ fence })}
        choices={FENCING}
      />
      <TextField
        label="Mount point"
        value={volume.directory}
        onChange={(directory) => change({ directory })}
        help="Such as /mydata. Leave it empty to skip mounting."
      />
      {overwrites && (
        <Checkbox
          id="erase"
          label="Erase all data on the disk"
          isChecked={volume.erase}
          onChange={(_, erase) => change({ erase })}
        />
      )}
    </ActionDialog>
  );
}
