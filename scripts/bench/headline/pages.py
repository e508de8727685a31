"""Writes the tables into their pages. Each table stands between two comments, and replaces what was there."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from scripts.bench.headline.figures import Figure, Results, TableName
from scripts.bench.peers.comparison import Line, markdown

PAGES: Final[Mapping[TableName, str]] = {
    "readme": "README.md",
    "details": "scripts/bench/results/nodes.md",
    "failover": "docs/reference/performance.md",
    "request-sizes": "docs/operate/tuning.md",
}
BEGIN: Final = "<!-- written by scripts.bench.headline -->"
END: Final = "<!-- end of the measured table -->"
BLOCK: Final = re.compile(f"{re.escape(BEGIN)}.*?{re.escape(END)}", re.DOTALL)


def tables(results: Results, order: Sequence[str]) -> dict[TableName, str]:
    """Return each table that has lines, with its caption. `order` has the names of the rows."""
    figures = [figure for name in order if name in results.rows for figure in results.rows[name].figures]
    kafka = f"Kafka {results.kafka_version}"
    lines: dict[TableName, list[Line]] = {name: [] for name in PAGES}
    for figure in figures:
        if figure.table in {"readme", "details"}:
            lines["details"].append(_detailed_line(figure, kafka))
        if figure.table == "readme" and not figure.promise:
            lines["readme"].append({"measure": figure.measure, "Kraft": figure.kraft, kafka: _kafka_cell(figure)})
        elif figure.table == "failover":
            lines["failover"].append({"what pauses": figure.measure, "Kraft": figure.kraft, kafka: _kafka_cell(figure)})
        elif figure.table == "request-sizes":
            lines["request-sizes"].append(
                {"records in a request": figure.measure, "CPU time of a record": figure.kraft}
            )
    texts = {name: [markdown(own)] for name, own in lines.items() if own}
    if writes := _write_lines(figures, kafka):
        texts["readme"] = [markdown(writes), *texts.get("readme", ())]
    caption = f"Release {results.release} on {results.machine}:"
    return {name: "\n\n".join([caption, *own]) for name, own in texts.items()}


def _write_lines(figures: Sequence[Figure], kafka: str) -> list[Line]:
    """Return a line for each load of writes, with a cell for each promise."""
    lines: dict[str, Line] = {}
    for figure in figures:
        if figure.promise:
            line = lines.setdefault(figure.measure, {f"writes of one producer, Kraft vs {kafka}": figure.measure})
            kraft_rate = figure.kraft.split()[0]  # the unit follows Kafka's rate
            ratio = figure.ratio.split()[0]  # only the results have the range of the rounds
            line[figure.promise] = f"{ratio}: {kraft_rate} vs {_kafka_cell(figure)}"
    return list(lines.values())


def _kafka_cell(figure: Figure) -> str:
    return figure.kafka if figure.is_kafka_warm else f"{figure.kafka}, while its JVM was still compiling"


def _detailed_line(figure: Figure, kafka: str) -> Line:
    compilers = "" if figure.jit_share is None else f"{figure.jit_share:.0%}"
    return {
        "measure": f"{figure.measure}; {figure.promise}" if figure.promise else figure.measure,
        "Kraft": figure.kraft,
        kafka: figure.kafka,
        "ratio": figure.ratio,
        "for the same CPU": figure.for_same_cpu,
        "JIT": f"{compilers}, left out" if figure.leaves_compiler_out else compilers,
    }


def require_places(project: Path) -> None:
    """End the program unless each page has exactly one place for its table."""
    for page in PAGES.values():
        if len(BLOCK.findall((project / page).read_text(encoding="utf-8"))) != 1:
            raise SystemExit(f"bench: {page} must have one place for its table, between {BEGIN} and {END}")


def write(project: Path, texts: Mapping[TableName, str]) -> None:
    require_places(project)
    for name, text in texts.items():
        page = project / PAGES[name]
        before, after = BLOCK.split(page.read_text(encoding="utf-8"))
        page.write_text(f"{before}{BEGIN}\n\n{text}\n\n{END}{after}", encoding="utf-8")
