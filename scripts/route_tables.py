"""Fills the tables of routes in docs/ from the declarations of the routes; `scripts/check --fix` runs it.

The page decides which rows a table has and in which order, because the first cell of a row names the method and the
path. This script writes the route's summary into the second cell, what a retry of a write does into the third, and
the Python client's method into the fourth. Longer explanations are on /docs of a node.
"""

import re
from functools import cache
from pathlib import Path
from typing import Final

from api.http.routes import routes
from api.http.routing.path_templates import CLUSTER, GROUP, INSTANCE, PARTITION, SHARE_GROUP, TOPIC
from api.http.routing.route import Route
from scripts.python_api import has_method, method_name

DOCS: Final = Path(__file__).resolve().parent.parent / "docs"
PAGES: Final = (DOCS / "reference" / "routes.md",)
BEGINNINGS: Final = {"C": CLUSTER, "T": TOPIC, "P": PARTITION, "G": GROUP, "I": INSTANCE, "Q": SHARE_GROUP, "": ""}
"""What the letters stand for with which a path may begin."""
ROW: Final = re.compile(r"\| `(?P<method>GET|POST|PUT|PATCH|DELETE) (?P<letter>[CTPGIQ]?)(?P<path>/[^`]*)?` \|")


@cache
def _declared() -> dict[str, Route]:
    return {f"{route.method} {route.path}": route for route in routes()}


def _name(row: re.Match[str]) -> str:
    return f"{row['method']} {BEGINNINGS[row['letter']]}{row['path'] or ''}"


def _python_call(route: Route) -> str:
    """Return the route's method in `kraft.api`, with its positional arguments."""
    arguments = [part for part in re.findall(r"\{(\w+)\}", route.path) if part != "cluster_id"]
    if route.body is not None:
        arguments.append("body")
    return f"{method_name(route)}({', '.join(arguments)})"


def routes_in(page: Path) -> list[str]:
    """Return the method and path of each row."""
    return [_name(row) for line in page.read_text(encoding="utf-8").splitlines() if (row := ROW.match(line))]


def filled(page: Path) -> str:
    """The page as it should be; raises KeyError for a row whose route is not there."""
    lines = page.read_text(encoding="utf-8").splitlines(keepends=True)
    for index, line in enumerate(lines):
        if row := ROW.match(line):
            route = _declared()[_name(row)]
            second_copy = "" if route.second_copy is None else f" {route.second_copy.value}"
            method = f" `{_python_call(route)}`" if has_method(route) else ""
            lines[index] = f"{row[0]} {route.summary} |{second_copy} |{method} |\n"
    return "".join(lines)


if __name__ == "__main__":
    for path in PAGES:
        path.write_text(filled(path), encoding="utf-8")
