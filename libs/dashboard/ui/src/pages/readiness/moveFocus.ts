// The keys of ARIA's grid pattern, for a table whose first column has no links.
import type { TargetedKeyboardEvent } from "preact";

const PAGE_ROWS = 10;
const STEPS: Record<string, { down?: number; right?: number }> = {
  ArrowUp: { down: -1 },
  ArrowDown: { down: 1 },
  ArrowLeft: { right: -1 },
  ArrowRight: { right: 1 },
  PageUp: { down: -PAGE_ROWS },
  PageDown: { down: PAGE_ROWS },
  Home: { right: -Infinity },
  End: { right: Infinity },
};

const clamp = (value: number, least: number, most: number) => Math.max(least, Math.min(most, value));

export function moveFocus(event: TargetedKeyboardEvent<HTMLTableElement>): void {
  const step = STEPS[event.key];
  const cell = document.activeElement?.closest<HTMLTableCellElement>("td, th");
  const row = cell?.closest("tr");
  // With a modifier, these keys belong to the browser.
  if (!step || !cell || !row || event.altKey || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  const { rows } = event.currentTarget;
  const rowIndex = clamp(row.rowIndex + (step.down ?? 0), 0, rows.length - 1);
  const cellIndex = clamp(cell.cellIndex + (step.right ?? 0), 1, row.cells.length - 1);
  const link = rows[rowIndex]?.cells[cellIndex]?.querySelector("a");
  link?.focus({ preventScroll: true });
  // Unlike `focus`, this keeps the cell clear of the sticky headers.
  link?.scrollIntoView({ block: "nearest", inline: "nearest" });
}
