import { Pagination, Progress, ProgressMeasureLocation, Title } from "@patternfly/react-core";
import { Table, Tbody, Td, Tr } from "@patternfly/react-table";
import { type CSSProperties, useState } from "react";
import { type Group, type Space, cellsOf, readSpace } from "../model/space";
import { usePoll } from "../poll";
import { bytes, count, percent } from "../format";
import { WithReply, TableHeader } from "./parts";

const SPACE_MS = 10_000;
const MAX_CELLS = 512;
const ROWS = 20;

function Map({ groups }: { groups: Group[] }) {
  const cells = cellsOf(groups, MAX_CELLS);
  return (
    <>
      <p>
        Empty <span className="legend" /> full
      </p>
      <div className="groups" role="img" aria-label={`Usage of ${count(groups.length, "resource group")}; the table has the figures`}>
        {cells.map((cell) => {
          const used = `${Math.round(cell.used * 100)}%`;
          const which = cell.first === cell.last ? `Group ${cell.first}` : `Groups ${cell.first} to ${cell.last}`;
          return <span key={cell.first} title={`${which}: ${used} used`} style={{ "--used": used } as CSSProperties} />;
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
        <TableHeader titles={["Group", "First block", "Size", "Free", "Files"]} />
        <Tbody>
          {groups.slice(first, first + ROWS).map((group) => (
            <Tr key={group.number}>
              <Td dataLabel="Group">{group.number}</Td>
              <Td dataLabel="First block">{group.block}</Td>
              <Td dataLabel="Size">{bytes(group.blocks * blockSize)}</Td>
              <Td dataLabel="Free">{`${bytes(group.free * blockSize)} (${percent(group.free, group.blocks)}%)`}</Td>
              <Td dataLabel="Files">{group.files}</Td>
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

export function SpaceTab({ target }: { target: string }) {
  const polled = usePoll(["corral", "df", "--groups", "--json", target], SPACE_MS);
  return (
    <WithReply polled={polled}>
      {(reply) => {
        const space = readSpace(reply);
        const size = (blocks: number) => bytes(blocks * space.blockSize);
        const used = percent(space.blocks - space.free, space.blocks);
        return (
          <>
            <Progress
              value={used}
              title={`${size(space.blocks - space.free)} of ${size(space.blocks)} used, ${count(space.files, "file")}`}
              measureLocation={ProgressMeasureLocation.top}
              variant={used >= 95 ? "danger" : used >= 85 ? "warning" : undefined}
            />
            <Title headingLevel="h2" size="lg">
              Resource groups
            </Title>
            <Map groups={space.groups} />
            <GroupTable space={space} />
          </>
        );
      }}
    </WithReply>
  );
}
