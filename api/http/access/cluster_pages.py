"""Lets a console page that another node of this cluster has served use this node's API.

When a node goes down, the console in the browser moves to another node. The page's origin is still the advertised
address of the first node. Without TLS an attacker could serve pages at that origin too, by controlling the host name or
by taking the port while the node is down.

So such a page gets no more trust than any other client. It logs in with what its user has typed, and its writes carry a
header that no HTML form can send. A browser sends that header only after a CORS preflight (`cross_origin.py`), and then
adds no stored password or certificate.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from aiohttp import web

    from metadata.image import Image

SCRIPT_HEADER: Final = "X-Requested-With"
"""The header that the console's scripts add to their requests. An HTML form can't send it."""
LOOPBACK_NAMES: Final = {"localhost": "127.0.0.1"}
"""Host names that count as their address, because browsers always resolve them to the local machine."""
DEFAULT_PORTS: Final = {"http": "80", "https": "443"}
"""The port of each scheme that browsers leave out of an `Origin` header."""


def is_write_of_cluster_page(request: web.Request, scheme: str, image: Image) -> bool:
    """Return whether a script sent the request from a page that a node of this cluster has served.

    The browser adds no stored password or certificate to such a request, as the module's docstring explains.
    """
    return SCRIPT_HEADER in request.headers and is_page_of_cluster(request.headers.get("Origin", ""), scheme, image)


def is_page_of_cluster(origin: str, scheme: str, image: Image) -> bool:
    """Return whether `origin` is the advertised HTTP listener of a registered broker. All brokers use `scheme`."""
    given, _, authority = origin.lower().partition("://")
    if given != scheme or not authority:
        return False
    host = authority
    port = DEFAULT_PORTS[scheme]
    if not authority.endswith("]") and ":" in authority:
        host, _, port = authority.rpartition(":")
    host = host.removeprefix("[").removesuffix("]")
    host = LOOPBACK_NAMES.get(host, host)
    return any(
        port == str(at.port) and host == LOOPBACK_NAMES.get(at.host.lower(), at.host.lower())
        for at in (broker.http for broker in image.brokers.values())
    )
