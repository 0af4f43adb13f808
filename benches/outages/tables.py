"""The tables and sentences of a run, for the terminal and for the results page."""

from collections.abc import Sequence
from dataclasses import dataclass

from benches.outages.guards import GUARDS
from benches.outages.outages import OUTAGES
from benches.outages.results import Cell, Results
from benches.outages.situation import Situation
from benches.outages.summary import is_near_oracle, summarise
from benches.outages.way import ISTHMUS, TITLES, WHEN_FULL

LEGEND = (
    "A cell has the goodput in percent, and in parentheses the p99 and the share sent abroad. "
    "✗ marks a goodput that is more than a tenth below the oracle's."
)


@dataclass(frozen=True)
class Table:
    title: str
    head: list[str]
    rows: list[list[str]]

    def text(self) -> str:
        lines = [[self.title, *self.head[1:]], *self.rows]
        widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
        return "\n".join("   ".join(map(str.ljust, line, widths, strict=True)).rstrip() for line in lines)

    def markdown(self) -> str:
        return "\n".join(f"| {' | '.join(line)} |" for line in [self.head, ["---"] * len(self.head), *self.rows])


def figures(results: Results, cell: Cell | None) -> str:
    if cell is None:
        return ""
    miss = " ✗" if is_near_oracle(results, cell) is False else ""
    doubt = " ?" if results.batches[cell.batch].is_too_busy else ""
    return f"{cell.goodput:.0f} ({cell.p99_seconds:.1f} s, {cell.abroad:.0f} %){miss}{doubt}"


def situations_table(results: Results, title: str, situations: Sequence[Situation], has_delay: bool = False) -> Table:
    # The policy is measured in one situation, so it gets a row there in the column of Isthmus.
    measured = {ISTHMUS if cell.way == WHEN_FULL else cell.way for cell in results.cells}
    ways = [way for way in TITLES if way in measured]
    rows = []
    for situation in situations:
        cells = [results.cell(situation.name, way, has_delay) for way in ways]
        if any(cells):
            rows.append([situation.title, *(figures(results, cell) for cell in cells)])
        if cell := results.cell(situation.name, WHEN_FULL, has_delay):
            rows.append(
                [f"{situation.title}, with whenFull: Fail", *(figures(results, cell) if way == ISTHMUS else "" for way in ways)]
            )
    return Table(title, ["situation", *(TITLES[way] for way in ways)], rows)


def measurements(results: Results) -> list[Table]:
    tables = [
        situations_table(results, "Outages", OUTAGES),
        situations_table(results, "Overload with delay between the clusters", OUTAGES, has_delay=True),
        situations_table(results, "Nothing should move", GUARDS),
    ]
    return [table for table in tables if table.rows]


def headlines(results: Results) -> Table:
    summary = summarise(results)
    lines = {
        "Within a tenth of the oracle": {way: f"{one.near_oracle} of {one.situations}" for way, one in summary.scores.items()},
        "The same with delay": {way: f"{one.near_oracle} of {one.situations}" for way, one in summary.scores_with_delay.items()},
        "Sent abroad with home at 125 %": {way: f"{share:.0f} %" for way, share in summary.abroad_at_125_percent.items()},
        "Most sent abroad when nothing should move": {
            way: f"{share:.0f} %" for way, share in summary.most_abroad_in_a_guard.items()
        },
        "Load at the end of a failing chain of three": {
            way: f"{factor:.1f} times" for way, factor in summary.load_at_end_of_chain.items()
        },
        "POSTs delivered more than once": {way: f"{count:,}" for way, count in summary.repeated_posts.items()},
    }
    ways = [way for way in TITLES if any(way in line for line in lines.values())]
    rows = [[title, *(line.get(way, "") for way in ways)] for title, line in lines.items() if line]
    return Table("Summary", ["", *(TITLES[way] for way in ways)], rows)


def remarks(results: Results) -> list[str]:
    summary = summarise(results)
    sentences = []
    if loss := summary.worst_loss:
        where = f"`{loss.situation}`" + (" with delay" if loss.has_delay else "")
        if loss.points > 0:
            sentences.append(f"The worst loss against the baseline is {loss.points:.1f} points of goodput, in {where}.")
        else:
            sentences.append("Isthmus has less goodput than the baseline in no situation.")
    if summary.is_machine_too_busy:
        worst = max((batch for batch in results.batches if batch.is_too_busy), key=lambda batch: batch.lag_p95_ms)
        sentences.append(
            f"The machine was too busy ({worst.describe()}), so the figures with ? may be wrong. "
            "Stop other programs, use an optimised build, or lower --parallel."
        )
    return sentences


def details(results: Results) -> Table:
    rows = []
    for cell in sorted(results.cells, key=lambda cell: (cell.situation, cell.has_delay)):
        rows.append(
            [
                cell.situation + (" with delay" if cell.has_delay else ""),
                cell.way,
                f"{cell.calm_goodput:.0f}, {cell.calm_abroad:.0f} %",
                " ".join(f"{share:3}" for share in cell.goodput_by_step),
                " ".join(f"{share:3}" for share in cell.abroad_by_step),
                ", ".join(f"{status}: {count}" for status, count in cell.statuses.items()),
            ]
        )
    return Table("Details", ["situation", "way", "calm, abroad", "goodput every 5 s", "abroad every 5 s", "statuses"], rows)


def text(results: Results, with_details: bool) -> str:
    parts = [details(results).text()] if with_details else []
    if tables := measurements(results):
        parts += [*(table.text() for table in tables), LEGEND]
    return "\n\n".join([*parts, headlines(results).text(), *remarks(results)])
