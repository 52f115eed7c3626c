/** Dialogs about services. */
import { Content } from "@patternfly/react-core";
import { useState } from "react";
import { type NewService, commandsTo } from "../command";
import { Name } from "../views/parts";
import { ActionDialog } from "./ActionDialog";
import { ChoiceField, TextField } from "./fields";

export function AddService({ directory }: { directory: string }) {
  const [service, setService] = useState<NewService>({
    name: "",
    kind: "command",
    runs: "",
    address: "",
    prefer: "",
    check: "",
  });
  const change = (part: Partial<NewService>) => setService({ ...service, ...part });
  return (
    <ActionDialog
      title="Add a service"
      verb="Add"
      done={`Service ${service.name} is running.`}
      commands={service.name && service.runs ? commandsTo.addService(directory, service) : null}
    >
      <TextField label="Name" value={service.name} onChange={(name) => change({ name })} />
      <ChoiceField
        label="Type"
        value={service.kind}
        onChange={(kind) => change({ kind: kind === "unit" ? "unit" : "command" })}
        choices={[
          ["command", "A command"],
          ["unit", "A systemd unit, disabled on every node"],
        ]}
      />
      <TextField
        label={service.kind === "unit" ? "Unit" : "Command"}
        value={service.runs}
        onChange={(runs) => change({ runs })}
        help={service.kind === "unit" ? "Such as nginx.service" : "Runs as root through sh -c, in the foreground."}
      />
      <TextField
        label="Address"
        value={service.address}
        onChange={(address) => change({ address })}
        help="Optional floating address, such as 10.0.0.100/24."
      />
      <TextField
        label="Preferred nodes"
        value={service.prefer}
        onChange={(prefer) => change({ prefer })}
        help="Optional. Comma-separated, in order of preference."
      />
      <TextField
        label="Health check"
        value={service.check}
        onChange={(check) => change({ check })}
        help="Optional. A command that exits with 0 if the service is healthy."
      />
    </ActionDialog>
  );
}

interface Props {
  directory: string;
  name: string;
}

const CHANGES = {
  start: { verb: "Start", done: "is started", words: "will start on its preferred node." },
  stop: { verb: "Stop", done: "is stopped", words: "will stay stopped until you start it." },
  remove: { verb: "Remove", done: "is removed", words: "will be stopped and deleted." },
} as const;

export function ChangeService({ directory, name, change }: Props & { change: keyof typeof CHANGES }) {
  const { verb, done, words } = CHANGES[change];
  return (
    <ActionDialog
      danger={change === "remove"}
      title={`${verb} ${name}`}
      verb={verb}
      done={`Service ${name} ${done}.`}
      commands={commandsTo.changeService(directory, change, name)}
    >
      <Content>
        Service <Name>{name}</Name> {words}
      </Content>
    </ActionDialog>
  );
}

export function MoveService({ directory, name, nodes }: Props & { nodes: string[] }) {
  const [node, setNode] = useState("");
  return (
    <ActionDialog
      title={`Move ${name}`}
      verb="Move"
      done={`Service ${name} has moved.`}
      commands={commandsTo.moveService(directory, name, node)}
    >
      <Content>The service stops and restarts on the other node. It is briefly unavailable.</Content>
      <ChoiceField
        label="To"
        value={node}
        onChange={setNode}
        choices={[["", "Any other node"], ...nodes.map((one): [string, string] => [one, one])]}
      />
    </ActionDialog>
  );
}
