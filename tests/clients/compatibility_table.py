"""docs/reference/kafka-compatibility.md: written from what the tests of this folder saw, and read back by a test.

Owns everything between the page's two markers; the prose around them is a person's.
"""

import platform
import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from tests.clients.features import CLIENTS, FEATURES

BEGIN = "<!-- written by scripts/compatibility -->"
END = "<!-- end of what is written by scripts/compatibility -->"


class Outcome(NamedTuple):
    """`verdict`: yes (`reason` may limit it), no, "cannot" (the client lacks it, `reason` says why) or "not run"."""

    verdict: str
    reason: str


@dataclass
class Results:
    """The results of one run."""

    versions: dict[str, str] = field(default_factory=dict)
    outcomes: dict[tuple[str, str], Outcome] = field(default_factory=dict)


VERSION_ROW = "version"
_NOTE = re.compile(r"^(\d+)\. [\w, -]+: (.*)$", re.MULTILINE)
NOT_RUN = Outcome("not run", "")


def render(results: Results) -> str:
    """The table and its notes."""
    rows = [["feature", *CLIENTS], ["---"] * (len(CLIENTS) + 1)]
    rows.append([VERSION_ROW, *(results.versions.get(client) or "-" for client in CLIENTS)])
    notes: dict[str, list[str]] = {}
    for key, row in FEATURES.items():
        outcomes = [results.outcomes.get((client, key), NOT_RUN) for client in CLIENTS]
        rows.append([row, *(_cell(outcome, client, notes) for outcome, client in zip(outcomes, CLIENTS, strict=True))])
    lines = [f"| {' | '.join(row)} |" for row in rows]
    if notes:
        lines.append("")
    lines += [f"{number}. {', '.join(clients)}: {reason}" for number, (reason, clients) in enumerate(notes.items(), 1)]
    return "\n".join(lines)


def _cell(outcome: Outcome, client: str, notes: dict[str, list[str]]) -> str:
    """Return the text of a cell, and add its reason to `notes`. Clients with the same reason share a note."""
    if outcome.reason and outcome.verdict != NOT_RUN.verdict:
        if client not in (clients := notes.setdefault(outcome.reason, [])):
            clients.append(client)
        number = list(notes).index(outcome.reason) + 1
        return f"{outcome.verdict.replace('cannot', '-')} ({number})"
    return outcome.verdict


def write_page(page: Path, results: Results) -> None:
    """Write this run's table into the page; cells that were not run keep their earlier result."""
    text = page.read_text(encoding="utf-8")
    if BEGIN + "\n\n|" in text:
        results = _merged(read_results(text), results)
    before, begin, rest = text.partition(BEGIN)
    _, end, after = rest.partition(END)
    assert begin, f"{page} has the first marker"
    assert end, f"{page} has the second marker"
    where = f"The tests ran on {platform.system()} with Python {platform.python_version()}, on a single machine."
    page.write_text(f"{before}{begin}\n\n{render(results)}\n\n{where}\n\n{end}{after}", encoding="utf-8")


def _merged(earlier: Results, now: Results) -> Results:
    ran = {cell: outcome for cell, outcome in now.outcomes.items() if outcome.verdict != NOT_RUN.verdict}
    versions = {client: version for client, version in now.versions.items() if version}
    return Results(earlier.versions | versions, earlier.outcomes | ran)


def read_results(text: str) -> Results:
    """The results of the run that wrote a page."""
    notes = dict(_NOTE.findall(text))
    keys = {row: key for key, row in FEATURES.items()}
    results = Results()
    for (client, row), verdict in _cells(text).items():
        if row == VERSION_ROW:
            results.versions[client] = verdict.removeprefix("-")
        elif client in CLIENTS and row in keys:
            word, _, number = verdict.removesuffix(")").partition(" (")
            results.outcomes[client, keys[row]] = Outcome(word.replace("-", "cannot"), notes[number] if number else "")
    return results


def read_page(text: str) -> dict[tuple[str, str], str]:
    """(client, row) -> verdict, from the page's table; raises ValueError if there is none."""
    return {cell: verdict for cell, verdict in _cells(text).items() if cell[1] != VERSION_ROW}


def _cells(text: str) -> dict[tuple[str, str], str]:
    _, begin, rest = text.partition(BEGIN)
    table, end, _ = rest.partition(END)
    if not begin or not end:
        raise ValueError("the page has no markers")
    rows = [
        [cell.strip() for cell in line.strip().strip("|").split("|")]
        for line in table.splitlines()
        if line.startswith("|")
    ]
    (_, *clients), _, *features = rows
    return {(client, row[0]): verdict for row in features for client, verdict in zip(clients, row[1:], strict=True)}
