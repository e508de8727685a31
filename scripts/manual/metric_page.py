"""Fills the tables of the page on metrics from their declarations. The text between the tables is written by hand."""

import re

from api.http.metrics.declarations import BY_SUBJECT
from api.http.metrics.metric import Metric
from scripts.manual.markup import FOLDER, link, prose, table


def text() -> str:
    page = (FOLDER / "metrics.md").read_text(encoding="utf-8")
    for subject, metrics in BY_SUBJECT.items():
        old = re.search(rf"^## {re.escape(subject)}\n(?:(?![|#]).*\n)*(?P<table>(?:\|.*\n)+)", page, re.MULTILINE)
        assert old, f"add the heading '## {subject}' to metrics.md, and below it the line '| metric |'"
        new = table(("metric", "type and labels", "meaning"), map(_row, metrics))
        page = f"{page[: old.start('table')]}{new}\n{page[old.end() :]}"
    return page


def _row(metric: Metric) -> tuple[str, str, str]:
    name = f"`{metric.name}`"
    labels = ", ".join(f"`{label}`" for label in metric.labels)
    kind = f"{metric.kind.value} by {labels}" if labels else metric.kind.value
    return link(name, metric.page) if metric.page else name, kind, prose(metric.meaning)
