"""The parts of the manual's bar charts. A chart has no background, and its colours suit light and dark pages."""

from html import escape

INK = "#768390"
GOOD = "#3b8eea"
BAD = "#e0603a"
FONT = "system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif"
HEADING = 'font-size="15" font-weight="600"'
BOLD = 'font-weight="600"'
RIGHT = 'text-anchor="end"'

WIDTH = 840
MARGIN = 8
ROW_HEIGHT = 20
BAR_HEIGHT = 12


def text(x: float, y: float, content: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" dy="0.35em" {attributes}>{escape(content)}</text>'


def bar(x: float, y: float, width: float, colour: str, opacity: float = 1.0) -> str:
    size = f'width="{width:.1f}" height="{BAR_HEIGHT}"'
    return f'<rect x="{x:.1f}" y="{y - BAR_HEIGHT / 2:.0f}" {size} rx="2" fill="{colour}" fill-opacity="{opacity}"/>'


def svg(title: str, description: str, height: int, parts: list[str]) -> str:
    """Returns the whole picture. Screen readers read its title and its description."""
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img" '
        f'font-family="{FONT}" font-size="13" fill="{INK}">',
        f"<title>{title}</title>",
        f"<desc>{description}</desc>",
    ]
    return "\n".join([*head, *parts, "</svg>\n"])
