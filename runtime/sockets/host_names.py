"""Turn the names of nodes into addresses, for every listener of a node and every connection to another node.

A look-up can take many seconds, and can't be cancelled. So each look-up has a thread of its own, because in asyncio's
pool it would delay other work. It also has its own deadline, apart from the deadline of the connection. A name has at
most one look-up at a time, which all callers on both loops share. The answer is kept even if no caller waits for it any
more.

While a look-up is slow, or the name server fails, callers get the last addresses of the name. Every use of a name asks
again, at most once a second, so a changed address is found. A numeric address needs no look-up and no thread.
"""

import asyncio
import errno
import socket
import ssl
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Final, TypeVar

from runtime.system.threads import NoThreadError, start_thread
from runtime.tls.connections import open_connection

LOOKUP_TIMEOUT_S: Final = 12.0
"""The wait for a name without a known address. With glibc's defaults, each dead name server costs 5 s."""
LISTENER_LOOKUP_TIMEOUT_S: Final = 60.0
"""How long a listener waits for its own address. It is longer, because the node can't start without its listeners."""
REFRESH_WAIT_S: Final = 0.1
"""How long callers wait for a new look-up before they use the name's last addresses. A healthy name server answers
sooner, so an outdated address is not even tried."""
FRESH_S: Final = 1.0
"""For this long after a look-up, a name's known addresses are used without a new look-up."""
UNUSABLE_ADDRESS: Final = frozenset({errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.ENETUNREACH})
"""The errors that mean that this machine can't use an address at all, such as `::1` where IPv6 is off."""

Connection = TypeVar("Connection", bound=asyncio.BaseProtocol)


class _Name:
    """The last addresses of one name, and its latest look-up."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._lock = threading.Lock()
        self._lookup: Future[None] | None = None
        self._began_s = self._ended_s = 0.0
        self.last_addresses: tuple[str, ...] = ()
        self._failure = ""

    async def addresses(self, timeout_s: float) -> tuple[str, ...]:
        lookup = self._current_lookup()
        wait_s = self._began_s + REFRESH_WAIT_S - time.monotonic() if self.last_addresses else timeout_s
        if not lookup.done() and wait_s > 0:
            with suppress(TimeoutError):
                await asyncio.wait_for(asyncio.wrap_future(lookup), wait_s)
        if addresses := self.last_addresses:
            return addresses
        reason = f"failed: {self._failure}" if lookup.done() else f"has no response after {timeout_s:g} s"
        raise socket.gaierror(socket.EAI_AGAIN, f"the look-up of the name {self._host!r} {reason}")

    def _current_lookup(self) -> Future[None]:
        with self._lock:
            is_fresh = bool(self.last_addresses) and time.monotonic() - self._ended_s < FRESH_S
            if self._lookup is None or (self._lookup.done() and not is_fresh):
                lookup = Future[None]()
                lookup.set_running_or_notify_cancel()  # so that a caller that gives up does not cancel it for all
                try:
                    start_thread(partial(self._look_up, lookup), "name-lookup")
                except NoThreadError as error:
                    self._failure = str(error)
                    lookup.set_result(None)
                self._lookup = lookup
                self._began_s = time.monotonic()
            return self._lookup

    def _look_up(self, lookup: Future[None]) -> None:
        try:
            answers = socket.getaddrinfo(self._host, None, type=socket.SOCK_STREAM)
            self.last_addresses = tuple(dict.fromkeys(_address_text(answer[4]) for answer in answers))
        except ValueError as error:
            self._failure = f"it is no host name: {error}"
        except OSError as error:
            self._failure = error.strerror or str(error)
            if isinstance(error, socket.gaierror) and error.errno == socket.EAI_NONAME:
                self.last_addresses = ()  # the name is gone, and its address may belong to another machine by now
        finally:
            self._ended_s = time.monotonic()
            lookup.set_result(None)


_names: Final[dict[str, _Name]] = {}


async def addresses_of(host: str, *, timeout_s: float = LOOKUP_TIMEOUT_S) -> tuple[str, ...]:
    """Return the addresses of `host`, at least one; raises `socket.gaierror` with a reason that names the host."""
    if _is_number(host):
        return (host,)
    return await _names.setdefault(host, _Name(host)).addresses(timeout_s)


def known_addresses(host: str) -> tuple[str, ...]:
    """Return the last addresses of `host` without a look-up. A name that was never used has none."""
    if _is_number(host):
        return (host,)
    return _names[host].last_addresses if host in _names else ()


async def addresses_to_bind(host: str) -> str | tuple[str, ...]:
    """Return the `host` argument of `create_server`; an empty host means all interfaces. Raises `socket.gaierror`."""
    return host if _is_number(host) else await addresses_of(host, timeout_s=LISTENER_LOOKUP_TIMEOUT_S)


async def connect(
    factory: Callable[[], Connection], host: str, port: int, *, tls: ssl.SSLContext | None, timeout_s: float
) -> tuple[asyncio.Transport, Connection]:
    """Connect to the first address of `host` that accepts. Raises OSError, whose message is never empty.

    `timeout_s` begins after the look-up. TLS gets `host` as the server's name, not the address.
    """
    loop = asyncio.get_running_loop()
    addresses = await addresses_of(host)

    async def connect_to(address: str) -> tuple[asyncio.Transport, Connection]:
        open_plain = partial(loop.create_connection, host=address, port=port)
        return await open_connection(open_plain, factory, tls=tls, server_hostname=host)

    try:
        async with asyncio.timeout(timeout_s):
            for address in addresses[:-1]:
                try:
                    return await connect_to(address)
                except ssl.SSLError:
                    raise  # the node was reached, and the refusal of its other address would hide this reason
                except OSError:
                    continue
            return await connect_to(addresses[-1])
    except TimeoutError:
        raise TimeoutError(f"no connection within {timeout_s:g} s") from None


async def refuses(host: str, port: int, *, timeout_s: float) -> bool:
    """Whether `host` refuses connections to the port at every address that this machine can use.

    Returns False if there is no such address, and after a timeout or any other error. A connection that is accepted is
    closed before its first byte, so this needs no TLS.
    """
    loop = asyncio.get_running_loop()
    has_refused = False
    try:
        async with asyncio.timeout(timeout_s):
            for address in await addresses_of(host):
                try:
                    transport, _ = await loop.create_connection(asyncio.Protocol, address, port)
                except OSError as error:
                    if error.errno != errno.ECONNREFUSED and error.errno not in UNUSABLE_ADDRESS:
                        raise
                    has_refused |= error.errno == errno.ECONNREFUSED
                else:
                    transport.abort()
                    return False
    except (OSError, ValueError, OverflowError):  # the last two: an invalid host name or port
        return False
    return has_refused


def _is_number(host: str) -> bool:
    """Whether the host is an IPv4 or IPv6 address, or empty. A host name has no colon, and not only digits and dots."""
    return ":" in host or not host.strip("0123456789.")


def _address_text(address: tuple[object, ...]) -> str:
    """Return the host of a socket address, with the interface's number if it has one, as link-local IPv6 needs."""
    scope_id = address[3] if address[3:] else 0
    return f"{address[0]}%{scope_id}" if scope_id else str(address[0])
