"""The command line leaves paths to `kraft_log`, whose methods follow the routes when these change."""

import ast
import re
from pathlib import Path

import pytest

from api.http.routes import routes

CLI = Path(__file__).resolve().parents[3] / "cli"
ROOTS = {route.path.split("/")[1] for route in routes()} - {""}
PATH = re.compile(rf"(^|^[A-Z]+ |:\d+)/({'|'.join(map(re.escape, ROOTS))})([/? ]|$)")


def paths_in(source):
    """The texts that begin a route's path, also as a part of an f-string. A sentence may name a path."""
    texts = (node.value for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Constant))
    return [text for text in texts if isinstance(text, str) and PATH.search(text)]


@pytest.mark.parametrize("source", ['get("/readyz")', 'f"{url}/console"', 'f"GET /v3/clusters/-/topics/{name}"'])
def test_a_path_is_noticed(source):
    assert paths_in(source)


def test_no_path_of_a_route_is_in_the_command_line():
    sources = {str(file.relative_to(CLI)): file.read_text(encoding="utf-8") for file in CLI.rglob("*.py")}
    del sources["jobs/health_server.py"]  # it serves such paths itself, and requests none
    suspects = {name: source for name, source in sources.items() if any(f"/{root}" in source for root in ROOTS)}
    assert {name: paths for name, source in suspects.items() if (paths := paths_in(source))} == {}
