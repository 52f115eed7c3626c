/** Dialogs about one node. */
import { Content } from "@patternfly/react-core";
import { commandsTo } from "../command";
import { Name } from "../views/parts";
import { ActionDialog } from "./ActionDialog";

interface Props {
  target: string;
  node: string;
}

export function ExpelNode({ target, node }: Props) {
  return (
    <ActionDialog
      danger
      title={`Expel ${node}`}
      verb="Expel"
      done={`${node} is expelled.`}
      agreement="I accept that its unsynced writes may be lost."
      commands={commandsTo.expel(target, node)}
    >
      <Content>
        The other nodes fence <Name>{node}</Name> even if it is alive. Its applications get I/O errors, and it cannot
        rejoin until you admit it.
      </Content>
    </ActionDialog>
  );
}

export function AdmitNode({ target, node }: Props) {
  return (
    <ActionDialog
      title={`Admit ${node}`}
      verb="Admit"
      done={`${node} may rejoin.`}
      commands={commandsTo.admit(target, node)}
    >
      <Content>
        <Name>{node}</Name> may join the cluster again. A waiting mount rejoins automatically.
      </Content>
    </ActionDialog>
  );
}

export function AcknowledgeFencing({ target, node }: Props) {
  return (
    <ActionDialog
      danger
      title={`Confirm fencing of ${node}`}
      verb="Confirm"
      done={`${node} is marked as fenced.`}
      agreement="I have verified that the host cannot write."
      commands={commandsTo.acknowledge(target, node)}
    >
      <Content>
        After you confirm, the other nodes replay the journal of <Name>{node}</Name>. Its host must be powered off,
        rebooted since its last heartbeat, or disconnected from the disk until its next reboot.{" "}
        <strong>If it can still write, the volume will be corrupted.</strong>
      </Content>
    </ActionDialog>
  );
}
