// The links between clusters, as arcs above their columns. The page of each cluster has them as a table.
import type { Link, Mesh } from "../../api/types";
import { since } from "../../components/Time";
import { useWidth } from "../../components/useWidth";
import { arcLevels, byColumns, type ClusterGroup } from "../../model/columns";
import { DASH, millis, percent, throughput } from "../../model/format";
import { linkState } from "../../model/mesh";
import { max, ratio, sum } from "../../model/numbers";

/** With more columns, only the links of the selected one are drawn. */
const MAX_COLUMNS = 6;
const LEVEL_HEIGHT = 27;
const LETTER_WIDTH = 6.4;

/** The state of the links between two columns, and their label from the longest to the shortest. */
function summarize(links: Link[]): { state: ReturnType<typeof linkState>; labels: string[] } {
  const lost = links.filter((link) => link.state === "lost");
  const up = links.filter((link) => link.state === "up");
  const lostAt = max(lost.map((link) => link.since_ms));
  if (lost.length && up.length) return { state: "lost", labels: [`✕ ${lost.length} of ${links.length} lost`, "✕"] };
  if (lost.length)
    return { state: "lost", labels: [`✕ no answer${lostAt ? ` for ${since(lostAt)}` : ""}`, "✕ no answer", "✕ lost"] };
  if (!up.length) return { state: "unknown", labels: ["unknown"] };
  const parts = [
    millis(max(up.map((link) => link.rtt_ms))),
    `${percent(max(up.map((link) => link.loss_ratio)))} loss`,
    [...new Set(up.map((link) => (link.via ? `via ${link.via}` : link.transport.toUpperCase())))].join("+"),
    throughput(sum(up.map((link) => link.bytes_per_second))),
  ].filter((part) => !part.startsWith(DASH));
  const labels = parts.map((_, dropped) => parts.slice(0, parts.length - dropped).join(" · "));
  if (up.some((link) => linkState(link) === "degraded"))
    return { state: "degraded", labels: labels.map((label) => `! ${label}`) };
  return { state: "up", labels };
}

function arcsOf(count: number, selected: number) {
  if (count <= MAX_COLUMNS)
    return arcLevels(count).map((arc) => ({
      ...arc,
      labelAt: count > 3 ? arc.left + 0.5 : (arc.left + arc.right) / 2,
      room: arc.right - arc.left,
    }));
  return Array.from({ length: count }, (_, other) => ({
    left: Math.min(other, selected),
    right: Math.max(other, selected),
    level: 0,
    labelAt: other + (other < selected ? 0.5 : -0.5),
    room: 1,
  })).filter((arc) => arc.left < arc.right);
}

export function Links({ mesh, columns, selected }: { mesh: Mesh; columns: ClusterGroup[]; selected: number }) {
  const [ref, width] = useWidth();
  const [links, traffic] = [byColumns(mesh.links, columns), byColumns(mesh.traffic, columns)];
  const arcs = arcsOf(columns.length, selected);
  const height = ((max(arcs.map((arc) => arc.level)) ?? -1) + 1) * LEVEL_HEIGHT + 14;
  const x = (column: number) => ((column + 0.5) * width) / columns.length;
  const drawn = arcs.map(({ left, right, level, labelAt, room }) => {
    const { state, labels } = summarize([...links(left, right), ...links(right, left)]);
    const rps = sum([...traffic(left, right), ...traffic(right, left)].map((pair) => pair.rps));
    const [start, end, top] = [
      x(left) + 12 / room ** 2,
      x(right) - 12 / room ** 2,
      height - 10 - (level + 1) * LEVEL_HEIGHT,
    ];
    const label =
      labels.find((text) => text.length * LETTER_WIDTH < x(columns.length > 3 ? 0.5 : room - 0.5) - 36) ??
      labels.at(-1);
    return {
      path: (
        <path
          class={state}
          stroke-width={1.5 + 4 * Math.sqrt(ratio(rps, mesh.totals.rps) ?? 0)}
          d={`M${start} ${height}V${top + 24}q0-24 24-24H${end - 24}q24 0 24 24V${height}`}
        />
      ),
      text: (
        <text class={state} x={x(labelAt)} y={top + 17}>
          {label}
        </text>
      ),
    };
  });
  return (
    <div ref={ref} class="links" aria-hidden="true">
      <svg height={height}>{width > 0 && [drawn.map((arc) => arc.path), drawn.map((arc) => arc.text)]}</svg>
    </div>
  );
}
