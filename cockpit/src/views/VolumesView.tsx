import {
  Button,
  Card,
  CardBody,
  CardFooter,
  CardHeader,
  CardTitle,
  Flex,
  FlexItem,
  Gallery,
  Title,
} from "@patternfly/react-core";
import { CreateVolume } from "../dialogs/CreateVolume";
import { useDialogs } from "../dialogs/context";
import { MountVolume } from "../dialogs/volume";
import { type Status, countStates, describeCounts, readStatus, verdict } from "../model/status";
import type { Volume } from "../model/volumes";
import { type Polled, usePoll } from "../poll";
import { WithReply, Facts, StateLabel, Name, Empty } from "./parts";

const MOUNTED_MS = 3000;
const UNMOUNTED_MS = 15_000;

function VolumeFacts({ volume, status }: { volume: Volume; status: Status | null }) {
  const facts: [string, string][] = [
    ["Mounted at", volume.mounted ? volume.target : volume.wanted ? `not mounted (${volume.wanted} in /etc/fstab)` : "not mounted"],
    ["Device", volume.device],
  ];
  if (status?.votes)
    facts.push(["Nodes", describeCounts(countStates(status.nodes)) || "none"]);
  return <Facts facts={facts} isHorizontal />;
}

function VolumeCard({ volume }: { volume: Volume }) {
  const { open } = useDialogs();
  const polled = usePoll(["corral", "status", "--json", volume.target], volume.mounted ? MOUNTED_MS : UNMOUNTED_MS);
  const status = polled.reply === undefined ? null : readStatus(polled.reply);
  const { word, severity } = status ? verdict(status) : { word: polled.error ? "No response" : "Loading", severity: "info" as const };
  return (
    <Card isFullHeight component="article">
      <CardHeader actions={{ actions: <StateLabel severity={severity}>{word}</StateLabel>, hasNoOffset: true }}>
        <CardTitle component="h2">
          <Button variant="link" isInline onClick={() => window.cockpit.location.go([volume.target])}>
            <Name>{status?.name || volume.target}</Name>
          </Button>
        </CardTitle>
      </CardHeader>
      <CardBody>
        <VolumeFacts volume={volume} status={status} />
      </CardBody>
      {!volume.mounted && (
        <CardFooter>
          <Button variant="secondary" onClick={() => open(<MountVolume volume={volume} />)}>
            Mount
          </Button>
        </CardFooter>
      )}
    </Card>
  );
}

export function VolumesView({ volumes, mounts }: { volumes: Volume[]; mounts: Polled }) {
  const { open } = useDialogs();
  return (
    <>
      <Flex className="above">
        <FlexItem grow={{ default: "grow" }}>
          <Title headingLevel="h1">Corral volumes</Title>
        </FlexItem>
        <FlexItem>
          <Button onClick={() => open(<CreateVolume />)}>Create volume</Button>{" "}
          <Button variant="secondary" onClick={() => open(<MountVolume />)}>
            Mount volume
          </Button>
        </FlexItem>
      </Flex>
      <WithReply polled={mounts}>
        {() =>
          volumes.length === 0 ? (
            <Empty title="This host has no Corral volume">
              Create a volume on a shared disk, or mount an existing one.
            </Empty>
          ) : (
            <Gallery hasGutter minWidths={{ default: "min(100%, 22rem)" }}>
              {volumes.map((volume) => (
                <VolumeCard key={volume.target} volume={volume} />
              ))}
            </Gallery>
          )
        }
      </WithReply>
    </>
  );
}
