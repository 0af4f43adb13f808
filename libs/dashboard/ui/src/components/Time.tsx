// Moments, relative to the time of the mesh.
import { meshTime } from "../api/routes";
import { DASH, dateTime, duration, type Value } from "../model/format";

export const since = (ms: number) => duration(meshTime.value - ms);

export function Ago({ ms }: { ms: Value }) {
  return ms == null ? (
    <>{DASH}</>
  ) : (
    <time title={dateTime(ms)}>{meshTime.value - ms < 1500 ? "just now" : `${since(ms)} ago`}</time>
  );
}

export function Due({ ms }: { ms: number }) {
  return ms > meshTime.value ? <time title={dateTime(ms)}>in {duration(ms - meshTime.value)}</time> : <Ago ms={ms} />;
}
