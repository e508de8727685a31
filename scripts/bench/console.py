"""The console: the bytes of all its files, and the time until a page is first painted and shows its rows.

Needs `chromium` on the PATH. Each visit has a browser profile of its own, without any file of the console. It has shown
another page of the node before, so that the start of the browser's processes does not count.
"""

import re
import shutil
import statistics
import sys
from typing import Final

from playwright.sync_api import Browser, sync_playwright

from api.http.console.console_files import ASSETS, PAGE
from scripts.bench.nodes import Node, cluster
from scripts.bench.raw_http import expect
from scripts.bench.report import bound, parser, show
from scripts.bench.startup import make_partitions

PAINT_MS_MAX: Final = 100
SETTLE_MS: Final = 700
"""A new profile keeps two cores busy for about so long."""
PAGES: Final = ("/console", "/console/topics?topic=many-0&partition=0", "/console/topics", "/console/nodes")
BARE_PAGE: Final = "/readyz"
WATCH_ROWS: Final = """
window.rowsMs = new Promise((resolve) => {
  const look = () => document.querySelector("tr[aria-rowindex], .verdict .notice") && resolve(performance.now());
  new MutationObserver(look).observe(document, { childList: true, subtree: true });
});
"""
PAINT_MS: Final = """new Promise((resolve) => new PerformanceObserver((found) => {
  found.getEntriesByName("first-contentful-paint").forEach((paint) => resolve(paint.startTime));
}).observe({ type: "paint", buffered: true }))"""


def size_bytes(node: Node) -> int:
    """The page with all scripts and styles as the node sends them, without compression."""
    names = ["docs", "operations.js", *(path.name for path in ASSETS.iterdir() if path.name != PAGE)]
    with node.connect() as connection:
        return sum(len(expect(connection.get(f"/console/{name}"), 200).body) for name in names)


def first_page_bytes(node: Node) -> int:
    """The overview with the files that it names, without compression."""
    with node.connect() as connection:
        page = bytes(expect(connection.get("/console"), 200).body)
        names = set(re.findall(r'"(console/[^"]+\.(?:css|js|svg))"', page.decode()))
        return len(page) + sum(len(expect(connection.get(f"/{name}"), 200).body) for name in names)


def visit(browser: Browser, node: Node, path: str) -> tuple[float, float]:
    """Return the milliseconds until the first paint with content, and until the first row of a table or the health."""
    with browser.new_context() as profile:
        tab = profile.new_page()
        tab.goto(f"http://127.0.0.1:{node.port}/healthz")
        tab.wait_for_timeout(SETTLE_MS)
        tab.add_init_script(WATCH_ROWS)
        tab.goto(f"http://127.0.0.1:{node.port}{path}")
        tab.wait_for_timeout(SETTLE_MS)  # the page notes its times itself, undisturbed
        if path != BARE_PAGE:
            tab.wait_for_selector("tr[aria-rowindex], .verdict .notice")
        return tab.evaluate(PAINT_MS), 0 if path == BARE_PAGE else tab.evaluate("rowsMs")


def row(what: str, measured: float, at_most: float | None = None) -> dict[str, object]:
    return {"what": what, "median": measured, "bound": None if at_most is None else bound(measured, at_most=at_most)}


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--rounds", type=int, default=7)
    chosen = options.parse_args()
    if (chromium := shutil.which("chromium") or shutil.which("chromium-browser")) is None:
        sys.exit("bench: no chromium on the PATH: apt-get install chromium")
    with cluster(directory=chosen.directory) as made, sync_playwright() as playwright:
        node = made.nodes[0]
        make_partitions(node, 100)
        rows = [row("all files, bytes", size_bytes(node))]
        rows.append(row("the first page, bytes", first_page_bytes(node)))
        browser = playwright.chromium.launch(executable_path=chromium)
        bare_ms = [visit(browser, node, BARE_PAGE)[0] for _ in range(chosen.rounds)]
        rows.append(row("a line of text without files: first paint, ms", statistics.median(bare_ms)))
        for path in PAGES:
            paints_ms, rows_ms = zip(*(visit(browser, node, path) for _ in range(chosen.rounds)), strict=True)
            rows.append(row(f"{path}: first paint, ms", statistics.median(paints_ms), PAINT_MS_MAX))
            rows.append(row(f"{path}: first row, ms", statistics.median(rows_ms)))
    show("The console", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
