import { Alert, Button } from "@patternfly/react-core";
import { Table, Tbody, Td, Tr } from "@patternfly/react-table";
import { useDialogs } from "../dialogs/context";
import { ChangeSetting } from "../dialogs/volume";
import { type Status, GONE, readSettings } from "../model/status";
import type { Volume } from "../model/volumes";
import { usePoll } from "../poll";
import { WithReply, TableHeader, Name } from "./parts";

const SETTINGS_MS = 10_000;

const DESCRIPTIONS: Record<string, string> = {
  "failure-timeout": "How long a node may miss heartbeats before it is declared dead",
  quorum: "Quorum policy",
  port: "TCP port of the nodes",
  fence: "Fencing method",
  "fence-agent-options": "Options for the fence agent",
  "health-program": "Health check that each node runs",
  "health-interval": "Interval between health checks",
  "health-failures": "Consecutive failures that make a node unhealthy",
  "mount-options": "Mount options of every node; a profile is database, vm or files",
};

const CHANGES_ONLINE = /^(failure-timeout|mount-options|health-.*)$/;

export function SettingsTab({ volume: { target, mounted }, status }: { volume: Volume; status: Status | null }) {
  const { open } = useDialogs();
  const polled = usePoll(["corral", "config", "get", "--json", target], SETTINGS_MS);
  const inUse = mounted || status?.nodes.some((node) => !GONE.includes(node.state));
  return (
    <WithReply polled={polled}>
      {(reply) => (
        <>
          {inUse && (
            <Alert isInline isPlain variant="info" title="To change the other settings, unmount the volume on all nodes." />
          )}
          <Table aria-label="Settings" variant="compact">
            <TableHeader titles={["Setting", "Value", "Meaning"]} actions />
            <Tbody>
              {readSettings(reply).map(([name, value]) => (
                <Tr key={name}>
                  <Td dataLabel="Setting">{name}</Td>
                  <Td dataLabel="Value">
                    <Name>{value || "-"}</Name>
                  </Td>
                  <Td dataLabel="Meaning">{DESCRIPTIONS[name] ?? ""}</Td>
                  <Td isActionCell>
                    {(!inUse || CHANGES_ONLINE.test(name)) && (
                      <Button
                        variant="link"
                        size="sm"
                        aria-label={`Change ${name}`}
                        onClick={() => open(<ChangeSetting device={target} name={name} value={value} />)}
                      >
                        Change
                      </Button>
                    )}
                  </Td>
                </Tr>
              ))}
            </Tbody>
          </Table>
        </>
      )}
    </WithReply>
  );
}
