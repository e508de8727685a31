"""Serves the installed manual below `/console/manual/`, so that the console can link to the runbooks.

A page is plain HTML at the path of its Markdown file. So the browser itself follows the links between pages and finds
their headings, also behind a proxy, and a runbook opens without a login and while the cluster has no quorum.
The search runs in the browser (`assets/manual_search.js`), on a list of all headings that it fetches at its first use.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections import Counter
from functools import cache, partial
from html import escape
from typing import TYPE_CHECKING, Final

from aiohttp import web

from api.http.access.needs import NOTHING
from api.http.console.console_files import MEDIA_TYPES, PAGE_HEADERS
from api.http.protocol.errors import NOT_FOUND, ApiError
from api.http.protocol.kept_reply import KeptReply, keep, kept_document, reply_from
from api.http.routing.declaration import route
from runtime.manual import CHANGELOG, MANUAL

if TYPE_CHECKING:
    from pathlib import Path

    from markdown_it.token import Token

TEXT: Final = "text/plain; charset=utf-8"
SERVED_AS: Final = {
    ".md": MEDIA_TYPES[".html"],
    ".svg": MEDIA_TYPES[".svg"],
    ".webp": "image/webp",
    ".json": TEXT,
    ".yml": TEXT,
}
HEADINGS_FILE: Final = "headings.json"
FRAME: Final = """<!doctype html>
<html lang="en" class="manual">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title} · Kraft</title>
<link rel="icon" href="{root}console/icon.svg">
<link rel="stylesheet" href="{root}console/console.css">
<script src="{root}console/theme.js"></script>
<script type="module" src="{root}console/manual_search.js"></script>
</head>
<body>
<header class="bar">
  <a class="brand" href="{root}console"><img src="{root}console/icon.svg" alt="" width="20" height="20">Kraft</a>
  <nav><a href="{root}console">Console</a><a href="{root}console/manual/README.md">Manual</a></nav>
  <div role="search">
    <input type="search" aria-label="Search the manual's headings" placeholder="Search headings" autocomplete="off">
    <div class="found-headings" tabindex="-1" hidden><p class="muted" role="status"></p><ul></ul></div>
  </div>
</header>
<article>
{content}</article>
</body>
</html>
"""
_FILES: Final = {media_type.partition(";")[0]: bytes for media_type in SERVED_AS.values()}


@route(
    "GET",
    "/console/manual/{path:.+}",
    None,
    needs=NOTHING,
    answers={200: _FILES, 302: None, 304: None},
    answer_headers={"Location": "The successor of a page that has gone."},
)
async def get_manual_file(request: web.Request) -> web.Response:
    """Get a page or an image of the manual."""
    name = request.match_info["path"]
    if name == HEADINGS_FILE:
        return reply_from(await kept_document(request, MANUAL / name, _headings_reply), request)
    if name not in _files():
        raise ApiError(404, NOT_FOUND, f"the manual has no page {name[:64]!r}: open /console/manual/README.md")
    return reply_from(await kept_document(request, _files()[name], partial(_reply, name)), request)


@cache
def _files() -> dict[str, Path]:
    """Return the manual's files by their paths below `/console/manual/`. A request can only choose among these."""
    files = {path.relative_to(MANUAL).as_posix(): path for path in MANUAL.rglob("*") if path.suffix in SERVED_AS}
    return {**files, CHANGELOG.name: CHANGELOG}


def _reply(name: str) -> KeptReply:
    path = _files()[name]
    if path.suffix != ".md":
        return keep(path.read_bytes(), SERVED_AS[path.suffix])
    return keep(render(name, path.read_text(encoding="utf-8")).encode(), SERVED_AS[".md"], PAGE_HEADERS)


def _headings_reply() -> KeptReply:
    pages = {name: path for name, path in sorted(_files().items()) if path.suffix == ".md"}
    headings = {name: headings_of(path.read_text(encoding="utf-8")) for name, path in pages.items()}
    return keep(json.dumps(headings).encode(), SERVED_AS[".json"])


def headings_of(markdown: str) -> list[dict[str, str]]:
    """Return the text and the anchor of each heading. It uses patterns, because parsing all pages takes seconds."""
    prose = re.sub(r"(?ms)^ *(`{3,}).*?^ *\1$", "", markdown)
    used = Counter[str]()
    headings = re.findall(r"(?m)^#{1,6} (.+)", prose)
    return [{"text": heading.replace("`", ""), "anchor": _next_anchor(heading, used)} for heading in headings]


def _next_anchor(heading: str, used: Counter[str]) -> str:
    """Return the anchor of a page's next heading. GitHub makes the same, and the manual's links are written for it."""
    anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
    earlier_count = used[anchor]
    used[anchor] += 1
    return f"{anchor}-{earlier_count}" if earlier_count else anchor


def render(name: str, markdown: str) -> str:
    """Return the HTML of the page at the path `name`. HTML in the Markdown becomes text, and comments are left out."""
    from markdown_it import MarkdownIt  # noqa: PLC0415 - most nodes never show a page

    def as_text(_renderer: object, tokens: list[Token], index: int, *_: object) -> str:
        return escape(re.sub(r"(?s)<!--.*?-->", "", tokens[index].content))

    parser = MarkdownIt("commonmark").enable("table")
    parser.add_render_rule("html_block", as_text)
    parser.add_render_rule("html_inline", as_text)
    tokens = parser.parse(markdown)
    used_anchors = Counter[str]()
    for index, token in enumerate(tokens):
        token.attrs.pop("style", None)  # the alignment of a column, which the content security policy forbids
        if token.type == "heading_open":
            token.attrs["id"] = _next_anchor(tokens[index + 1].content, used_anchors)
        for part in token.children or ():
            if part.type != "link_open":
                continue
            address = _served_link(name, str(part.attrs.pop("href")))
            if address is not None:
                part.attrs["href"] = address
    return FRAME.format(
        title=escape(markdown.partition("\n")[0].removeprefix("# ")),
        root="../" * (name.count("/") + 2),
        content=parser.renderer.render(tokens, parser.options, {}),
    )


def _served_link(page: str, link: str) -> str | None:
    """Return the address that a link on this page has in the served manual.

    Returns None for a link to an example or a source, because a wheel lacks those. The changelog lies beside `docs`,
    but is served among the pages, so the links from it and to it change.
    """
    if link.startswith(("#", "https://")):
        return link
    path, mark, anchor = link.partition("#")
    folder = "" if page == CHANGELOG.name else posixpath.join(MANUAL.name, posixpath.dirname(page))
    in_project = posixpath.normpath(posixpath.join(folder, path))
    target = in_project.removeprefix(f"{MANUAL.name}/")
    if _files().get(target) != MANUAL.parent / in_project:
        return None
    return _relative_address(page, target) + mark + anchor


def _relative_address(page: str, target: str) -> str:
    return posixpath.relpath(f"/{target}", posixpath.dirname(f"/{page}"))
