import { Checkbox, Content, Title } from "@patternfly/react-core";
import { Table, Tbody, Td, Tr } from "@patternfly/react-table";
import { useState } from "react";
import { number } from "../json";
import type { MountState, WaitingProcess } from "../model/status";
import { type Wait, readWaits } from "../model/waits";
import { usePoll } from "../poll";
import { duration } from "../format";
import { WithReply, TableHeader, Name } from "./parts";

const LOCKS_MS = 3000;
/** A longer list is of no use to a reader. */
const MAX_ROWS = 200;

function Processes({ waiting }: { waiting: WaitingProcess[] }) {
  if (waiting.length === 0) return <p>No local process has been blocked for more than 2 s.</p>;
  return (
    <Table aria-label="Blocked processes" variant="compact">
      <TableHeader titles={["Process", "Blocked on", "Duration"]} />
      <Tbody>
        {waiting.map((one) => (
          <Tr key={one.process}>
            <Td dataLabel="Process">
              {one.process} <Name>{one.name}</Name>
            </Td>
            <Td dataLabel="Blocked on">
              <Name>{one.waitsFor || "unknown"}</Name>
            </Td>
            <Td dataLabel="Duration">{duration(one.forMs)}</Td>
          </Tr>
        ))}
      </Tbody>
    </Table>
  );
}

function Locks({ waits }: { waits: Wait[] }) {
  if (waits.length === 0) return <p>This node sees no contended locks.</p>;
  return (
    <Table aria-label="Contended locks" variant="compact">
      <TableHeader titles={["Waiter", "Resource", "Blocked by", "Duration"]} />
      <Tbody>
        {waits.slice(0, MAX_ROWS).map((wait, index) => (
          <Tr key={index}>
            <Td dataLabel="Waiter">
              <Name>{wait.waiter}</Name>
            </Td>
            <Td dataLabel="Resource">
              <span>
                <Name>{wait.resource}</Name>, {wait.mode}
              </span>
            </Td>
            <Td dataLabel="Blocked by">
              <Name>{wait.blockers.join(", ") || "-"}</Name>
            </Td>
            <Td dataLabel="Duration">{duration(wait.forMs)}</Td>
          </Tr>
        ))}
      </Tbody>
    </Table>
  );
}

export function LocksTab({ directory, mount }: { directory: string; mount: MountState | null }) {
  const [paths, setPaths] = useState(false);
  const polled = usePoll(["corral", "locks", "--json", ...(paths ? ["--paths"] : []), directory], LOCKS_MS);
  return (
    <>
      <Title headingLevel="h2" size="lg">
        Processes
      </Title>
      {mount && [null, "blocked"].includes(mount.failure) ? (
        <Processes waiting={mount.waiting} />
      ) : (
        <p>The mount process has not reported them.</p>
      )}
      <Title headingLevel="h2" size="lg">
        Locks
      </Title>
      <WithReply polled={polled}>
        {(reply) => {
          const waits = readWaits(reply);
          const omitted = number(reply, "resources_left_out") + Math.max(0, waits.length - MAX_ROWS);
          return (
            <>
              <Locks waits={waits} />
              {omitted > 0 && <p>and {omitted} more</p>}
            </>
          );
        }}
      </WithReply>
      <Checkbox
        id="paths"
        label="Resolve file paths (slow on large volumes)"
        isChecked={paths}
        onChange={(_, ticked) => setPaths(ticked)}
      />
      <Content component="small">Only a lock's master knows all its waiters. Check the other hosts too.</Content>
    </>
  );
}
