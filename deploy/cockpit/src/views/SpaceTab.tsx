import { Content, Pagination, Title } from "@patternfly/react-core";
import { Table, Tbody, Td, Tr } from "@patternfly/react-table";
import { type CSSProperties, useState } from "react";
import { at, list, number, text } from "../json";
import { describeProcess } from "../model/processes";
import { type Group, type Space, cellsOf, readSpace } from "../model/space";
import { usePoll } from "../poll";
import { bytes, count, percent } from "../format";
import { WithReply, TableHeader } from "./parts";
import { type Column, MissingNodes, ReportTable } from "./ReportTable";

const SPACE_MS = 10_000;
const MAX_CELLS = 512;
const ROWS = 20;

function GroupMap({ groups }: { groups: Group[] }) {
  const cells = cellsOf(groups, MAX_CELLS);
  return (
    <>
      <p>
        Empty <span className="legend" /> full
      </p>
      <div
        className="groups"
        role="img"
        aria-label={`Usage of ${count(groups.length, "resource group")}; the table has the figures`}
      >
        {cells.map((cell) => {
          const used = `${Math.round(cell.used * 100)}%`;
          const range = cell.first === cell.last ? `Group ${cell.first}` : `Groups ${cell.first} to ${cell.last}`;
          return <span key={cell.first} title={`${range}: ${used} used`} style={{ "--used": used } as CSSProperties} />;
        })}
      </div>
    </>
  );
}

function GroupTable({ space }: { space: Space }) {
  const [page, setPage] = useState(1);
  const { groups, blockSize } = space;
  const first = (Math.min(page, Math.ceil(groups.length / ROWS)) - 1) * ROWS;
  return (
    <>
      <Table aria-label="Resource groups" variant="compact">
        <TableHeader titles={["Group", "First block", "Size", "Free", "Inodes"]} />
        <Tbody>
          {groups.slice(first, first + ROWS).map((group) => (
            <Tr key={group.number}>
              <Td dataLabel="Group">{group.number}</Td>
              <Td dataLabel="First block">{group.block}</Td>
              <Td dataLabel="Size">{bytes(group.blocks * blockSize)}</Td>
              <Td dataLabel="Free">{`${bytes(group.free * blockSize)} (${percent(group.free, group.blocks)}%)`}</Td>
              <Td dataLabel="Inodes">{group.inodes}</Td>
            </Tr>
          ))}
        </Tbody>
      </Table>
      {groups.length > ROWS && (
        <Pagination
          itemCount={groups.length}
          perPage={ROWS}
          perPageOptions={[]}
          page={page}
          onSetPage={(_, chosen) => setPage(chosen)}
          isCompact
        />
      )}
    </>
  );
}

function usersOf(use: unknown): string[] {
  const [node, processes] = [text(use, "node"), list(use, "processes")];
  return processes.length > 0 ? processes.map((process) => describeProcess(node, process)) : [node];
}

const DELETED: Column<unknown>[] = [
  { title: "Former path", cell: (file) => text(file, "path") },
  { title: "Used", cell: (file) => (at(file, "bytes") === null ? "unknown" : bytes(number(file, "bytes"))) },
  { title: "Kept open by", cell: (file) => list(file, "nodes").flatMap(usersOf) },
];

function DeletedFiles({ directory }: { directory: string }) {
  const polled = usePoll(["corral", "df", "--deleted", "--json", directory], SPACE_MS);
  const empty = "No node keeps a deleted file open.";
  return (
    <WithReply polled={polled}>
      {(reply) => (
        <>
          <MissingNodes reply={reply} />
          <ReportTable title="Deleted files in use" columns={DELETED} rows={list(reply, "deleted")} empty={empty} />
        </>
      )}
    </WithReply>
  );
}

export function SpaceTab({ target, mounted }: { target: string; mounted: boolean }) {
  const polled = usePoll(["corral", "df", "--groups", "--json", target], SPACE_MS);
  return (
    <WithReply polled={polled}>
      {(reply) => {
        const space = readSpace(reply);
        return (
          <>
            <Title headingLevel="h2" size="lg">
              {count(space.groups.length, "resource group")}, {count(space.inodes, "inode")}
            </Title>
            {mounted && (
              <Content component="small">
                These figures are read from the disk. They lack changes that are only in the journals yet.
              </Content>
            )}
            <GroupMap groups={space.groups} />
            <GroupTable space={space} />
            {mounted && <DeletedFiles directory={target} />}
          </>
        );
      }}
    </WithReply>
  );
}
