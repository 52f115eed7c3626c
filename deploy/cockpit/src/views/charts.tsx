/** Charts of the last minutes. Their right edge is always the present, so old samples move away from it. */
import { Chart, ChartAxis, ChartBar, ChartGroup, ChartLine } from "@patternfly/react-charts/victory";
import { Card, CardBody, CardHeader, CardTitle } from "@patternfly/react-core";
import { useEffect, useRef, useState } from "react";
import { bytes } from "../format";
import { HISTORY_MS, MAX_GAP_MS, type Sample, currentSample } from "../model/rates";
import { Name } from "./parts";

const HEIGHT = 150;
const TICK_MS = 2000;
export const MINUTES = HISTORY_MS / 60_000;

/** These colours follow the theme. */
const COLOURS = ["blue", "orange", "teal", "purple", "green", "yellow", "red", "gray"].map(
  (name) => `var(--pf-t--global--border--color--nonstatus--${name}--clicked)`,
);

interface Point {
  /** Minutes from the left edge of the chart. */
  x: number;
  /** Null interrupts the line. */
  y: number | null;
}

interface Props {
  title: string;
  /** The present value in words. Undefined if it is unknown. */
  current: string | undefined;
  /** Series with a name appear in the legend. */
  series: { name?: string; points: Point[] }[];
  bars?: boolean;
  /** The smallest maximum of the y axis. */
  minScale: number;
  /** Rounds the maximum of the y axis up. */
  roundUp?: (value: number) => number;
  format?: (value: number) => string;
}

export const THROUGHPUT = {
  minScale: 1 << 20,
  roundUp: (value: number) => 2 ** Math.ceil(Math.log2(value)),
  format: (value: number) => `${bytes(value)}/s`,
};

function roundUpDecimal(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 4, 6, 8].find((digit) => digit * power >= value) ?? 10);
}

/** The present time. It advances while no reply arrives. */
export function useNow(): number {
  const [, setTicks] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => window.cockpit.hidden || setTicks((ticks) => ticks + 1), TICK_MS);
    return () => clearInterval(timer);
  }, []);
  return Date.now();
}

export function toPoints(samples: Sample[], nowMs: number, value: (sample: Sample) => number): Point[] {
  const points = samples.flatMap((sample, index) => {
    const x = MINUTES + (sample.timeMs - nowMs) / 60_000;
    const afterGap = sample.timeMs - (samples[index - 1] ?? sample).timeMs > MAX_GAP_MS;
    return [...(afterGap ? [{ x, y: null }] : []), { x, y: value(sample) }];
  });
  return points.filter((point) => point.x >= 0);
}

/** Undefined if no volume has a current sample. */
export function sumOfCurrent(
  histories: Sample[][],
  nowMs: number,
  value: (sample: Sample) => number,
): number | undefined {
  const current = histories.flatMap((samples) => currentSample(samples, nowMs) ?? []);
  return current.length > 0 ? current.reduce((sum, sample) => sum + value(sample), 0) : undefined;
}

/** Charts need their width in pixels. */
function useWidth() {
  const container = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useEffect(() => {
    if (!container.current) return;
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry?.contentRect.width ?? 0)));
    observer.observe(container.current);
    return () => observer.disconnect();
  }, []);
  return { container, width };
}

function describeMinute(minute: number): string {
  return minute === MINUTES ? "now" : `${minute - MINUTES} min`;
}

function colourOf(index: number): string | undefined {
  return COLOURS[index % COLOURS.length];
}

function Plot({
  title,
  series,
  bars,
  minScale,
  roundUp = roundUpDecimal,
  format = (value) => value.toLocaleString("en"),
}: Props) {
  const { container, width } = useWidth();
  const highest = Math.max(minScale, ...series.flatMap(({ points }) => points.map((point) => point.y ?? 0)));
  const scale = roundUp(highest);
  return (
    <div ref={container} style={{ blockSize: HEIGHT }}>
      {width > 0 && (
        <Chart
          ariaTitle={title}
          height={HEIGHT}
          width={width}
          padding={{ left: 84, right: 16, top: 10, bottom: 30 }}
          domain={{ x: [0, MINUTES], y: [0, scale] }}
        >
          <ChartAxis tickValues={[1, 3, MINUTES]} tickFormat={describeMinute} />
          <ChartAxis dependentAxis showGrid tickValues={[scale / 2, scale]} tickFormat={format} />
          <ChartGroup>
            {series.map(({ points }, index) =>
              bars ? (
                <ChartBar key={index} data={points} barWidth={6} style={{ data: { fill: colourOf(index) } }} />
              ) : (
                <ChartLine key={index} data={points} style={{ data: { stroke: colourOf(index) } }} />
              ),
            )}
          </ChartGroup>
        </Chart>
      )}
    </div>
  );
}

export function ChartCard(props: Props) {
  return (
    <Card isCompact component="section" aria-label={props.title}>
      <CardHeader>
        <CardTitle component="h2">{props.title}</CardTitle>
        {props.current ?? "No current sample"}
      </CardHeader>
      <CardBody>
        <Plot {...props} />
        <div className="chart-legend">
          {props.series.map(
            ({ name }, index) =>
              name && (
                <span key={name}>
                  <span className="swatch" style={{ background: colourOf(index) }} /> <Name>{name}</Name>
                </span>
              ),
          )}
        </div>
      </CardBody>
    </Card>
  );
}
