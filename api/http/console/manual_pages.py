"""Serves the installed manual below `/console/manual/`, so that the console can link to the runbooks.

A page is plain HTML at the path of its Markdown file. So the browser itself follows the links between pages and finds
their headings, also behind a proxy, and a runbook opens without a login and while the cluster has no quorum.
The search runs in the browser (`assets/manual_search.js`), on the text of all sections, fetched at its first use.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections import Counter
from functools import cache, partial
from html import escape
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Final

from aiohttp import web

from api.http.access.needs import NOTHING
from api.http.console.console_files import MEDIA_TYPES, PAGE_HEADERS, reading_installed_files, redirect_to_manual
from api.http.protocol.answers import Error
from api.http.protocol.errors import NOT_FOUND, ApiError
from api.http.protocol.kept_reply import KeptReply, keep, kept_document, reply_from
from api.http.protocol.media import JSON
from api.http.routing.declaration import route
from runtime.manual import CHANGELOG, LINKED_FILES, MANUAL, linked_root

if TYPE_CHECKING:
    from pathlib import Path

    from markdown_it.token import Token

TEXT: Final = "text/plain; charset=utf-8"
SERVED_AS: Final = {
    ".md": MEDIA_TYPES[".html"],
    ".svg": MEDIA_TYPES[".svg"],
    ".webp": "image/webp",
    ".json": TEXT,
    ".py": TEXT,
    ".yml": TEXT,
}
PROJECT: Final = "project/"
"""Begins the path of each file from outside the manual, such as an example."""
SECTIONS_FILE: Final = "sections.json"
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
    <input type="search" aria-label="Search the manual" placeholder="Search" autocomplete="off">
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
    answers={200: _FILES, 302: None, 304: None, 404: {"text/html": bytes, JSON: Error}},
    answer_headers={"Location": "The index of a folder."},
)
async def get_manual_file(request: web.Request) -> web.Response:
    """Get a page or an image of the manual."""
    name = request.match_info["path"]
    with reading_installed_files():
        if name == SECTIONS_FILE:
            return reply_from(await kept_document(request, MANUAL / name, _sections_reply), request)
        if (index := posixpath.join(name, "README.md")) in _files():
            return redirect_to_manual(request, index)
        if name not in _files() and "text/html" in request.headers.get("Accept", ""):
            return _no_page(name)
        if name not in _files():
            raise ApiError(404, NOT_FOUND, f"the manual has no page {name[:64]!r}: open /console/manual/README.md")
        return reply_from(await kept_document(request, _files()[name], partial(_reply, name)), request)


def _no_page(name: str) -> web.Response:
    """Return the 404 for a browser, which has the manual's frame with its search."""
    page = render(name, "# There is no such page\n\nSearch the manual, or choose **Manual** for its contents.")
    return web.Response(status=404, body=page.encode(), headers={"Content-Type": SERVED_AS[".md"], **PAGE_HEADERS})


@cache
def _files() -> dict[str, Path]:
    """Return the manual's files by their paths below `/console/manual/`. A request can only choose among these."""
    files = {path.relative_to(MANUAL).as_posix(): path for path in MANUAL.rglob("*") if path.suffix in SERVED_AS}
    root = linked_root()
    linked = [path for name in LINKED_FILES for path in (root / name, *(root / name).glob("*"))]
    files |= {PROJECT + path.relative_to(root).as_posix(): path for path in linked if path.suffix in SERVED_AS}
    return {**files, CHANGELOG.name: CHANGELOG}


def _reply(name: str) -> KeptReply:
    path = _files()[name]
    if path.suffix != ".md":
        return keep(path.read_bytes(), SERVED_AS[path.suffix])
    return keep(render(name, path.read_text(encoding="utf-8")).encode(), SERVED_AS[".md"], PAGE_HEADERS)


