"""Refuses the requests that a foreign web page makes a browser send: all writes, and after DNS rebinding reads too.

A browser names the page that a write comes from in `Origin` and `Sec-Fetch-Site`, and no page can change these headers.
Clients other than browsers send neither header.

In DNS rebinding, an attacker points the page's own host name at this node's address. The browser then takes the page
for one of this node's, and only the unknown name in `Host` exposes the page. `http.allowed.hosts` allows more names,
both in `Origin` and in `Host`.

Pages of `http.allowed.origins` and of the cluster's nodes may use the API, and browsers let them read the answers
(`cross_origin.py`).
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final

from api.http.access.cluster_pages import is_write_of_cluster_page
from api.http.protocol.errors import FORBIDDEN, ApiError

if TYPE_CHECKING:
    from aiohttp import web

    from api.http.settings import HttpSettings
    from metadata.image import Image

PRIVATE_DOMAINS: Final = ("localhost", "local", "internal", "home.arpa", "lan", "svc")
"""Domains that are never in the public DNS, so that no foreign page can have a name in them (RFC 6761, 6762, 8375)."""


def check_host(request: web.Request, settings: HttpSettings, image: Image) -> None:
    """Raise 403 if the `Host` header has a public name that this node does not know, which may mean DNS rebinding.

    A request over TLS always passes, because the browser has compared the name with the node's certificate.
    """
    host = request.headers.get("Host", "")
    if _is_private(host) or request.secure or _is_own_name(_name_in(host), settings, image):
        return
    raise ApiError(
        403,
        FORBIDDEN,
        f"this node does not know the name {_name_in(host)[:253]!r}, which may be that of a foreign web page: use the "
        "node's address, or add the name to http.allowed.hosts",
    )


def check_origin(request: web.Request, settings: HttpSettings, image: Image) -> None:
    """Raise 403 if the request comes from a web page of another origin, unless that page is allowed.

    A page that hides its origin sends `Origin: null`, and counts as foreign.
    """
    origin = request.headers.get("Origin")
    site = request.headers.get("Sec-Fetch-Site", "none")
    if site == "same-origin" or (origin is None and site == "none"):
        return
    authority = (origin or "").partition("://")[2]
    if authority and authority.lower() == request.headers.get("Host", "").lower():
        return
    if authority and _name_in(authority) in settings.allowed_hosts:
        return
    if origin and origin.lower() in settings.allowed_origins:
        return
    if is_write_of_cluster_page(request, settings.scheme, image):
        return
    page = f"a web page at {origin[:253]}" if authority and origin else "another web page"
    raise ApiError(
        403,
        FORBIDDEN,
        f"this request comes from {page}, and only pages of this node may change something: if the page is yours, add "
        "its host name to http.allowed.hosts",
    )


def _is_own_name(name: str, settings: HttpSettings, image: Image) -> bool:
    if name in settings.allowed_hosts or name in settings.own_hosts:
        return True
    brokers = image.brokers.values()
    return any(name == at.host.lower() for broker in brokers for at in (broker.http, *broker.listeners.values()))


@lru_cache(maxsize=1024)
def _is_private(host: str) -> bool:
    """Return whether a `Host` header is empty, an IP address, or a name that no foreign page can have."""
    name = _name_in(host)
    has_no_dot = "." not in name  # as in IPv6 addresses, and in names that a local network completes
    is_address = name.rpartition(".")[2][:1].isdigit()  # as in `127.1`; no top-level domain starts with a digit
    return has_no_dot or is_address or name.endswith(tuple(f".{domain}" for domain in PRIVATE_DOMAINS))


def _name_in(host: str) -> str:
    """Return the name in `name:port` or `[address]:port`, in lower case and without a dot at its end."""
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host.partition(":")[0].lower().removesuffix(".")
