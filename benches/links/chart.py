"""Draws the throughput of each way, and the shares of a link."""

from benches.links.results import BOUND, Cell, Results
from benches.links.rows import MBIT, ROWS, RTT_MS, TUNNEL, WAYS, Row
from scenarios.harness.charts import BAD, BOLD, GOOD, HEADING, INK, MARGIN, RIGHT, ROW_HEIGHT, WIDTH, bar, svg, text

TITLE = "Throughput 15 s after the link changes under a download, in Mbit/s"
NOTE = f"Links have {MBIT} Mbit/s, a round trip of {RTT_MS} ms and a buffer of one bandwidth-delay product (BDP), unless the row differs."

TCP = "#a3adb8"

FIRST_BAR = 320
COLUMN_WIDTH = 150
BAR_WIDTH = 96


def comparison(results: Results, row: Row, y: float) -> list[str]:
    """The fastest way of a row gets a bar of full length."""
    cells = results.ways_of(row)
    fastest = max(cell.mbit for cell in cells.values()) or 1
    ratio = results.ratios().get(row.name)
    colour = BAD if ratio is not None and ratio < BOUND else GOOD
    parts = [text(MARGIN, y, row.title)]
    for column, way in enumerate(WAYS):
        if cell := cells.get(way):
            x = FIRST_BAR + column * COLUMN_WIDTH
            parts.append(text(x - 6, y, f"{cell.mbit:.1f}", RIGHT))
            parts.append(bar(x, y, BAR_WIDTH * cell.mbit / fastest, colour if way == TUNNEL else TCP))
    if ratio is not None:
        parts.append(text(WIDTH - MARGIN, y, f"{ratio:.2f}", f'{RIGHT} {BOLD} fill="{colour}"'))
    return parts


def share(cell: Cell, y: float) -> list[str]:
    """A line marks equal shares."""
    width = 2 * COLUMN_WIDTH + BAR_WIDTH
    own_width = width * cell.share()
    percent = round(100 * cell.share())
    return [
        text(MARGIN, y, ROWS[cell.row].title),
        text(FIRST_BAR - 6, y, f"{percent} %", RIGHT),
        bar(FIRST_BAR, y, own_width, GOOD),
        bar(FIRST_BAR + own_width, y, width - own_width, TCP),
        f'<path d="M{FIRST_BAR + width / 2:.0f} {y - ROW_HEIGHT / 2:.0f}v{ROW_HEIGHT}" stroke="{INK}"/>',
        text(FIRST_BAR + width + 6, y, f"{100 - percent} % for TCP"),
    ]


def draw(results: Results) -> str:
    y = 46
    parts = [text(MARGIN, 16, TITLE, HEADING), text(WIDTH - MARGIN, y, "of the better TCP", f"{RIGHT} {BOLD}")]
    parts += [text(FIRST_BAR + column * COLUMN_WIDTH, y, title, BOLD) for column, title in enumerate(WAYS.values())]
    for row in results.comparisons():
        y += ROW_HEIGHT
        parts += comparison(results, row, y)
    y += 44
    parts.append(text(MARGIN, y - 6, "The share of Isthmus beside one TCP download", HEADING))
    for cell in results.shares():
        y += ROW_HEIGHT
        parts += share(cell, y)
    parts.append(text(MARGIN, y + 30, NOTE, 'font-size="12"'))
    height = y + 44
    description = "; ".join(f"{ROWS[row].title}: {ratio:.2f}" for row, ratio in results.ratios().items())
    return svg(TITLE, f"The throughput of Isthmus over that of the better TCP. {description}.", height, parts)
