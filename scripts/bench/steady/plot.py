"""Draws latency over time as an SVG, in the style of the manual's other pictures."""

import math
from collections.abc import Iterator, Mapping, Sequence
from html import escape
from itertools import cycle
from typing import Final

WIDTH: Final = 720
LEFT: Final = 84
RIGHT: Final = 690
TOP: Final = 40
PANEL_HEIGHT: Final = 90
PANEL_GAP: Final = 36
COLORS: Final = ("#2563eb", "#c2410c", "#596579", "#15803d")


def plot(title: str, series: Mapping[str, Sequence[float]]) -> str:
    """Return a panel for each series, which has milliseconds for each second. All share one logarithmic scale."""
    values = [value for times_ms in series.values() for value in times_ms]
    powers = range(math.floor(math.log10(min(values))), math.floor(math.log10(max(values))) + 2)
    seconds = max(map(len, series.values()))
    bottom = TOP
    parts = list[str]()
    for (name, times_ms), color in zip(series.items(), cycle(COLORS)):
        bottom += PANEL_GAP + PANEL_HEIGHT
        parts.append(f'<text x="{LEFT}" y="{bottom - PANEL_HEIGHT - 8}" fill="{color}">{escape(name)}</text>')
        parts += _panel(times_ms, color, bottom=bottom, powers=powers, seconds=seconds)
    parts += (
        f'<text x="{_x(second, seconds)}" y="{bottom + 22}" font-size="12" text-anchor="middle">{second} s</text>'
        for second in range(0, seconds + 1, max(1, seconds // 6))
    )
    height = bottom + 38
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}"',
        'role="img" font-family="Helvetica, Arial, sans-serif" font-size="14" fill="#1f2937">',
        f"<title>{escape(title)}</title>",
        f'<rect x="0.5" y="0.5" width="{WIDTH - 1}" height="{height - 1}" rx="10" fill="#fcfcfd" stroke="#d0d7de"/>',
        f'<text x="20" y="32" font-weight="bold">{escape(title)}</text>',
    ]
    return "\n  ".join(head + parts) + "\n</svg>\n"


def _panel(values: Sequence[float], color: str, *, bottom: int, powers: range, seconds: int) -> Iterator[str]:
    def y(power: float) -> float:
        return round(bottom - PANEL_HEIGHT * (power - powers[0]) / (len(powers) - 1), 1)

    for power in powers:
        yield f'<path d="M{LEFT} {y(power)}H{RIGHT}" stroke="#d0d7de"/>'
        yield f'<text x="{LEFT - 8}" y="{y(power) + 4}" font-size="12" text-anchor="end">{10**power:,} ms</text>'
    points = " ".join(f"{_x(second + 0.5, seconds)},{y(math.log10(value))}" for second, value in enumerate(values))
    yield f'<polyline points="{points}" fill="none" stroke="{color}" stroke-linejoin="round"/>'


def _x(second: float, seconds: int) -> float:
    return round(LEFT + (RIGHT - LEFT) * second / seconds, 1)
