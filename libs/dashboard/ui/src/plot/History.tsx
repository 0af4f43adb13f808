// The plots of a page, with the choice of their range and the names of the events in it.
import type { Range } from "../api/routes";
import type { Event, Level, TotalSeries } from "../api/types";
import { Choice, Choices, Note, Panel } from "../components/Layout";
import { useWidth } from "../components/useWidth";
import { dateTime, millis, percent } from "../model/format";
import { clamp, ratio } from "../model/numbers";
import { hrefWith, parameter } from "../state/route";
import { GUTTER } from "./canvas";
import { cursor, Plot } from "./Plot";
import type { Line, PlotSpec, Timeline } from "./spec";
import type { ComponentChildren } from "preact";

const RANGES: Range[] = ["hour", "day", "week"];
const LEVEL_COLOURS: Record<Level, string> = {
  ok: "--ok",
  info: "--ink-3",
  notice: "--work",
  warning: "--warn",
  critical: "--bad",
};
/** The time axis begins with the first value, but has at least this many steps. */
const MIN_STEPS = 24;
const MAX_MARKS = 40;

export const chosenRange = () => RANGES.find((range) => range === parameter("range")) ?? "hour";

export const latencyPlot = (series: Pick<TotalSeries, "p50_ms" | "p90_ms" | "p99_ms">): PlotSpec => ({
  title: "Latency",
  format: millis,
  lines: [
    { name: "p50", colour: "--ink-3", values: series.p50_ms, dash: [2, 3] },
    { name: "p90", colour: "--c1", values: series.p90_ms, dash: [6, 3] },
    { name: "p99", colour: "--ink", values: series.p99_ms },
  ],
});

export const failuresPlot = (failed: Line["values"], all: Line["values"]): PlotSpec => ({
  title: "Failed requests",
  format: percent,
  minimumTop: 0.01,
  lines: [{ name: "", colour: "--bad", values: failed.map((value, index) => ratio(value, all[index])) }],
});

/** Names the events above their lines in two rows, the newest first. A name that finds no room is left out. */
function MarkLabels({ times, marks }: Timeline) {
  const [ref, width] = useWidth();
  const [start, end] = [times[0] ?? 0, times.at(-1) ?? 0];
  const freeUpTo = [Infinity, Infinity];
  const labels = marks.map(({ label, colour, at }) => {
    const x = clamp((at - start) / (end - start)) * width;
    const length = Math.min(width / 2, label.length * 7 + 16);
    const flipped = x + length > width;
    const left = flipped ? x - length : x;
    const row = freeUpTo.findIndex((limit) => left + length < limit);
    if (row < 0) return null;
    freeUpTo[row] = left;
    return (
      <span class={flipped ? "flipped" : ""} style={{ left: `${x}px`, "--row": row, "--colour": `var(${colour})` }}>
        {label}
      </span>
    );
  });
  return (
    <div ref={ref} class="marks" style={{ marginLeft: `${GUTTER}px` }}>
      {labels}
    </div>
  );
}

interface Props {
  series: Pick<TotalSeries, "start_ms" | "step_ms" | "failed_rps">;
  plots: PlotSpec[];
  events: Event[];
}

export function Plots({ series: { start_ms, step_ms, failed_rps }, plots, events }: Props) {
  const first = failed_rps.findIndex((value) => value !== null);
  if (first < 0) return <Note>Nothing is recorded for this range yet.</Note>;
  const skip = clamp(failed_rps.length - MIN_STEPS, 0, first);
  // The newest step may not be recorded yet.
  const end = failed_rps.at(-1) === null ? -1 : undefined;
  const times = failed_rps.map((_, index) => start_ms + index * step_ms).slice(skip, end);
  const marks = events
    .map(({ mark, level, at_ms, until_ms }) => ({
      label: mark ?? "",
      colour: LEVEL_COLOURS[level],
      at: at_ms,
      until: until_ms === null ? Infinity : (until_ms ?? null),
    }))
    .filter((mark) => mark.label && (mark.until ?? mark.at) >= (times[0] ?? 0))
    .slice(0, MAX_MARKS);
  const trimmed = (line: Line) => ({ ...line, values: line.values.slice(skip, end) });
  return (
    <div>
      {marks.length > 0 && <MarkLabels times={times} marks={marks} />}
      {plots.map((plot) => (
        <Plot key={plot.title} drawing={{ ...plot, lines: plot.lines.map(trimmed), times, marks }} />
      ))}
    </div>
  );
}

const CursorTime = () => <small class="cursor-time">{cursor.value !== null && dateTime(cursor.value)}</small>;

export function History({ children }: { children: ComponentChildren }) {
  const choices = RANGES.map((range) => (
    <Choice href={hrefWith({ range })} current={range === chosenRange()}>
      {range}
    </Choice>
  ));
  return (
    <Panel
      title={`Last ${chosenRange()}`}
      more={
        <>
          <CursorTime />
          <Choices label="Range">{choices}</Choices>
        </>
      }
    >
      {children}
    </Panel>
  );
}
