import { Alert, Button, Title } from "@patternfly/react-core";
import { Table, Tbody, Td, Tr } from "@patternfly/react-table";
import { useDialogs } from "../dialogs/context";
import { ServiceDetails } from "../dialogs/ServiceDetails";
import { AddService, ChangeService, EditService, MoveService } from "../dialogs/services";
import { at, text } from "../json";
import { type Service, readServices, severityOfService } from "../model/services";
import { usePoll } from "../poll";
import { Empty, Name, RowActions, StateLabel, TableHeader, WithReply } from "./parts";

const SERVICES_MS = 3000;
/** The details of a service list all its standby nodes. */
const MAX_NAMED = 3;

function ServiceActions({ directory, service }: { directory: string; service: Service }) {
  const { open } = useDialogs();
  const { name, enabled, standby } = service;
  const props = { directory, name };
  const items = [
    { title: "Details and log", onClick: () => open(<ServiceDetails {...props} />) },
    { title: "Edit", onClick: () => open(<EditService {...props} />) },
    ...(enabled
      ? [
          {
            title: "Move",
            isDisabled: standby.length === 0,
            onClick: () => open(<MoveService {...props} standby={standby} />),
          },
          { title: "Stop", onClick: () => open(<ChangeService {...props} change="stop" />) },
        ]
      : []),
    ...(service.state === "running"
      ? []
      : [{ title: "Start", onClick: () => open(<ChangeService {...props} change="start" />) }]),
    { title: "Remove", onClick: () => open(<ChangeService {...props} change="remove" />) },
  ];
  return <RowActions of={name} items={items} />;
}

function ServiceRow({ directory, service }: { directory: string; service: Service }) {
  const { open } = useDialogs();
  const { name, standby } = service;
  return (
    <Tr>
      <Td dataLabel="Service">
        <Button variant="link" isInline onClick={() => open(<ServiceDetails directory={directory} name={name} />)}>
          <Name>{name}</Name>
        </Button>
      </Td>
      <Td dataLabel="State">
        <StateLabel severity={severityOfService(service)}>{service.state}</StateLabel>
      </Td>
      <Td dataLabel="Node">
        <Name>{service.node || "-"}</Name>
      </Td>
      <Td dataLabel="Standby">
        <Name>{standby.length > MAX_NAMED ? `${standby.length} nodes` : standby.join(", ") || "none"}</Name>
      </Td>
      <Td dataLabel="Problems" className="multiline">
        <Name>{service.problems.join("\n") || "-"}</Name>
      </Td>
      <Td isActionCell>
        <ServiceActions directory={directory} service={service} />
      </Td>
    </Tr>
  );
}

function Services({ directory, services }: { directory: string; services: Service[] }) {
  if (services.length === 0)
    return (
      <Empty title="There are no services">
        A service, such as a web server, runs on one of the nodes that mount with the “services” option.
      </Empty>
    );
  return (
    <Table aria-label="Services" variant="compact">
      <TableHeader titles={["Service", "State", "Node", "Standby", "Problems"]} actions modifier="nowrap" />
      <Tbody>
        {services.map((service) => (
          <ServiceRow key={service.name} directory={directory} service={service} />
        ))}
      </Tbody>
    </Table>
  );
}

export function ServicesTab({ directory }: { directory: string }) {
  const { open } = useDialogs();
  const polled = usePoll(["corral", "service", "list", "--json", `--mount=${directory}`], SERVICES_MS);
  const readOnly = at(polled.reply, "runs_services") === false;
  return (
    <>
      <div className="with-button">
        <Title headingLevel="h2" size="lg">
          Failover services
        </Title>
        <Button
          variant="secondary"
          isDisabled={!polled.reply || readOnly}
          onClick={() => open(<AddService directory={directory} />)}
        >
          Add service
        </Button>
      </div>
      {readOnly && (
        <Alert
          isInline
          isPlain
          variant="info"
          title="This mount lacks the option “services”, so this host can neither run nor change them."
        />
      )}
      <WithReply polled={polled}>
        {(reply) =>
          text(reply, "trouble") ? (
            <Alert isInline variant="danger" title="The services cannot be read">
              {text(reply, "trouble")}
            </Alert>
          ) : (
            <Services directory={directory} services={readServices(reply)} />
          )
        }
      </WithReply>
    </>
  );
}
