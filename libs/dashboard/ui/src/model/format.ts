// Numbers with their units, times, and lists in sentences. An unknown value is a dash, never a zero.

export type Value = number | null | undefined;

export const DASH = "–";
export const DAY_MS = 86_400_000;
/** A narrow space that does not break. */
const SPACE = "\u202f";
const NUMBERS = [0, 1, 2].map(
  (digits) => new Intl.NumberFormat("en-US", { minimumFractionDigits: digits, maximumFractionDigits: digits }),
);

export const number = (value: Value, digits = 0) => (value == null ? DASH : (NUMBERS[digits]?.format(value) ?? DASH));

/** Values below ten keep one decimal. */
export function amount(value: Value): string {
  if (value && value < 0.05) return "<0.1";
  return number(value, value && value < 9.95 ? 1 : 0);
}

export const rate = (rps: Value) => (rps == null ? DASH : `${amount(rps)}/s`);

export function percent(ratio: Value, digits?: number): string {
  if (ratio == null) return DASH;
  const value = ratio * 100;
  if (digits === undefined && value > 0 && value < 0.005) return `<0.01${SPACE}%`;
  return `${number(value, digits ?? (value === 0 || value >= 9.95 ? 0 : value < 0.995 ? 2 : 1))}${SPACE}%`;
}

/** A percentage as it was configured: 99.995 % is not rounded to 100 %. */
export const exactPercent = (ratio: number) => `${Number((ratio * 100).toPrecision(9))}${SPACE}%`;

export function millis(ms: Value): string {
  if (ms == null) return DASH;
  return ms < 999.5 ? `${amount(ms)}${SPACE}ms` : `${amount(ms / 1000)}${SPACE}s`;
}

export const micros = (us: Value) => (us == null ? DASH : us < 1000 ? `${number(us)}${SPACE}µs` : millis(us / 1000));

export function throughput(bytesPerSecond: Value): string {
  if (bytesPerSecond == null) return DASH;
  const bits = bytesPerSecond * 8;
  const [prefix, size] = bits >= 1e9 ? ["G", 1e9] : bits >= 1e6 ? ["M", 1e6] : ["k", 1e3];
  return `${amount(bits / size)}${SPACE}${prefix}bit/s`;
}

/** The units are decimal, like the GB of prices. */
export function bytes(count: number): string {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, count)) / 3));
  return `${number(count / 1000 ** power, power ? 1 : 0)}${SPACE}${["B", "kB", "MB", "GB", "TB"][power] ?? ""}`;
}

export const money = (value: Value) => (value && value < 0.005 ? "<0.01" : number(value, 2));

/** A duration in one unit. It is never negative, although the clocks of clusters differ. */
export function duration(ms: number): string {
  if (ms >= 730 * DAY_MS) return `${number(ms / (365 * DAY_MS))} years`;
  const hours = ms >= 5_400_000 || ms === 3_600_000;
  const [unit, size] =
    ms >= 1.5 * DAY_MS ? ["d", DAY_MS] : hours ? ["h", 3_600_000] : ms >= 59_500 ? ["min", 60_000] : ["s", 1000];
  return `${number(Math.max(0, ms) / size)}${SPACE}${unit}`;
}

function dateFormat(options: Intl.DateTimeFormatOptions): (ms: number) => string {
  let format: Intl.DateTimeFormat | undefined;
  return (ms) =>
    Number.isNaN(new Date(ms).getTime()) ? DASH : (format ??= new Intl.DateTimeFormat("en-GB", options)).format(ms);
}

export const clock = dateFormat({ timeStyle: "short" });
export const clockSeconds = dateFormat({ timeStyle: "medium" });
export const weekday = dateFormat({ weekday: "short", day: "numeric" });
export const date = dateFormat({ dateStyle: "medium" });
export const dateTime = dateFormat({ dateStyle: "medium", timeStyle: "long" });

export const plural = (count: number, one: string, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

/** "a, b and c"; a long list ends in "and 7 more". */
export function listed(names: string[], limit = 4): string {
  if (names.length > limit + 1) return `${names.slice(0, limit).join(", ")} and ${names.length - limit} more`;
  return names.length < 2 ? names.join("") : `${names.slice(0, -1).join(", ")} and ${names.slice(-1).join("")}`;
}

/** Makes a sentence of a phrase. A name at its start, such as us-east, keeps its case. */
export function sentence(phrase: string | null): string {
  if (!phrase) return "";
  const text = phrase.replace(/^[a-z](?=[a-z]*([ ,]|$))/, (letter) => letter.toUpperCase());
  return /[.!?]$/.test(text) ? text : `${text}.`;
}
