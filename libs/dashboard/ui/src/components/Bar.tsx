// Small drawings beside a number. The number has the meaning, so screen readers skip them.
import type { Value } from "../model/format";
import { clamp, max } from "../model/numbers";

/** A bar from 0 to 1. `before` is drawn as a dashed outline if it differs visibly. */
export function Bar({ value, before, kind = "" }: { value: Value; before?: Value; kind?: "" | "high" | "work" }) {
  return (
    <span class={`bar ${kind}`} aria-hidden="true">
      <i style={{ "--v": clamp(value ?? 0) }} />
      {!!before && Math.abs(before - (value ?? 0)) > 0.02 && <i class="was" style={{ "--v": clamp(before) }} />}
    </span>
  );
}

export function Sparkline({ values, alarming }: { values: Value[]; alarming?: boolean }) {
  const known = values.slice(values.findIndex((value) => value != null));
  const most = max(known) || 1;
  const steps = known.map((value, index) => {
    if (value == null) return "";
    const x = (92 * index) / Math.max(1, known.length - 1);
    return `${known[index - 1] == null ? "M" : "L"}${x.toFixed(1)} ${(21 - (18 * value) / most).toFixed(1)}`;
  });
  return (
    <svg class={alarming ? "spark bad" : "spark"} viewBox="0 0 92 22" aria-hidden="true">
      <path d={steps.join("")} />
    </svg>
  );
}
