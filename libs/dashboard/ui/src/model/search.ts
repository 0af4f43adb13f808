// The matching of search and filters.

/** The rows whose text has every word of the query, in any letter case. */
export function matching<T>(rows: T[], query: string, text: (row: T) => string): T[] {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  return rows.filter((row) => words.every((word) => text(row).toLowerCase().includes(word)));
}
