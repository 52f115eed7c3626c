import { Alert, Button, Title } from "@patternfly/react-core";
import { Table, Tbody, Td, Tr } from "@patternfly/react-table";
import { useDialogs } from "../dialogs/context";
import { SetQuota } from "../dialogs/volume";
import { list, number, text } from "../json";
import { usePoll } from "../poll";
import { bytes } from "../format";
import { WithReply, TableHeader, Name, Empty } from "./parts";

const QUOTAS_MS = 10_000;

function Record({ target, record, blockSize }: { target: string; record: unknown; blockSize: number }) {
  const { open } = useDialogs();
  const size = (field: string) => number(record, field) * blockSize;
  const limit = (field: string) => (size(field) > 0 ? bytes(size(field)) : "none");
  const kind = text(record, "kind");
  const id = text(record, "id");
  const known = { kind, account: id, limit: String(size("limit_blocks")), warn: String(size("warn_blocks")) };
  return (
    <Tr>
      <Td dataLabel="Owner">
        <span>
          {kind} <Name>{text(record, "name") || id}</Name>
        </span>
      </Td>
      <Td dataLabel="Used">{bytes(Math.max(0, size("used_blocks")))}</Td>
      <Td dataLabel="Limit">{limit("limit_blocks")}</Td>
      <Td dataLabel="Warning limit">{limit("warn_blocks")}</Td>
      <Td isActionCell>
        <Button variant="link" size="sm" onClick={() => open(<SetQuota target={target} known={known} />)}>
          Change
        </Button>
      </Td>
    </Tr>
  );
}

function Records({ target, reply }: { target: string; reply: unknown }) {
  const records = list(reply, "records");
  if (records.length === 0) return <Empty title="No quota records" />;
  return (
    <Table aria-label="Quotas" variant="compact">
      <TableHeader titles={["Owner", "Used", "Limit", "Warning limit"]} actions />
      <Tbody>
        {records.map((record) => (
          <Record
            key={`${text(record, "kind")} ${text(record, "id")}`}
            target={target}
            record={record}
            blockSize={number(reply, "block_size")}
          />
        ))}
      </Tbody>
    </Table>
  );
}

export function QuotasTab({ target }: { target: string }) {
  const { open } = useDialogs();
  const polled = usePoll(["corral", "quota", "report", "--json", target], QUOTAS_MS);
  return (
    <>
      <div className="with-button">
        <Title headingLevel="h2" size="lg">
          Usage by user and group
        </Title>
        <Button variant="secondary" isDisabled={!polled.reply} onClick={() => open(<SetQuota target={target} />)}>
          Set quota
        </Button>
      </div>
      <WithReply polled={polled}>
        {(reply) => (
          <>
            {text(reply, "quota") === "off" && (
              <Alert
                isInline
                variant="info"
                title="Quotas are off on this mount. It neither tracks usage nor enforces limits."
              />
            )}
            <Records target={target} reply={reply} />
          </>
        )}
      </WithReply>
    </>
  );
}
