// Draws a plot with uPlot.
import uPlot from "uplot";
import { clock, clockSeconds, DAY_MS, weekday } from "../model/format";
import { heights, type PlotSpec, type Timeline } from "./spec";

export const HEIGHT = 136;
/** The width of the value axis. */
export const GUTTER = 56;

export interface Drawing extends PlotSpec, Timeline {}

type Palette = (token: string) => string;

/** A canvas does not know custom properties, so the browser resolves each token on an element. */
function palette(element: HTMLElement): Palette {
  const colours = new Map<string, string>();
  return (token) => {
    if (!colours.has(token)) {
      element.style.color = `var(${token})`;
      colours.set(token, getComputedStyle(element).color);
    }
    return colours.get(token) ?? "";
  };
}

/** The last line is drawn first, so that lower areas of a stack cover the higher ones. */
export const dataOf = (drawing: Drawing): uPlot.AlignedData => [drawing.times, ...heights(drawing).reverse()];

function drawMarks(plot: uPlot, { marks }: Drawing, colour: Palette): void {
  const { ctx, bbox } = plot;
  const x = (ms: number) => Math.min(bbox.left + bbox.width - 1, Math.max(bbox.left, plot.valToPos(ms, "x", true)));
  ctx.save();
  for (const mark of marks) {
    ctx.fillStyle = colour(mark.colour);
    ctx.globalAlpha = 0.09;
    ctx.fillRect(x(mark.at), bbox.top, x(mark.until ?? mark.at) - x(mark.at), bbox.height);
    ctx.globalAlpha = 0.8;
    ctx.fillRect(x(mark.at), bbox.top, uPlot.pxRatio, bbox.height);
  }
  ctx.restore();
}

/** Writes the name of each line where it has the most room, so that nobody has to tell colours apart. */
function drawNames(plot: uPlot, drawing: Drawing, colour: Palette, font: string): void {
  const { ctx } = plot;
  const scale = uPlot.pxRatio;
  const tops = heights(drawing);
  const y = (line: number, index: number) => plot.valToPos(tops[line]?.[index] ?? 0, "y", true);
  const candidates = [0.9, 0.7, 0.5, 0.3, 0.1].map((part) => Math.round(part * (drawing.times.length - 1)));
  ctx.save();
  Object.assign(ctx, { font: `600 ${11 * scale}px ${font}`, textAlign: "center", textBaseline: "middle" });
  drawing.lines.forEach(({ name }, line) => {
    const room = (index: number) => y(line - 1, index) - y(line, index);
    const best = candidates.reduce((a, b) => (room(b) > room(a) * 1.3 ? b : a));
    if (room(best) < 16 * scale) return;
    const width = ctx.measureText(name).width + 8 * scale;
    const centre = Math.min(plot.valToPos(drawing.times[best] ?? 0, "x", true), ctx.canvas.width - width / 2);
    const middle = y(line, best) + (drawing.stacked ? room(best) / 2 : 0);
    ctx.fillStyle = colour("--page");
    ctx.fillRect(centre - width / 2, middle - 7 * scale, width, 14 * scale);
    ctx.fillStyle = colour("--ink");
    ctx.fillText(name, centre, middle);
  });
  ctx.restore();
}

function axes(format: PlotSpec["format"], colour: Palette, font: string): uPlot.Axis[] {
  const both = { stroke: colour("--ink-2"), font: `11px ${font}`, ticks: { show: false } };
  const label = (ms: number, step: number) =>
    step < 60_000 ? clockSeconds(ms) : step >= DAY_MS || clock(ms) === "00:00" ? weekday(ms) : clock(ms);
  const fits = (plot: uPlot, ms: number) => plot.valToPos(ms, "x") < plot.width - GUTTER - 26;
  return [
    {
      ...both,
      size: 22,
      space: 76,
      grid: { show: false },
      values: (plot, ticks, _axis, _space, step) => ticks.map((ms) => (fits(plot, ms) ? label(ms, step) : "")),
    },
    {
      ...both,
      size: GUTTER,
      space: 32,
      grid: { stroke: colour("--line"), width: 1 },
      values: (_, ticks) => ticks.map((tick) => format(tick)),
    },
  ];
}

/** `current` gives the latest values. The set of lines and the theme are fixed for the life of the plot. */
export function createPlot(element: HTMLElement, width: number, current: () => Drawing): uPlot {
  const { lines, stacked, format, minimumTop = 1 } = current();
  const colour = palette(element);
  const font = getComputedStyle(element).fontFamily;
  const series = lines.toReversed().map((line): uPlot.Series => ({
    stroke: colour(stacked ? "--page" : line.colour),
    fill: stacked ? colour(line.colour) : undefined,
    width: stacked ? 0.5 : 1.6,
    dash: line.dash?.map((length) => length * uPlot.pxRatio),
    points: { show: false, size: 4, stroke: colour(line.colour), fill: colour(line.colour), filter: isolatedPoints },
  }));
  const annotate = (plot: uPlot) => {
    drawMarks(plot, current(), colour);
    if (lines.length > 1) drawNames(plot, current(), colour, font);
  };
  const options: uPlot.Options = {
    width,
    height: HEIGHT,
    ms: 1,
    padding: [10, 0, 0, 0],
    legend: { show: false },
    cursor: { show: false },
    scales: { y: { range: (_plot, _low, high) => [0, Math.max(minimumTop, high) * 1.08] } },
    axes: axes(format, colour, font),
    series: [{}, ...series],
    hooks: { draw: [annotate] },
  };
  return new uPlot(options, dataOf(current()), element);
}

/** A value between two gaps has no line, so it is drawn as a point. */
function isolatedPoints(plot: uPlot, series: number): number[] {
  const values = Array.from(plot.data[series] ?? []);
  return values.flatMap((value, index) =>
    value != null && values[index - 1] == null && values[index + 1] == null ? [index] : [],
  );
}
