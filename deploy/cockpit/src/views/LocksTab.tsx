import { Alert, Title } from "@patternfly/react-core";
import { Table, Tbody, Td, Tr } from "@patternfly/react-table";
import { list, number } from "../json";
import type { MountState, WaitingProcess } from "../model/status";
import { type Wait, readWaits } from "../model/waits";
import { usePoll } from "../poll";
import { duration } from "../format";
import { WithReply, TableHeader, Name } from "./parts";
import { type Column, MissingNodes, ReportTable } from "./ReportTable";

const LOCKS_MS = 3000;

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

const WAITS: Column<Wait>[] = [
  { title: "Waiter", cell: (wait) => wait.waiter },
  { title: "Lock", cell: (wait) => [wait.path, wait.lock].filter(Boolean) },
  { title: "Blocked by", cell: (wait) => (wait.blockers.length > 0 ? wait.blockers : "-") },
  { title: "Duration", cell: (wait) => [duration(wait.forMs), ...(wait.deadlock ? ["deadlock"] : [])] },
];

export function ClusterWaits({ reply }: { reply: unknown }) {
  const waits = readWaits(reply);
  const omitted = number(reply, "left_out");
  return (
    <>
      <MissingNodes reply={reply} />
      {waits.some((wait) => wait.deadlock) && (
        <Alert isInline variant="danger" title="Processes on several nodes wait for each other. If that lasts, end one of them." />
      )}
      <ReportTable title="Waiters on all nodes" columns={WAITS} rows={waits} empty="No process is waiting for a lock." />
      {omitted > 0 && <p>and {omitted} more</p>}
      {list(reply, "local_locks").length > 0 && <p>The kernel keeps some nodes' file locks itself. lslocks lists those.</p>}
    </>
  );
}

export function LocksTab({ directory, mount }: { directory: string; mount: MountState | null }) {
  const polled = usePoll(["corral", "locks", "--cluster", "--json", directory], LOCKS_MS);
  return (
    <>
      <WithReply polled={polled}>{(reply) => <ClusterWaits reply={reply} />}</WithReply>
      <Title headingLevel="h2" size="lg">
        Blocked on this host
      </Title>
      {mount && [null, "blocked"].includes(mount.failure) ? (
        <Processes waiting={mount.waiting} />
      ) : (
        <p>The mount process has not reported them.</p>
      )}
    </>
  );
}
