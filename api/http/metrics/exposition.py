"""Formats metrics as Prometheus text 0.0.4 or as OpenMetrics 1.0, with pauses so that the loop can do other work."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Final

from api.http.metrics.declarations import METRICS
from broker.metrics import BOUNDS_S

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from broker.metrics import Histogram
    from broker.steps import Pace

SLICE_S: Final = 0.0005
"""How long a scrape works before it lets the loop run other tasks.

It is short, because another request waits for one slice at each of its own turns on the loop.
"""
PIECES_AT_ONCE: Final = 20
BLOCK_BYTES: Final = 32 * 1024
"""The size of the blocks in which the text is kept, because joining and sending megabytes blocks the loop for ms."""
TOTAL: Final = "_total"
_ESCAPES: Final = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


class Format(Enum):
    """The text formats for metrics. Each value is the format's content type."""

    TEXT = "text/plain; version=0.0.4; charset=utf-8"
    OPEN_METRICS = "application/openmetrics-text; version=1.0.0; charset=utf-8"


class Family:
    """One metric with all its series, which are stored as formatted lines of text."""

    __slots__ = ("_metric", "_name", "_pieces")

    def __init__(self, name: str) -> None:
        """Begin the metric of this name in `declarations.py`, without any series."""
        self._name = name
        self._metric = METRICS[name]
        self._pieces: list[str] = []
        """The formatted series. Each piece has one line, or up to some dozens."""

    def add(self, value: float, labels: str = "") -> Family:
        """Add one series, with `labels` as `labels_of` formats them. The caller must not add the same labels twice."""
        self._pieces.append(f"{self._name}{labels} {value}\n")
        return self

    def add_column(self, labels: Sequence[str], values: Sequence[float | None]) -> None:
        """Add one series for each pair of labels and value, except where the value is None. Meant for some dozens."""
        name = self._name
        lines = [f"{name}{label} {value}\n" for label, value in zip(labels, values, strict=True) if value is not None]
        self._pieces.append("".join(lines))

    def add_histogram(self, durations: Histogram) -> Family:
        """Add the series of a histogram with the usual bounds."""
        return self.add_buckets(BOUNDS_S, list(durations.cumulative()), durations.sum_s)

    def add_buckets(self, bounds_s: Sequence[float], counts: Sequence[int], sum_s: float, labels: str = "") -> Family:
        """Add the series of a histogram. `counts` are cumulative, and end with the bucket that has no bound."""
        name = self._name
        start = f"{labels[:-1]}," if labels else "{"
        buckets = zip((*bounds_s, "+Inf"), counts, strict=True)
        lines = "".join(f'{name}_bucket{start}le="{bound_s}"}} {count}\n' for bound_s, count in buckets)
        self._pieces.append(f"{lines}{name}_count{labels} {counts[-1]}\n{name}_sum{labels} {sum_s}\n")
        return self

    def text(self, form: Format) -> Iterable[str]:
        """Yield the metric's HELP and TYPE lines and its series, several lines at a time.

        Yield nothing without series.
        """
        if not self._pieces:
            return
        name = self._name.removesuffix(TOTAL) if form is Format.OPEN_METRICS else self._name
        yield f"# HELP {name} {self._metric.meaning}\n# TYPE {name} {self._metric.kind.value}\n"
        for start in range(0, len(self._pieces), PIECES_AT_ONCE):
            yield "".join(self._pieces[start : start + PIECES_AT_ONCE])


def add_rows(families: Sequence[Family], labels: Sequence[str], rows: Iterable[Sequence[float | None]]) -> None:
    """Add a table of series, with one row for each of `labels` and one column for each family. None adds no series.

    This takes a third of the time of calling `Family.add` for each value. It does not pause, so pass only some dozens
    of rows at a time.
    """
    if labels:
        for family, values in zip(families, zip(*rows, strict=True), strict=True):
            family.add_column(labels, values)


def labels_of(**labels: str) -> str:
    """Format labels as `{name="value",...}`, to follow a metric's name. A label with an empty value is left out."""
    pairs = [f'{name}="{value.translate(_ESCAPES)}"' for name, value in labels.items() if value]
    return f"{{{','.join(pairs)}}}" if pairs else ""


async def exposition(families: Iterable[Family], form: Format, pace: Pace) -> list[bytes]:
    """Return the encoded text of all families, in blocks of about `BLOCK_BYTES`."""
    blocks = []
    block = bytearray()
    for family in families:
        for text in family.text(form):
            block += text.encode(errors="replace")
            if len(block) >= BLOCK_BYTES:
                blocks.append(bytes(block))
                block.clear()
            await pace.pause_if_due()
    if form is Format.OPEN_METRICS:
        block += b"# EOF\n"
    return [*blocks, bytes(block)]
