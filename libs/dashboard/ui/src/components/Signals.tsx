// The table columns of request rate, failures and latency.
import type { Edge } from "../api/types";
import { millis, percent, rate } from "../model/format";
import { failedRatio, isFailing } from "../model/numbers";
import type { Column } from "./Table";

type Signals = Pick<Edge, "rps" | "failed_rps" | "p50_ms" | "p90_ms" | "p99_ms">;

export const REQUESTS: Column<Signals> = {
  title: "Requests",
  numeric: true,
  cell: (row) => rate(row.rps),
  sortBy: (row) => row.rps,
};

export const FAILED: Column<Signals> = {
  title: "Failed",
  numeric: true,
  cell: (row) => <span class={isFailing(row) ? "alarm" : ""}>{percent(failedRatio(row))}</span>,
  sortBy: failedRatio,
};

export const latency = (title: "p50" | "p90" | "p99"): Column<Signals> => ({
  title,
  numeric: true,
  optional: title !== "p99",
  cell: (row) => millis(row[`${title}_ms`]),
  sortBy: (row) => row[`${title}_ms`],
});
