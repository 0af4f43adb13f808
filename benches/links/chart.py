"""Draws the throughput of each way, and the shares of a link. It has no background, and its colours suit light and dark pages."""

from html import escape

from results import BOUND, Cell, Results
from rows import MBIT, ROWS, RTT_MS, TUNNEL, WAYS, Row

TITLE = "Throughput 15 s after the link changes under a download, in Mbit/s"
NOTE = f"Links have {MBIT} Mbit/s, a round trip of {RTT_MS} ms and a buffer of one bandwidth-delay product (BDP), unless the row differs."

INK = "#768390"
ISTHMUS = "#3b8eea"
BELOW_BOUND = "#e0603a"
TCP = "#a3adb8"
FONT = "system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif"
HEADING = 'font-size="15" font-weight="600"'
BOLD = 'font-weight="600"'
RIGHT = 'text-anchor="end"'

WIDTH = 840
MARGIN = 8
FIRST_BAR = 320
COLUMN_WIDTH = 150
BAR_WIDTH = 96
BAR_HEIGHT = 12
ROW_HEIGHT = 20


def text(x: float, y: float, content: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" dy="0.35em" {attributes}>{escape(content)}</text>'


def bar(x: float, y: float, width: float, colour: str) -> str:
    return f'<rect x="{x:.1f}" y="{y - BAR_HEIGHT / 2:.0f}" width="{width:.1f}" height="{BAR_HEIGHT}" rx="2" fill="{colour}"/>'


def comparison(results: Results, row: Row, y: float) -> list[str]:
    """The fastest way of a row gets a bar of full length."""
    cells = results.ways_of(row)
    fastest = max(cell.mbit for cell in cells.values()) or 1
    ratio = results.ratios().get(row.name)
    colour = BELOW_BOUND if ratio is not None and ratio < BOUND else ISTHMUS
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
        bar(FIRST_BAR, y, own_width, ISTHMUS),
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
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img" '
        f'font-family="{FONT}" font-size="13" fill="{INK}">',
        f"<title>{TITLE}</title>",
        f"<desc>The throughput of Isthmus over that of the better TCP. {description}.</desc>",
    ]
    return "\n".join([*head, *parts, "</svg>\n"])
