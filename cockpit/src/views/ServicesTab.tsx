import { Button, Title } from "@patternfly/react-core";
import { Table, Tbody, Td, Tr } from "@patternfly/react-table";
import { useDialogs } from "../dialogs/context";
import { AddService, ChangeService, MoveService } from "../dialogs/services";
import { isTrue, list, text, texts } from "../json";
import { usePoll } from "../poll";
import { WithReply, TableHeader, StateLabel, Name, Empty, RowActions } from "./parts";

const SERVICES_MS = 3000;

function ServiceActions({ directory, service, members }: { directory: string; service: unknown; members: string[] }) {
  const { open } = useDialogs();
  const name = text(service, "name");
  const props = { directory, name };
  const others = members.filter((node) => node !== text(service, "node"));
  const items = isTrue(service, "enabled")
    ? [
        { title: "Move", onClick: () => open(<MoveService {...props} nodes={others} />) },
        { title: "Stop", onClick: () => open(<ChangeService {...props} change="stop" />) },
      ]
    : [{ title: "Start", onClick: () => open(<ChangeService {...props} change="start" />) }];
  items.push({ title: "Remove", onClick: () => open(<ChangeService {...props} change="remove" />) });
  return <RowActions of={name} items={items} />;
}

function severityOf(state: string) {
  if (state === "running") return "success";
  return state === "damaged" || state === "waiting" ? "warning" : "info";
}

function Services({ directory, reply }: { directory: string; reply: unknown }) {
  const services = list(reply, "services");
  const members = texts(reply, "living");
  if (services.length === 0)
    return (
      <Empty title="There are no services">
        A service, such as a web server, runs on one of the nodes that mount with the “services” option.
      </Empty>
    );
  return (
    <Table aria-label="Services" variant="compact">
      <TableHeader titles={["Service", "State", "Node", "Reason"]} actions />
      <Tbody>
        {services.map((service) => (
          <Tr key={text(service, "name")}>
            <Td dataLabel="Service">
              <Name>{text(service, "name")}</Name>
            </Td>
            <Td dataLabel="State">
              <StateLabel severity={severityOf(text(service, "state"))}>{text(service, "state") || "unknown"}</StateLabel>
            </Td>
            <Td dataLabel="Node">
              <Name>{text(service, "node") || "-"}</Name>
            </Td>
            <Td dataLabel="Reason">
              <Name>{text(service, "trouble") || "-"}</Name>
            </Td>
            <Td isActionCell>
              <ServiceActions directory={directory} service={service} members={members} />
            </Td>
          </Tr>
        ))}
      </Tbody>
    </Table>
  );
}

export function ServicesTab({ directory }: { directory: string }) {
  const { open } = useDialogs();
  const polled = usePoll(["corral", "service", "list", "--json", `--mount=${directory}`], SERVICES_MS);
  return (
    <>
      <div className="with-button">
        <Title headingLevel="h2" size="lg">
          Failover services
        </Title>
        <Button variant="secondary" isDisabled={!polled.reply} onClick={() => open(<AddService directory={directory} />)}>
          Add service
        </Button>
      </div>
      <WithReply polled={polled}>
        {(reply) => (
          <>
            {text(reply, "trouble") && <p>{text(reply, "trouble")}</p>}
            <Services directory={directory} reply={reply} />
          </>
        )}
      </WithReply>
    </>
  );
}
