"""Lets the console's pages that another node of this cluster has served use this node's API.

When a node goes down, the console in the browser turns to another one. Its origin is then the advertised address of the
first node. Without TLS an attacker could serve pages at that origin too, by controlling the name or by taking the port
while the node is down. So such a page gets no more trust than any other client: it logs in with what its user has
typed, and its writes carry a header that no HTML form can send. A browser sends that header only after a CORS preflight
(`cross_origin.py`), and then adds no stored password or certificate.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from aiohttp import web

    from metadata.image import Image

SCRIPT_HEADER: Final = "X-Requested-With"
LOOPBACK_NAMES: Final = {"localhost": "127.0.0.1"}
"""Browsers resolve this name themselves, so that it is always this machine."""
DEFAULT_PORTS: Final = {"http": "80", "https": "443"}
"""Browsers leave them out."""


def is_write_of_cluster_page(request: web.Request, scheme: str, image: Image) -> bool:
    """Whether the request comes from a script of such a page, without the browser's own logins."""
    return SCRIPT_HEADER in request.headers and is_page_of_cluster(request.headers.get("Origin", ""), scheme, image)


def is_page_of_cluster(origin: str, scheme: str, image: Image) -> bool:
    """Whether `origin` is the advertised HTTP listener of a registered broker; `scheme` is that of all of them."""
    given, _, authority = origin.lower().partition("://")
    if given != scheme or not authority:
        return False
    host, port = authority, DEFAULT_PORTS[scheme]
    if not authority.endswith("]") and ":" in authority:
        host, _, port = authority.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    host = LOOPBACK_NAMES.get(host, host)
    return any(
        port == str(at.port) and host == LOOPBACK_NAMES.get(at.host.lower(), at.host.lower())
        for at in (broker.http for broker in image.brokers.values())
    )
