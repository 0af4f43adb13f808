// Tables and lists of any length: the first rows are shown, and the others on request.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { number, type Value } from "../model/format";
import { hrefWith, parameter } from "../state/route";
import { Note } from "./Layout";

const MORE_ROWS = 100;

/** The first rows, and the button that shows more of them. */
export function useFirst<T>(rows: T[], initial: number) {
  const [limit, setLimit] = useState(initial);
  const more = rows.length > limit && (
    <p class="buttons rest">
      <button type="button" onClick={() => setLimit(limit + MORE_ROWS)}>
        Show more
      </button>
      <small>
        {number(limit)} of {number(rows.length)}
      </small>
    </p>
  );
  return [rows.slice(0, limit), more] as const;
}

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  numeric?: boolean;
  /** A phone leaves the column out. */
  optional?: boolean;
  /** Lets the user sort by this value, the largest first. */
  sortBy?: (row: T) => Value;
}

interface Props<T> {
  label: string;
  /** The first column has the row headers. */
  columns: Column<T>[];
  rows: T[];
  rowKey: (row: T) => string;
  empty: ComponentChildren;
  limit?: number;
}

const classOf = <T,>(column: Column<T>) => `${column.numeric ? "n" : ""} ${column.optional ? "optional" : ""}`;

function Header<T>({ column }: { column: Column<T> }) {
  const sorted = parameter("sort") === column.title;
  return (
    <th role="columnheader" scope="col" class={classOf(column)} aria-sort={sorted ? "descending" : undefined}>
      {column.sortBy ? <a href={hrefWith({ sort: sorted ? null : column.title })}>{column.title}</a> : column.title}
    </th>
  );
}

/** Roles are explicit, because browsers drop them when a phone's styles fold the rows. */
export function Table<T>({ label, columns, rows, rowKey, empty, limit = 40 }: Props<T>) {
  const by = columns.find((column) => column.title === parameter("sort"))?.sortBy;
  const [first, more] = useFirst(by ? rows.toSorted((a, b) => (by(b) ?? -1) - (by(a) ?? -1)) : rows, limit);
  if (rows.length === 0) return <Note>{empty}</Note>;
  const cells = (row: T) =>
    columns.map((column, index) =>
      index === 0 ? (
        <th role="rowheader" scope="row">
          {column.cell(row)}
        </th>
      ) : (
        <td role="cell" class={classOf(column)} data-label={column.title}>
          {column.cell(row)}
        </td>
      ),
    );
  return (
    <div>
      <table role="table" class={columns.length > 3 ? "rows wide" : "rows"} aria-label={label}>
        <thead>
          <tr role="row">
            {columns.map((column) => (
              <Header column={column} />
            ))}
          </tr>
        </thead>
        <tbody>
          {first.map((row) => (
            <tr role="row" key={rowKey(row)}>
              {cells(row)}
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </div>
  );
}
