"""Draws the ratios of a run as an SVG bar chart with one logarithmic panel per category."""

import math
from html import escape

from benchmarks.suite.results import CPU, LATENCY, RESOURCES, THROUGHPUT, Figure, Results, ratio_text

WIDTH, MARGIN, ROW = 1040, 16, 19
# The columns of the workload and of the plot.
WORKLOAD_X, LEFT, RIGHT = 218, 700, 990
AHEAD, NOT_AHEAD, INK, MUTED, GRID = "#2166ac", "#e08214", "#1f2328", "#59636e", "#d8dee4"

# The title of the section, the figure and its ratio.
Bar = tuple[str, Figure, float]


def text(x: float, y: float, content: str, anchor: str = "start", size: int = 12, fill: str = INK, weight: str = "normal") -> str:
    return (f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}" font-size="{size}" fill="{fill}" font-weight="{weight}">'
            f"{escape(content)}</text>")


def rectangle(x: float, y: float, width: float, height: float, fill: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height:.1f}" fill="{fill}"/>'


def ticks(ratios: list[float]) -> list[float]:
    """Round values that enclose the ratios and 1."""
    low, high = min(*ratios, 0.5), max(*ratios, 1)
    steps = (1,) if high / low > 100 else (1, 2, 5)
    values = [step * 10.0 ** power for power in range(math.floor(math.log10(low)), math.ceil(math.log10(high)) + 1) for step in steps]
    first, last = max(value for value in values if value <= low), min(value for value in values if value >= high)
    return [value for value in values if first <= value <= last]


def panel(category: str, bars: list[Bar], top: float) -> list[str]:
    scale = ticks([ratio for _, _, ratio in bars])

    def x(ratio: float) -> float:
        return LEFT + (RIGHT - LEFT) * math.log(ratio / scale[0]) / math.log(scale[-1] / scale[0])

    shapes = [text(MARGIN, top, f"{category} ({'higher' if category == THROUGHPUT else 'lower'} is better)", size=14, weight="bold")]
    shapes += [rectangle(MARGIN, top + 6 + ROW * row, WIDTH - 2 * MARGIN, ROW, "#f6f8fa") for row in range(0, len(bars), 2)]
    for tick in scale:
        shapes += [rectangle(x(tick) - 0.5, top + 6, 1, ROW * len(bars), INK if tick == 1 else GRID),
                   text(x(tick), top, f"{tick:g}", "middle", 11, MUTED)]
    for row, (title, figure, ratio) in enumerate(bars):
        y = top + 6 + ROW * row
        start, end = sorted((x(1), x(ratio)))
        if row == 0 or bars[row - 1][0] != title:
            shapes.append(text(MARGIN + 4, y + 14, title, fill=MUTED))
        shapes += [text(WORKLOAD_X, y + 14, f"{figure.workload} ({figure.metric})"),
                   rectangle(start, y + 3, max(1.5, end - start), ROW - 6, NOT_AHEAD if figure.shortfall() else AHEAD),
                   text(start - 4 if ratio < 1 else end + 4, y + 14, ratio_text(ratio), "end" if ratio < 1 else "start", 11)]
    return shapes


def render(results: Results) -> str:
    title = f"Ottla relative to Apache Kafka {results.versions['Apache Kafka']}" + (" (smoke test)" if results.smoke else "")
    shapes = [text(MARGIN, 30, title, size=18, weight="bold"),
              text(MARGIN, 50, "Ottla's median divided by Kafka's, on logarithmic scales, without ties. Kafka is 1.", fill=MUTED),
              rectangle(LEFT, 40, 12, 12, AHEAD), text(LEFT + 18, 50, "Ottla is ahead"),
              rectangle(LEFT + 130, 40, 12, 12, NOT_AHEAD), text(LEFT + 148, 50, "Ottla is not ahead")]
    top = 86
    for category in (CPU, THROUGHPUT, LATENCY, RESOURCES):
        bars = [(section.title, figure, ratio) for section in results.sections.values() for figure in section.figures
                if figure.category == category and not figure.is_tie() and (ratio := figure.ratio())]
        if bars:
            shapes += panel(category, bars, top)
            top += ROW * len(bars) + 42
    height = top - 20
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" '
                      'font-family="Helvetica, Arial, sans-serif" role="img">', f"<title>{escape(title)}</title>",
                      rectangle(0, 0, WIDTH, height, "#ffffff"), *shapes, "</svg>\n"])
