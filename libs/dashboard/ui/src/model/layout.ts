// Places the nodes of a call graph in columns, callers to the left of what they call.
import { groupBy } from "./groups";

interface Edge {
  from: string;
  to: string;
}

/** Rounds in which each node moves towards its neighbours, which removes most crossings. */
const ROUNDS = 6;

/** The length of the longest chain of callers of each node. An edge that closes a cycle is not counted. */
function depths(edges: Edge[]): Map<string, number> {
  const callers = groupBy(edges, (edge) => edge.to);
  const found = new Map<string, number>();
  const visit = (node: string): number => {
    const known = found.get(node);
    if (known !== undefined) return known;
    found.set(node, -1);
    const depth = Math.max(0, ...(callers.get(node) ?? []).map((edge) => visit(edge.from) + 1));
    found.set(node, depth);
    return depth;
  };
  for (const edge of edges) visit(edge.to);
  return found;
}

/** The nodes of each column, top down. The result does not depend on the order of the edges, so updates move nothing. */
export function layers(unordered: Edge[]): string[][] {
  const edges = unordered.toSorted((a, b) => a.from.localeCompare(b.from) || a.to.localeCompare(b.to));
  const columns: string[][] = [];
  for (const [node, depth] of depths(edges)) (columns[depth] ??= []).push(node);
  const neighbours = groupBy([...edges, ...edges.map(({ from, to }) => ({ from: to, to: from }))], (edge) => edge.from);
  const heights = new Map<string, number>();
  const centre = (node: string) =>
    (neighbours.get(node) ?? []).reduce((total, edge, _, all) => total + (heights.get(edge.to) ?? 0.5) / all.length, 0);
  for (let round = 0; round < ROUNDS; round++) {
    for (const column of columns) {
      column.sort((a, b) => centre(a) - centre(b));
      column.forEach((node, index) => heights.set(node, (index + 0.5) / column.length));
    }
  }
  return columns;
}
