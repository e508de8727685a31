"""The URL at which a client sees this API, which differs from the node's own URL behind a proxy.

A proxy announces it in `X-Forwarded-Proto`, `-Host`, `-Port` and `-Prefix`, or in `Forwarded` (RFC 7239).
Any client can send these headers. So they change only the links in that client's own answer, and no check of a host, an
origin, a login or a right reads them. A value that could not be part of a URL is ignored.
"""

import re
from typing import Final

from aiohttp import web

_SCHEME: Final = re.compile(r"https?", re.IGNORECASE | re.ASCII)
_HOST: Final = re.compile(r"(?:[\w.-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(?::\d{1,5})?", re.ASCII)
_PORT: Final = re.compile(r"[1-9]\d{0,4}", re.ASCII)
_ENDING_PORT: Final = re.compile(r":\d+$")
_DEFAULT_PORTS: Final = {"http": "80", "https": "443"}
_PREFIX: Final = re.compile(r"(?=.{1,256}$)(?:/[\w.~%:@+=-]+)+/?", re.ASCII)
"""A prefix is short, because a list repeats it in each of its links."""


def public_url(request: web.Request) -> str:
    """Return the URL of the API's root as the client sees it, without a slash at the end."""
    return f"{_scheme(request)}://{_host(request)}{public_prefix(request)}"


def public_prefix(request: web.Request) -> str:
    """Return the path that a proxy has removed from the request's path, such as `/kafka`, or else an empty text."""
    return _announced(request, "Prefix", _PREFIX).removesuffix("/")


def address_headers(request: web.Request) -> dict[str, str]:
    """Return the headers with which another node writes the same links as this node would."""
    return {
        "Host": request.host,
        "X-Forwarded-Proto": _scheme(request),
        "X-Forwarded-Host": _host(request),
        "X-Forwarded-Port": _announced(request, "Port", _PORT),
        "X-Forwarded-Prefix": public_prefix(request),
    }


def _scheme(request: web.Request) -> str:
    return _announced(request, "Proto", _SCHEME).lower() or request.scheme


def _host(request: web.Request) -> str:
    announced = _announced(request, "Host", _HOST)
    port = _announced(request, "Port", _PORT)
    # A port in the announced host is the one that the client has used, which a port mapping may hide from the proxy.
    if port and int(port) <= 65535 and not _ENDING_PORT.search(announced):
        name = announced or _ENDING_PORT.sub("", request.host)
        return name if port == _DEFAULT_PORTS[_scheme(request)] else f"{name}:{port}"
    # Many proxies announce the name without its port, while they pass `Host` on with the port.
    return announced if announced and not request.host.startswith(f"{announced}:") else request.host


def _announced(request: web.Request, part: str, valid: re.Pattern[str]) -> str:
    """Return this part of the URL as the proxy nearest to the client has announced it, or else an empty text."""
    value = request.headers.get(f"X-Forwarded-{part}", "").partition(",")[0].strip()
    if not value and request.forwarded:
        value = request.forwarded[0].get(part.lower(), "")
    return value if valid.fullmatch(value) else ""
