import { Chart, ChartArea, ChartAxis, ChartBar, ChartGroup, ChartThemeColor } from "@patternfly/react-charts/victory";
import { Card, CardBody, CardHeader, CardTitle } from "@patternfly/react-core";
import { type ReactNode, useEffect, useRef, useState } from "react";
import { countReplays, readEvents } from "../model/events";
import { HISTORY_MS, type Sample } from "../model/rates";
import { usePoll } from "../poll";
import { bytes, count } from "../format";

const EVENTS_MS = 3000;
const REPLAY_PARTS = 30;
const HEIGHT = 180;
const MINUTES = HISTORY_MS / 60_000;

interface Point {
  /** Minutes from the left edge of the chart. */
  x: number;
  y: number;
}

interface Figure {
  title: string;
  now: string;
  /** The points of each line. */
  lines: Point[][];
  /** The legend, if there are several lines. */
  names?: string[];
  bars?: boolean;
  /** The smallest maximum of the y axis. It keeps zero at the bottom while the volume is idle. */
  least: number;
}

/** Charts need their width in pixels. */
function useWidth() {
  const place = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useEffect(() => {
    if (!place.current) return;
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry?.contentRect.width ?? 0)));
    observer.observe(place.current);
    return () => observer.disconnect();
  }, []);
  return { place, width };
}

function ago(minute: number): string {
  return minute === MINUTES ? "now" : `${minute - MINUTES} min`;
}

/** Replays are counted in whole numbers. */
function wholeNumbers(value: number): string {
  return Number.isInteger(value) ? value.toLocaleString("en") : "";
}

function drawn({ lines, bars }: Figure): ReactNode {
  if (bars) return <ChartBar data={lines[0]} barWidth={6} />;
  return lines.map((points, index) => <ChartArea key={index} data={points} />);
}

function Drawing({ figure }: { figure: Figure }) {
  const { place, width } = useWidth();
  const highest = Math.max(figure.least, ...figure.lines.flat().map((point) => point.y));
  return (
    <div ref={place} style={{ blockSize: HEIGHT }}>
      {width > 0 && (
        <Chart
          ariaTitle={`${figure.title}: ${figure.now}`}
          height={HEIGHT}
          width={width}
          padding={{ left: 60, right: 12, top: 10, bottom: figure.names ? 60 : 30 }}
          legendData={figure.names?.map((name) => ({ name }))}
          legendPosition="bottom"
          domain={{ x: [0, MINUTES], y: [0, highest * 1.1] }}
          themeColor={ChartThemeColor.multiOrdered}
        >
          <ChartAxis tickValues={[1, 3, MINUTES]} tickFormat={ago} />
          <ChartAxis dependentAxis showGrid tickCount={3} tickFormat={figure.bars ? wholeNumbers : (value: number) => value.toLocaleString("en")} />
          <ChartGroup>{drawn(figure)}</ChartGroup>
        </Chart>
      )}
    </div>
  );
}

function FigureCard({ figure }: { figure: Figure }) {
  return (
    <Card isCompact>
      <CardHeader>
        <CardTitle component="h2">{figure.title}</CardTitle>
        {figure.now}
      </CardHeader>
      <CardBody>
        <Drawing figure={figure} />
      </CardBody>
    </Card>
  );
}

function figuresOf(samples: Sample[], replays: number[], nowMs: number): Figure[] {
  const line = (value: (sample: Sample) => number) =>
    samples.map((sample) => ({ x: MINUTES + (sample.timeMs - nowMs) / 60_000, y: value(sample) }));
  const last = samples.at(-1);
  const throughput = last ? `; reads ${bytes(last.readBytes)}/s, writes ${bytes(last.writtenBytes)}/s` : "";
  return [
    {
      title: "Operations per second",
      now: `${(last?.operations ?? 0).toFixed(0)} now${throughput}`,
      lines: [line((sample) => sample.operations)],
      least: 10,
    },
    {
      title: "Latency (ms)",
      now: `${(last?.meanMs ?? 0).toFixed(2)} on average, 99% below ${(last?.p99Ms ?? 0).toFixed(2)}`,
      lines: [line((sample) => sample.p99Ms), line((sample) => sample.meanMs)],
      names: ["99th percentile", "average"],
      least: 1,
    },
    {
      title: "Glock hand-overs per second",
      now: `${(last?.handOvers ?? 0).toFixed(0)} now`,
      lines: [line((sample) => sample.handOvers)],
      least: 10,
    },
    {
      title: "Journals replayed",
      now: `${count(replays.reduce((sum, one) => sum + one, 0), "journal")} in the last 5 minutes`,
      lines: [replays.map((y, index) => ({ x: ((index + 0.5) * MINUTES) / REPLAY_PARTS, y }))],
      bars: true,
      least: 1,
    },
  ];
}

export function ActivityTab({ directory, samples }: { directory: string; samples: Sample[] }) {
  const { reply } = usePoll(["corral", "events", "--json", directory], EVENTS_MS);
  const now = samples.at(-1)?.timeMs ?? Date.now();
  const replays = countReplays(readEvents(reply), now, HISTORY_MS, REPLAY_PARTS);
  return (
    <div className="figures">
      {figuresOf(samples, replays, now).map((figure) => (
        <FigureCard key={figure.title} figure={figure} />
      ))}
    </div>
  );
}
