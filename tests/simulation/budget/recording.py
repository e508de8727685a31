"""The recorded budget of calls, as a table, and what exceeds it."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.simulation.budget.counter import Calls

RECORDED: Final = Path(__file__).with_name("calls.txt")
RECORDED_PYTHON: Final = (3, 11)
RISE_PERCENT_MAX: Final = 5


def as_table(counts: Mapping[str, Calls]) -> str:
    rows = [(*Calls._fields, "request"), *((*calls, name) for name, calls in counts.items())]
    return "".join("{:>7} {:>5} {:>8}  {}\n".format(*row) for row in rows)


def from_table(table: str) -> dict[str, Calls]:
    rows = (line.split(maxsplit=len(Calls._fields)) for line in table.splitlines()[1:])
    return {name: Calls(*map(int, counts)) for *counts, name in rows}


def excesses(budget: Mapping[str, Calls], counts: Mapping[str, Calls], kinds: Sequence[str]) -> list[str]:
    """Return a line for each of these `kinds` of calls that has risen too far, and for each request without a match."""
    lines = [
        f"{name}: only one of the budget and the requests has it" for name in sorted(budget.keys() ^ counts.keys())
    ]
    for name in filter(counts.__contains__, budget):
        for kind in kinds:
            allowed, counted = getattr(budget[name], kind), getattr(counts[name], kind)
            if 100 * counted > (100 + RISE_PERCENT_MAX) * allowed:
                lines.append(f"{name}: {counted} {kind} calls instead of {allowed}")
    return lines