def _sections_reply() -> KeptReply:
    pages = {name: path for name, path in sorted(_files().items()) if path.suffix == ".md"}
    pages = {name: path for name, path in pages.items() if not name.startswith(PROJECT)}  # they would outrank guides
    sections = {name: sections_of(path.read_text(encoding="utf-8")) for name, path in pages.items()}
    return keep(json.dumps(sections).encode(), SERVED_AS[".json"])


def sections_of(markdown: str) -> list[dict[str, str]]:
    """Return each heading with its anchor and the text below it. It uses patterns, because parsing takes seconds."""
    without_comments = re.sub(r"(?s)<!--.*?-->", "", markdown)
    with_flat_code = re.sub(r"(?ms)^ *(`{3,}).*?^ *\1$", lambda code: code[0].replace("\n", " "), without_comments)
    _, *parts = re.split(r"(?m)^#{1,6} (.+)", with_flat_code)
    used = Counter[str]()
    return [
        {"heading": heading.replace("`", ""), "anchor": _next_anchor(heading, used), "text": _plain_text(text)}
        for heading, text in zip(parts[::2], parts[1::2], strict=True)
    ]


def _plain_text(markdown: str) -> str:
    """Return the words of a section, without the addresses of links and the marks of code, emphasis and tables."""
    return " ".join(re.sub(r"\]\([^)\s]*\)|```\w*|-{3,}|[`*|\[]", "", markdown).split())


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
        if token.type == "table_open" and _lists_settings(tokens, index):
            token.attrs["class"] = "of-settings"
        _serve_links(name, token.children or [])
    return FRAME.format(
        title=escape(markdown.partition("\n")[0].removeprefix("# ")),
        root="../" * (name.count("/") + 2),
        content=parser.renderer.render(tokens, parser.options, {}),
    )


def _lists_settings(tokens: list[Token], table_index: int) -> bool:
    """Whether the table that opens at this index has the columns of the settings' reference, which a phone stacks."""
    head = takewhile(lambda token: token.type != "thead_close", islice(tokens, table_index, None))
    return [token.content for token in head if token.type == "inline"][1:] == ["type", "default", "meaning"]


def _serve_links(page: str, parts: list[Token]) -> None:
    """Give the links and images of a paragraph their addresses in the served manual.

    A wheel lacks the tests and the pages for contributors. A link to those becomes its text, and the file's path.
    """
    missing = None
    for part in parts:
        if part.type == "image":
            source = str(part.attrs["src"])
            part.attrs["src"] = _served_link(page, source) or source
        elif part.type == "link_open":
            link = str(part.attrs["href"])
            if (address := _served_link(page, link)) is None:
                missing = _path_in_project(page, link.partition("#")[0])
                part.type = "text"
            else:
                part.attrs["href"] = address
        elif part.type == "link_close" and missing is not None:
            part.type = "text"
            part.content = f" ({missing} in Kraft's source)"
            missing = None


def _served_link(page: str, link: str) -> str | None:
    """Return the address that a link on this page has in the served manual, or None if its file is not served."""
    if link.startswith(("#", "https://", "http://", "mailto:")):
        return link
    path, mark, anchor = link.partition("#")
    target = _served_path(_path_in_project(page, path))
    return _relative_address(page, target) + mark + anchor if target in _files() else None


def _path_in_project(page: str, link: str) -> str:
    """Return the path in a checkout of the file to which a served page links."""
    is_outside = page == CHANGELOG.name or page.startswith(PROJECT)
    source = page.removeprefix(PROJECT) if is_outside else posixpath.join(MANUAL.name, page)
    return posixpath.normpath(posixpath.join(posixpath.dirname(source), link))


def _served_path(in_project: str) -> str:
    """Return the path below `/console/manual/` of a file of the checkout, or of a folder's index."""
    if in_project == CHANGELOG.name:
        return in_project
    top, _, below = in_project.partition("/")
    path = below if top == MANUAL.name else PROJECT + in_project
    index = posixpath.join(path, "README.md")
    return index if index in _files() else path


def _relative_address(page: str, target: str) -> str:
    return posixpath.relpath(f"/{target}", posixpath.dirname(f"/{page}"))
