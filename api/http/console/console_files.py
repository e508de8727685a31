"""Serves the files of the console from `assets/`.

The files contain nothing about the cluster and need no login. A page gets all its data from the HTTP API, with the
rights of its user. The `Content-Security-Policy` ensures that scripts and styles come only from these files, and that
strings never become markup.

All addresses are relative, so that a proxy may serve the node below a path of its own.

The addresses of a page's files contain a hash of their contents, so browsers cache them, and a second visit takes one
request. A page also preloads the modules that its scripts import, so that they are not fetched one after another.
"""

from __future__ import annotations

import re
from contextlib import contextmanager
from functools import lru_cache
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING, Final

from aiohttp import web
from yarl import URL

from api.http.access.needs import NOTHING
from api.http.protocol.answers import Error
from api.http.protocol.errors import NOT_FOUND, RETRIABLE, ApiError
from api.http.protocol.kept_reply import KeptReply, keep, reply_from
from api.http.protocol.media import JSON
from api.http.routing.declaration import route

if TYPE_CHECKING:
    from collections.abc import Iterator

ASSETS: Final = Path(__file__).parent / "assets"
PAGE: Final = "index.html"
FILE: Final = re.compile(r"(?:(?P<version>[0-9a-f]{16})/)?(?P<name>[\w.%-]+\.(?:css|html|js|py|svg))")
"""Matches the address of a file below /console, with an optional hash. Every other address there names a page."""
LINK: Final = re.compile(r'"/console/([a-z]+)"')
"""Matches a link to a page, and captures the page's name, which is also the name of the page's module."""
FILE_LINK: Final = re.compile(r'"/console/(?!operations)([a-z_]+\.(?:css|js|svg))"')  # the node makes the operations
IMPORT: Final = re.compile(r'from "\./([a-z_]+\.js)"')
LATE_IMPORT: Final = re.compile(r'import\("\./([a-z_]+\.js)"\)')
DEPTH_MAX: Final = 32
PRELOAD: Final = '<link rel="modulepreload" fetchpriority="low"'
"""The start of the tag that preloads a module. Its priority is low, because the first paint waits for the styles."""
MEDIA_TYPES: Final = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
PAGE_HEADERS: Final = {
    # `connect-src` allows any host, because the page moves to other nodes when this node is down. It can't list their
    # addresses, which only users who have logged in may see.
    "Content-Security-Policy": "default-src 'self'; connect-src 'self' http: https:; object-src 'none'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    "Referrer-Policy": "same-origin",
}
KEPT_HEADERS: Final = {"Cache-Control": "public, max-age=31536000, immutable"}
_FILES: Final = {media_type.partition(";")[0]: bytes for media_type in MEDIA_TYPES.values()}


@route("GET", "/console", None, needs=NOTHING, answers={200: {"text/html": bytes}, 304: None})
async def get_page(request: web.Request) -> web.Response:
    """Open the console in a browser."""
    # The HTML is the same for all pages: its script shows the page that the path names.
    name = request.match_info.get("path") or "overview"
    with reading_installed_files():
        version = assets_version()
        is_known = name in _page_names(version)
        page = _page(version, name if is_known else None, _way_to_root(request), has_query=bool(request.query))
    answer = reply_from(page, request)
    if not is_known and answer.status == 200:
        answer.set_status(404)
    return answer


@route(
    "GET", "/docs", None, needs=NOTHING, answers={302: None}, answer_headers={"Location": "The page in the console."}
)
async def get_api_page(request: web.Request) -> web.Response:
    """Read about this API in a browser."""
    page = URL(f"{_way_to_root(request)}console/docs").with_query(request.query)
    return web.Response(status=302, headers={"Location": str(page)})


