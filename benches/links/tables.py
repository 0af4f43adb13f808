"""Prints the results as Markdown."""

from benches.links.results import Cell, Results
from benches.links.rows import ROWS, TUNNEL, WAYS

# On a busier machine, the figures measure the processors and not the link.
BUSY_PERCENT = 85


def table(caption: str, head: list[str], lines: list[list[str]]) -> str:
    if not lines:
        return ""
    return f"{caption}\n\n" + "\n".join(f"| {' | '.join(line)} |" for line in [head, ["---"] * len(head), *lines])


def latency(cell: Cell) -> str:
    times = "no answer" if cell.median_ms is None else f"{cell.median_ms} / {cell.slowest_ms}"
    return f"{times}, {cell.failed_requests} failed" if cell.failed_requests else times


def state(tunnel: Cell | None) -> list[str]:
    return [" → ".join(tunnel.transports).upper(), ", ".join(tunnel.warnings)] if tunnel else ["", ""]


def throughputs(results: Results) -> str:
    ratios = results.ratios()
    lines = []
    for row in results.comparisons():
        cells = results.ways_of(row)
        rates = [f"{cells[way].mbit:.1f}" if way in cells else "" for way in WAYS]
        lines.append([row.title, *rates, f"{ratios[row.name]:.2f}" if row.name in ratios else "", *state(cells.get(TUNNEL))])
    head = ["link", *WAYS.values(), "of the better TCP", "transport", "warnings"]
    return table("Throughput 10 to 20 s after the change, in Mbit/s:", head, lines)


def latencies(results: Results) -> str:
    lines = []
    for row in results.comparisons():
        cells = results.ways_of(row)
        lines.append([row.title, *(latency(cells[way]) if way in cells else "" for way in WAYS)])
    return table("Small requests beside the download, median / slowest in ms:", ["link", *WAYS.values()], lines)


def shares(results: Results) -> str:
    lines = [
        [
            ROWS[cell.row].title,
            f"{cell.mbit:.1f}",
            f"{cell.competitor_mbit:.1f}",
            f"{100 * cell.share():.0f} %",
            latency(cell),
            *state(cell),
        ]
        for cell in results.shares()
    ]
    head = ["link", "Isthmus", "TCP", "share of Isthmus", "small requests, ms", "transport", "warnings"]
    return table("The tunnel and one TCP download in the same bottleneck, in Mbit/s:", head, lines)


def text(results: Results) -> str:
    parts = [f"{results.version} on {results.machine}, {results.date}.", throughputs(results), latencies(results), shares(results)]
    parts.append("\n".join(f"- {cell.row}: {warning}" for cell in results.cells for warning in cell.warnings.values()))
    if ratios := results.ratios():
        worst = min(ratios, key=lambda row: ratios[row])
        parts.append(f"The worst row is {worst}, with {ratios[worst]:.2f} of the better TCP.")
    if busy := sum(cell.cpu_percent > BUSY_PERCENT for cell in results.cells):
        parts.append(f"The CPU was over {BUSY_PERCENT} % busy in {busy} trials. Use an idle machine, or lower --parallel.")
    return "\n\n".join(part for part in parts if part)
