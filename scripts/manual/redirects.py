"""Lets the old addresses of the built site lead to the pages and sections that have moved.

Any web server can serve the site, so a page that has gone is a small file that sends the browser on.
"""

import posixpath
import shutil
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Final

from api.http.console.console_files import ASSETS
from api.http.console.moved_pages import MOVED, moves_attribute, successor_of

SCRIPT: Final = ASSETS / "manual_moves.js"
FORMER_PAGE: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<title>Moved · Kraft</title>
<link rel="canonical" href="{successor}">
<script>location.replace("{successor}?from={page}" + location.hash)</script>
<noscript><meta http-equiv="refresh" content="0; url={successor}"></noscript>
<p>This page has <a href="{successor}">moved</a>.</p>
</html>
"""


def add_redirects(site: Path, folders: Mapping[str, str]) -> None:
    """Add the redirects to a built site. `folders` has each page's folder in the site, by its name in `MOVED`."""

    def link(folder: str, target: str) -> str:
        return posixpath.relpath(f"/{folders[target]}", f"/{folder}") + "/"

    shutil.copy(SCRIPT, site)
    for page, folder in folders.items():
        script = posixpath.relpath(f"/{SCRIPT.name}", f"/{folder}")
        tag = f'<script defer src="{script}" data-moves="{moves_attribute(page, partial(link, folder))}"></script>'
        built = site / folder / "index.html"
        built.write_text(built.read_text(encoding="utf-8").replace("</head>", f"{tag}</head>", 1), encoding="utf-8")
    for page in MOVED:
        successor = successor_of(page)
        if successor is None:
            continue
        folder = page.removesuffix(".md")
        (site / folder).mkdir(parents=True)
        text = FORMER_PAGE.format(page=page, successor=link(folder, successor))
        (site / folder / "index.html").write_text(text, encoding="utf-8")