@route(
    "GET",
    "/console/{path:.+}",
    None,
    needs=NOTHING,
    answers={200: _FILES, 302: None, 304: None, 404: {"text/html": bytes, JSON: Error}},
    answer_headers={"Location": "For `manual`, its first page."},
)
async def get_file(request: web.Request) -> web.Response:
    """Get a file or a page of the console."""
    if request.match_info["path"] == "manual":
        return redirect_to_manual(request, "README.md")
    # A path that is no file name, such as `topics`, names a page.
    asked = FILE.fullmatch(request.match_info["path"])
    if asked is None:
        return await get_page(request)
    name = asked["name"]
    with reading_installed_files():
        version = assets_version()
        if name == PAGE or name not in _file_names(version):
            raise ApiError(404, NOT_FOUND, f"the console has no file {name[:64]!r}: open /console")
        return reply_from(_file(version, name, is_kept=asked["version"] == version), request)


@contextmanager
def reading_installed_files() -> Iterator[None]:
    """Refuse the request if a file is missing or half written, as it is while an upgrade replaces the installation."""
    try:
        yield
    except (OSError, UnicodeDecodeError):
        message = "this node can't read its installed files: if Kraft is being upgraded, retry after the node's restart"
        raise ApiError(503, RETRIABLE, message) from None


def redirect_to_manual(request: web.Request, page: str) -> web.Response:
    return web.Response(status=302, headers={"Location": f"{_way_to_root(request)}console/manual/{page}"})


def _way_to_root(request: web.Request) -> str:
    """Return the relative address of `/` as the browser sees it from the request's path, such as `../`.

    It uses the raw path, because the dispatcher drops a slash at the end, which the browser counts.
    """
    path = URL(request.raw_path, encoded=True).raw_path
    return "../" * min(path.count("/") - 1, DEPTH_MAX)


def assets_version() -> str:
    """Return a hash of all the console's files. What is cached under it is made again when a file changes."""
    return _version(frozenset((path.name, path.stat().st_mtime_ns) for path in ASSETS.iterdir()))


@lru_cache(maxsize=1)
def _version(_changed_ns: frozenset[tuple[str, int]]) -> str:
    """Hash the files. The argument only makes the cache expire when a file comes, changes or goes."""
    return sha256(b"\0".join(path.read_bytes() for path in sorted(ASSETS.iterdir()))).hexdigest()[:16]


@lru_cache(maxsize=1)
def _file_names(_version: str) -> frozenset[str]:
    return frozenset(path.name for path in ASSETS.iterdir())


@lru_cache(maxsize=1)
def _page_names(_version: str) -> frozenset[str]:
    """Return the names of the pages that the navigation in `index.html` links to."""
    return frozenset(LINK.findall(_text(PAGE)))


@lru_cache(maxsize=128)
def _file(_version: str, name: str, *, is_kept: bool) -> KeptReply:
    path = ASSETS / name
    return keep(path.read_bytes(), MEDIA_TYPES[path.suffix], KEPT_HEADERS if is_kept else {})


@lru_cache(maxsize=32)
def _page(version: str, name: str | None, root: str, *, has_query: bool) -> KeptReply:
    """Return the HTML for the page `name`, with relative, hashed addresses of its files and with its modules preloaded.

    If the address has a query, the page also preloads the modules for details, which it would otherwise import later.
    """
    modules = _modules(["main.js", *([f"{name}.js"] if name else [])])
    if has_query and name:
        modules = _modules([*modules, *LATE_IMPORT.findall(_text(f"{name}.js"))])
    links = "".join(f'{PRELOAD} href="/console/{module}">\n' for module in modules)
    page = _text(PAGE).replace("</head>", f"{links}</head>")
    page = FILE_LINK.sub(rf'"/console/{version}/\1"', page).replace('"/console', f'"{root}console')
    return keep(page.encode(), MEDIA_TYPES[".html"], PAGE_HEADERS)


def _modules(names: list[str]) -> list[str]:
    """Return these JavaScript modules and all modules that they import, directly or indirectly."""
    found = dict.fromkeys(names)
    waiting = list(found)
    while waiting:
        new = [name for name in IMPORT.findall(_text(waiting.pop())) if name not in found]
        found.update(dict.fromkeys(new))
        waiting += new
    return list(found)


def _text(name: str) -> str:
    return (ASSETS / name).read_text(encoding="utf-8")
