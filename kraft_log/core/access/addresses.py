"""Parses and prints the address of an HTTP listener, or of a proxy in front of the listeners."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from kraft_log.core.runtimes.runtime import Address

FIRST_HTTP_PORT: Final = 8082
PUBLIC_PORT: Final = 443
"""The port at which a client looks for a node if `https://NAME` has none at `FIRST_HTTP_PORT`."""
_PREFIX: Final = r"(/(?!\.\.?(/|$))([A-Za-z0-9._~+=-]|%[0-9A-Fa-f]{2})+)*"


class Server(NamedTuple):
    """The address of an HTTP listener. An IPv6 `host` is written without brackets."""

    scheme: str
    host: str
    port: int
    prefix: str = ""
    """The path under which a proxy publishes the API, such as `/kafka`. It does not end with a slash."""
    guesses_port: bool = False
    """Whether the address was `https://NAME` without a port, and neither of its possible ports has answered yet."""
    chooses_plaintext: bool = False
    """Whether the user has written `http://` or a plaintext protocol. Otherwise `https://` may have been forgotten."""

    def __str__(self) -> str:
        return address_text(self)


def address_text(server: Address) -> str:
    """Return the address as a user would type it, which is without `http://`."""
    host = f"[{server.host}]" if ":" in server.host else server.host
    return f"{'https://' if server.scheme == 'https' else ''}{host}:{server.port}{server.prefix}"


def exact_address_text(server: Address) -> str:
    """Return the address for another client or command. It has `http://` only if the user has chosen plain text."""
    return f"{'http://' if server.scheme == 'http' and server.chooses_plaintext else ''}{address_text(server)}"


def parse_server(text: str, default_scheme: str = "http") -> Server:
    """Parse `[http[s]://]host[:port][/path]`, where an IPv6 host is in brackets. Raises ValueError."""
    scheme, separator, rest = text.partition("://")
    if not separator:
        scheme = default_scheme
        rest = text
    # These two messages do not repeat the text, because it may have a password or a token.
    if "@" in rest:
        raise ValueError("an address can't contain credentials: pass the user and password separately")
    if "?" in rest or "#" in rest:
        raise ValueError("an address ends with its path: leave out the ? or # and what follows")
    endpoint, slash, path = rest.rstrip("/").partition("/")
    host, colon, port = endpoint.rpartition(":")
    if lacks_port := not colon or endpoint.endswith("]"):
        host = endpoint
        port = str(FIRST_HTTP_PORT)
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        host = ""  # IPv6 without brackets, or a second port
    if scheme not in ("http", "https") or not host or not port.isdecimal() or not 0 < int(port) <= 65535:
        raise ValueError(f"{text}: expected host[:port] of an HTTP listener, such as 127.0.0.1:8082")
    if not re.fullmatch(_PREFIX, slash + path):
        raise ValueError(f"{text}: expected host[:port] and then a plain path, such as https://example.com:443/kafka")
    guesses_port = lacks_port and scheme == "https"
    chooses_plaintext = text.startswith("http://")
    return Server(scheme, host, int(port), slash + path, guesses_port, chooses_plaintext)
