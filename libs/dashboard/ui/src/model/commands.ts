// Durations as people type them, and commands that can be pasted into a shell.

const UNITS_MS: Record<string, number> = { s: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000 };

/** Reads "90s", "10 min" or "1h30m" as milliseconds. Other text gives null. */
export function parseDuration(text: string): number | null {
  const compact = text.trim().toLowerCase();
  if (compact === "0") return 0;
  if (!/^(\d{1,7} *(s|min|m|h|d) *)+$/.test(compact)) return null;
  return [...compact.matchAll(/(\d+) *([a-z]+)/g)].reduce(
    (ms, [, count, unit = ""]) => ms + Number(count) * (UNITS_MS[unit] ?? 0),
    0,
  );
}

/** A duration as the command line takes it. */
export function durationArgument(ms: number): string {
  if (ms === 0 || ms % 60_000) return `${ms / 1000}s`;
  return ms % 3_600_000 ? `${ms / 60_000}m` : `${ms / 3_600_000}h`;
}

/** The command line writes namespace/name as name.namespace. */
export const serviceArgument = (service: string) => service.split("/").reverse().join(".");

const quoted = (word: string) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`);

/** An isthmus command in which each word is one argument, whatever it contains. */
export const command = (...words: string[]) => ["isthmus", ...words].map(quoted).join(" ");
