"""Draws the goodput of each way in the 22 situations."""

from benches.outages.outages import ALL_FULL, OUTAGES
from benches.outages.results import Cell, Results
from benches.outages.summary import is_near_oracle, scores
from benches.outages.way import BASELINE, ENVOY_FLAT, ENVOY_TUNED, ISTHMUS, ORACLE, WHEN_FULL
from scenarios.harness.charts import BAD, BOLD, GOOD, HEADING, INK, MARGIN, ROW_HEIGHT, WIDTH, bar, svg, text

TITLE = "Requests that succeed in an outage, in percent"
COLUMNS = {ISTHMUS: "Isthmus", BASELINE: "Earlier Isthmus", ENVOY_FLAT: "Envoy flat", ENVOY_TUNED: "Envoy tuned"}


LABELS_WIDTH = 280
# The room to the left of a bar for its figure, and to its right before the next column.
FIGURE_WIDTH = 30
GAP = 12
FIRST_ROW = 112


def legend(y: float) -> list[str]:
    entries = (
        (MARGIN, INK, 0.25, "best possible (an oracle)"),
        (210, GOOD, 1.0, "within a tenth of the best"),
        (420, BAD, 1.0, "less than that"),
    )
    return [bar(x, y, 18, colour, opacity) + text(x + 24, y, meaning) for x, colour, opacity, meaning in entries]


def goodput(results: Results, cell: Cell, x: float, y: float, column_width: float) -> list[str]:
    """The way's bar lies on that of the oracle."""
    oracle = results.cell(cell.situation, ORACLE)
    scale = (column_width - FIGURE_WIDTH - GAP) / 100
    is_near = is_near_oracle(results, cell)
    emphasis = "" if is_near else f' fill="{BAD}" font-weight="600"'
    return [
        text(x + FIGURE_WIDTH - 6, y, f"{cell.goodput:.0f}", f'text-anchor="end" font-size="12"{emphasis}'),
        bar(x + FIGURE_WIDTH, y, scale * (oracle.goodput if oracle else 0), INK, opacity=0.25),
        bar(x + FIGURE_WIDTH, y, scale * cell.goodput, GOOD if is_near else BAD),
    ]


def rows(results: Results) -> list[tuple[str, dict[str, Cell | None]]]:
    """Each row has its label, and a cell for each column."""
    lines = []
    for situation in OUTAGES:
        lines.append((situation.title, {way: results.cell(situation.name, way) for way in COLUMNS}))
        if situation is ALL_FULL and (cell := results.cell(situation.name, WHEN_FULL)):
            lines.append(("… with the policy whenFull: Fail", {ISTHMUS: cell}))
    return lines


def draw(results: Results) -> str:
    score_of = scores(results, has_delay=False)
    ways = [way for way in COLUMNS if way in score_of]
    column_width = (WIDTH - LABELS_WIDTH) / len(ways)
    lines = rows(results)
    parts = [text(MARGIN, 16, TITLE, HEADING), *legend(40)]
    parts += [text(MARGIN, FIRST_ROW + row * ROW_HEIGHT, label) for row, (label, _) in enumerate(lines)]
    parts.append(text(MARGIN, FIRST_ROW - 24, "Within a tenth of the best", BOLD))
    for column, way in enumerate(ways):
        x = LABELS_WIDTH + column * column_width
        score = f"{score_of[way].near_oracle} of {score_of[way].situations}"
        parts.append(text(x, FIRST_ROW - 44, COLUMNS[way], BOLD))
        parts.append(text(x, FIRST_ROW - 24, score, 'font-size="16" font-weight="600"'))
        for row, (_, cells) in enumerate(lines):
            if cell := cells.get(way):
                parts += goodput(results, cell, x, FIRST_ROW + row * ROW_HEIGHT, column_width)

    bottom = FIRST_ROW + len(lines) * ROW_HEIGHT + 8
    note = "Isthmus has no policy. Envoy flat knows no localities. Envoy tuned has priorities, outlier detection, timeouts and retries."
    parts.append(text(MARGIN, bottom, note, 'font-size="12"'))
    height = bottom + 14
    description = "; ".join(f"{COLUMNS[way]}: {score_of[way].near_oracle}" for way in ways)
    return svg(
        TITLE, f"The situations, of {len(OUTAGES)}, within a tenth of the best possible goodput. {description}.", height, parts
    )
