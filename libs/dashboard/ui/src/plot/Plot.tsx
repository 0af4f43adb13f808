// A plot with its legend. All plots of a page show the values at one cursor, which the pointer or the keyboard moves.
import { signal } from "@preact/signals";
import { useLayoutEffect, useRef } from "preact/hooks";
import type uPlot from "uplot";
import { useWidth } from "../components/useWidth";
import { dateTime } from "../model/format";
import { clamp } from "../model/numbers";
import { isDark } from "../state/preferences";
import { createPlot, dataOf, GUTTER, HEIGHT, type Drawing } from "./canvas";

/** The time at the cursor. Without one, legends show the latest values. */
export const cursor = signal<number | null>(null);

const STEPS: Record<string, number> = {
  ArrowLeft: -1,
  ArrowRight: 1,
  PageDown: -12,
  PageUp: 12,
  Home: -Infinity,
  End: Infinity,
};

function Canvas({ drawing }: { drawing: Drawing }) {
  const [ref, width] = useWidth();
  const plot = useRef<uPlot | undefined>(undefined);
  const latest = useRef(drawing);
  const appearance = [isDark.value, ...drawing.lines.map((line) => line.colour)].join();
  latest.current = drawing;
  useLayoutEffect(() => {
    plot.current = ref.current && width > GUTTER ? createPlot(ref.current, width, () => latest.current) : undefined;
    return () => plot.current?.destroy();
  }, [ref, width, appearance]);
  useLayoutEffect(() => plot.current?.setData(dataOf(drawing)), [drawing]);
  return <div ref={ref} class="canvas" style={{ height: `${HEIGHT}px` }} />;
}

function Legend({ drawing, index }: { drawing: Drawing; index: number }) {
  return (
    <figcaption>
      <strong>{drawing.title}</strong>
      <span class="keys">
        {drawing.lines.map((line) => (
          <span class={line.dash ? "key dashed" : "key"}>
            {line.name && <i style={{ "--colour": `var(${line.colour})` }} />}
            {line.name} <b>{drawing.format(line.values[index])}</b>
          </span>
        ))}
      </span>
    </figcaption>
  );
}

export function Plot({ drawing }: { drawing: Drawing }) {
  const { times, lines, format, title } = drawing;
  const last = times.length - 1;
  const at = times.indexOf(cursor.value ?? NaN);
  const index = at < 0 ? last : at;
  const move = (to: number) => (cursor.value = times[clamp(Math.round(to), 0, last)] ?? null);
  const leave = () => (cursor.value = null);
  const onKeyDown = (event: KeyboardEvent) => {
    const step = STEPS[event.key];
    if (!step || event.altKey) return;
    event.preventDefault();
    move(index + step);
  };
  const values = lines.map((line) => `${line.name} ${format(line.values[index])}`).join(", ");
  return (
    <figure class="plot">
      <Legend drawing={drawing} index={index} />
      <div class="area">
        <Canvas drawing={drawing} />
        <div
          class="cursor"
          style={{ left: `${GUTTER}px` }}
          role="slider"
          tabIndex={0}
          aria-label={title}
          aria-valuemin={0}
          aria-valuemax={last}
          aria-valuenow={index}
          aria-valuetext={`${dateTime(times[index] ?? 0)}: ${values}`}
          onKeyDown={onKeyDown}
          onFocus={() => move(index)}
          onBlur={leave}
          onPointerLeave={leave}
          onPointerMove={(event) => move((event.offsetX / event.currentTarget.clientWidth) * last)}
        >
          {at >= 0 && <i style={{ "--at": at / last }} />}
        </div>
      </div>
    </figure>
  );
}
