import {
  Alert,
  AlertActionLink,
  Breadcrumb,
  BreadcrumbItem,
  Button,
  Dropdown,
  DropdownItem,
  DropdownList,
  Flex,
  FlexItem,
  MenuToggle,
  Tab,
  Tabs,
  Title,
} from "@patternfly/react-core";
import { type ReactElement, useEffect, useState } from "react";
import { useDialogs } from "../dialogs/context";
import { AcknowledgeFencing } from "../dialogs/nodes";
import { AddJournals, FreezeVolume, GrowVolume, MountVolume, ThawVolume, UnmountVolume } from "../dialogs/volume";
import type { Sample } from "../model/rates";
import { type Node, type Status, readStatus, verdict } from "../model/status";
import type { Volume } from "../model/volumes";
import { usePoll } from "../poll";
import { ActivityTab } from "./ActivityTab";
import { EventsTab } from "./EventsTab";
import { NodesTab } from "./NodesTab";
import { QuotasTab } from "./QuotasTab";
import { ServicesTab } from "./ServicesTab";
import { SettingsTab } from "./SettingsTab";
import { SpaceTab } from "./SpaceTab";
import { LocksTab } from "./LocksTab";
import { WithReply, StateLabel, Name } from "./parts";

const STATUS_MS = 2000;

/** Some actions need the volume mounted, and others need it unmounted. */
function actionsFor(volume: Volume, status: Status): [string, ReactElement][] {
  const { target } = volume;
  const both: [string, ReactElement][] = [
    ["Add journals", <AddJournals target={target} />],
    ["Grow", <GrowVolume target={target} />],
  ];
  if (!volume.mounted) return [["Mount", <MountVolume volume={volume} />], ...both];
  return [
    status.frozen ? ["Thaw", <ThawVolume directory={target} />] : ["Freeze", <FreezeVolume directory={target} />],
    ...both,
    ["Unmount", <UnmountVolume directory={target} />],
  ];
}

function Actions({ volume, status }: { volume: Volume; status: Status }) {
  const { open } = useDialogs();
  const [isOpen, setOpen] = useState(false);
  return (
    <Dropdown
      isOpen={isOpen}
      onOpenChange={setOpen}
      onSelect={() => setOpen(false)}
      popperProps={{ position: "end" }}
      shouldFocusToggleOnSelect
      toggle={(reference) => (
        <MenuToggle ref={reference} isExpanded={isOpen} onClick={() => setOpen(!isOpen)}>
          Actions
        </MenuToggle>
      )}
    >
      <DropdownList>
        {actionsFor(volume, status).map(([name, dialog]) => (
          <DropdownItem key={name} onClick={() => open(dialog)}>
            {name}
          </DropdownItem>
        ))}
      </DropdownList>
    </Dropdown>
  );
}

/** The alert links to at most this many nodes. The node table has the action for all. */
const MAX_LINKS = 6;

function WaitForOperator({ target, dead }: { target: string; dead: Node[] }) {
  const { open } = useDialogs();
  const [first, second] = dead;
  if (!first) return null;
  const [subject, hosts] = second ? [`${dead.length} nodes have`, "their hosts are"] : [`${first.name} has`, "its host is"];
  return (
    <Alert
      isInline
      variant="danger"
      title={`${subject} failed. Recovery is blocked until you confirm that ${hosts} powered off.`}
      actionLinks={dead.slice(0, MAX_LINKS).map(({ slot, name }) => (
        <AlertActionLink key={slot} onClick={() => open(<AcknowledgeFencing target={target} node={name} />)}>
          Confirm fencing{second && <> of <Name>{name}</Name></>}
        </AlertActionLink>
      ))}
    />
  );
}

function Troubles({ volume, status }: { volume: Volume; status: Status }) {
  const { open } = useDialogs();
  return (
    <div className="troubles">
      {status.lost && (
        <Alert isInline variant="danger" title="The volume is unavailable on this host">
          {status.lost}
        </Alert>
      )}
      {status.frozen && (
        <Alert
          isInline
          variant="info"
          title={status.frozen}
          actionLinks={
            volume.mounted && (
              <AlertActionLink onClick={() => open(<ThawVolume directory={volume.target} />)}>Thaw</AlertActionLink>
            )
          }
        />
      )}
      <WaitForOperator target={volume.target} dead={status.nodes.filter((node) => node.waitsForOperator)} />
      {status.problems.map((problem) => (
        <Alert key={problem} isInline variant="warning" title={problem} />
      ))}
    </div>
  );
}

function Head({ volume, status }: { volume: Volume; status: Status }) {
  const { word, severity } = verdict(status);
  return (
    <Flex className="above" columnGap={{ default: "columnGapMd" }}>
      <FlexItem>
        <Title headingLevel="h1">
          <Name>{status.name}</Name>
        </Title>
      </FlexItem>
      <FlexItem grow={{ default: "grow" }}>
        <StateLabel severity={severity}>{word}</StateLabel> {!volume.mounted && "not mounted on this host"}
      </FlexItem>
      <Actions volume={volume} status={status} />
    </Flex>
  );
}

function tabsOf(volume: Volume, status: Status, activity: Sample[]): [string, string, ReactElement][] {
  const { target } = volume;
  const always: [string, string, ReactElement][] = [
    ["nodes", "Nodes", <NodesTab target={target} status={status} />],
    ["space", "Space", <SpaceTab target={target} />],
    ["quotas", "Quotas", <QuotasTab target={target} />],
    ["settings", "Settings", <SettingsTab target={target} status={status} />],
  ];
  if (!volume.mounted) return always;
  const [nodes, ...others] = always as [(typeof always)[0], ...typeof always];
  return [
    nodes,
    ["waiting", "Locks", <LocksTab directory={target} status={status} />],
    ["activity", "Activity", <ActivityTab directory={target} samples={activity} />],
    ["events", "Events", <EventsTab directory={target} />],
    ["services", "Services", <ServicesTab directory={target} />],
    ...others,
  ];
}

/** On a phone, not all tabs fit on the screen. */
function showSelectedTab(): void {
  document.querySelector("[role=tab][aria-selected=true]")?.scrollIntoView({ block: "nearest", inline: "center" });
}

export function VolumeView({ volume, tab, activity }: { volume: Volume; tab: string; activity: Sample[] }) {
  const polled = usePoll(["corral", "status", "--json", volume.target], STATUS_MS);
  const isShown = polled.reply !== undefined;
  useEffect(showSelectedTab, [tab, isShown]);
  return (
    <>
      <Breadcrumb>
        <BreadcrumbItem>
          <Button variant="link" isInline onClick={() => window.cockpit.location.go([])}>
            Corral volumes
          </Button>
        </BreadcrumbItem>
        <BreadcrumbItem isActive>
          <Name>{volume.target}</Name>
        </BreadcrumbItem>
      </Breadcrumb>
      <WithReply polled={polled}>
        {(reply) => {
          const status = readStatus(reply);
          return (
            <>
              <Head volume={volume} status={status} />
              <Troubles volume={volume} status={status} />
              <Tabs
                activeKey={tab}
                aria-label="Volume details"
                onSelect={(_, chosen) => window.cockpit.location.go([volume.target, String(chosen)])}
                mountOnEnter
                unmountOnExit
              >
                {tabsOf(volume, status, activity).map(([key, title, view]) => (
                  <Tab key={key} eventKey={key} title={title}>
                    <div className="tab">{view}</div>
                  </Tab>
                ))}
              </Tabs>
            </>
          );
        }}
      </WithReply>
    </>
  );
}
