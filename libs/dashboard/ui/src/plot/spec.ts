// What a plot shows, independent of how it is drawn.
import type { Value } from "../model/format";

export interface Line {
  name: string;
  /** A colour token, such as --c1. */
  colour: string;
  values: (number | null)[];
  dash?: number[];
}

/** An event: a vertical line, with a band up to `until` if it has a duration. */
export interface Mark {
  label: string;
  colour: string;
  at: number;
  until: number | null;
}

export interface PlotSpec {
  title: string;
  lines: Line[];
  format: (value: Value) => string;
  stacked?: boolean;
  /** The axis reaches at least this value, so that noise does not look like an incident. */
  minimumTop?: number;
}

/** What the plots of a page share. */
export interface Timeline {
  times: number[];
  marks: Mark[];
}

/** The height of each line. In a stack, an unknown value adds nothing, and a gap is where all are unknown. */
export function heights({ lines, stacked }: PlotSpec): (number | null)[][] {
  let below: (number | null)[] = [];
  return lines.map(({ values }) => {
    if (!stacked) return values;
    below = values.map((value, index) => (value == null ? (below[index] ?? null) : value + (below[index] ?? 0)));
    return below;
  });
}
