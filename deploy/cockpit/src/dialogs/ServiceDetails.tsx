/** Shows a service's state, its definition and its log. */
import { Alert, Button, Modal, ModalBody, ModalFooter, ModalHeader, Title } from "@patternfly/react-core";
import { type UIEvent, useLayoutEffect, useRef } from "react";
import { dateTime } from "../format";
import { texts } from "../json";
import {
  type Definition,
  type LogLine,
  readDefinition,
  readLog,
  readService,
  severityOfService,
} from "../model/services";
import { usePoll } from "../poll";
import { type Fact, Facts, Name, StateLabel, WithReply } from "../views/parts";
import { useDialogs } from "./context";
import { EditService } from "./services";

const DETAILS_MS = 3000;
const LOG_LINES = 500;

function factsOf(definition: Definition): Fact[] {
  const code = (script: string) => <code className="script">{script}</code>;
  const schedule = `every ${definition["check-interval"]} s; failover after ${definition["check-failures"]} failures`;
  return [
    definition.unit ? ["Unit", definition.unit] : ["Command", code(definition.command)],
    ["Addresses", `${definition.address || "none"}${definition.interface && ` on ${definition.interface}`}`],
    ["Preferred nodes", definition.prefer || "none"],
    [
      "Health check",
      definition.check ? (
        <>
          {code(definition.check)}
          {schedule}
        </>
      ) : (
        "none"
      ),
    ],
    ["Time limits", `${definition["start-limit"]} s to start, ${definition["stop-limit"]} s to stop`],
  ];
}

function Summary({ reply }: { reply: unknown }) {
  const service = readService(reply);
  const definition = readDefinition(reply);
  const state = (
    <>
      <StateLabel severity={severityOfService(service)}>{service.state}</StateLabel>{" "}
      {service.node && (
        <>
          on <Name>{service.node}</Name>
        </>
      )}
    </>
  );
  const unready = service.unready.map(([node, reason]) => `${node}: ${reason}`).join("\n");
  const facts: Fact[] = [
    ["State", state],
    ["Standby nodes", service.standby.join(", ") || "none"],
  ];
  if (unready) facts.push(["Cannot run on", <span className="multiline">{unready}</span>]);
  return (
    <>
      {service.problems.map((problem) => (
        <Alert key={problem} isInline isPlain variant="warning" title={problem} />
      ))}
      <Facts
        facts={[...facts, ...(definition ? factsOf(definition) : [])]}
        isHorizontal
        horizontalTermWidthModifier={{ sm: "16ch" }}
      />
    </>
  );
}

/** Follows the end of the log, unless the user has scrolled up. */
function Log({ lines }: { lines: LogLine[] }) {
  const box = useRef<HTMLDivElement>(null);
  const follows = useRef(true);
  useLayoutEffect(() => {
    if (follows.current) box.current?.scrollTo({ top: box.current.scrollHeight });
  });
  const onScroll = ({ currentTarget: log }: UIEvent) => {
    follows.current = log.scrollHeight - log.scrollTop - log.clientHeight < 5;
  };
  if (lines.length === 0) return <p>The service has written no output.</p>;
  return (
    <div ref={box} className="log" role="log" aria-label="Service log" tabIndex={0} onScroll={onScroll}>
      {lines.map((line, index) => (
        <div key={index}>
          <span className="subtle">
            {dateTime(line.timeMs)} <Name>{line.node}</Name>
          </span>{" "}
          <Name>{line.text}</Name>
        </div>
      ))}
    </div>
  );
}

export function ServiceDetails({ directory, name }: { directory: string; name: string }) {
  const { open, close } = useDialogs();
  const target = ["--json", `--mount=${directory}`, "--", name];
  const service = usePoll(["corral", "service", "show", ...target], DETAILS_MS);
  const log = usePoll(["corral", "service", "logs", "-n", String(LOG_LINES), ...target], DETAILS_MS);
  return (
    <Modal isOpen variant="large" onClose={close} aria-labelledby="dialog-title">
      <ModalHeader title={`Service ${name}`} labelId="dialog-title" />
      <ModalBody>
        <div className="stack">
          <WithReply polled={service}>{(reply) => <Summary reply={reply} />}</WithReply>
          <Title headingLevel="h2" size="lg">
            Log
          </Title>
          <WithReply polled={log}>
            {(reply) => (
              <>
                {texts(reply, "unreachable").map((node) => (
                  <Alert
                    key={node}
                    isInline
                    isPlain
                    variant="warning"
                    title={`The lines of ${node} are missing: it does not respond.`}
                  />
                ))}
                <Log lines={readLog(reply)} />
              </>
            )}
          </WithReply>
        </div>
      </ModalBody>
      <ModalFooter>
        <Button variant="secondary" onClick={() => open(<EditService directory={directory} name={name} />)}>
          Edit
        </Button>
        <Button variant="link" onClick={close}>
          Close
        </Button>
      </ModalFooter>
    </Modal>
  );
}
