"""Visits the addresses that nodes give to clients and to each other, as this machine knows them.

For each address: is the name known, does the port answer, is the certificate valid for the name, what time is it there.
"""

import datetime as dt
import http.client
import socket
import ssl
import statistics
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from email.utils import parsedate_to_datetime
from typing import Any, Final, NamedTuple

from broker.configuration.config_values import format_endpoint, is_loopback
from cli.diagnosis.finding import RENEWAL, Finding
from kraft_log.core.session import CALLS

CONNECT_S: Final = 2.0
CLOCKS_APART_S: Final = 2.0
"""The Date header has whole seconds."""
DAYS_MIN: Final = 30
AT_ONCE: Final = 32
HTTP: Final = "HTTP"
KAFKA: Final = "Kafka clients"
PEER: Final = "other nodes"


class Address(NamedTuple):
    """Where a node is reached, and by whom; `context` None: without TLS."""

    node_id: int
    use: str
    host: str
    port: int
    context: ssl.SSLContext | None = None

    def __str__(self) -> str:
        return format_endpoint(self.host, self.port)


class Trouble(NamedTuple):
    """Why an address does not work: `what` has a place for the addresses with the same trouble."""

    check: str
    what: str
    advice: str


class Visit(NamedTuple):
    """`trouble` None: the address works. `ahead_s`: how far the node's clock is ahead of this machine's."""

    address: Address
    trouble: Trouble | None = None
    ahead_s: float | None = None


UNKNOWN_NAME: Final = Trouble(
    "names", "this machine does not know the name of {}", "add it to the DNS, or to /etc/hosts of every machine"
)


def visit_all(addresses: Sequence[Address]) -> list[Visit]:
    """Visit all at once."""
    with ThreadPoolExecutor(AT_ONCE) as threads:
        return list(threads.map(_visit, addresses))


def network_findings(visits: Sequence[Visit]) -> Iterator[Finding]:
    """The problems: addresses of a node with the same trouble are one."""
    found: dict[tuple[int, Trouble], list[Address]] = {}
    for visit in visits:
        if visit.trouble is not None:
            found.setdefault((visit.address.node_id, visit.trouble), []).append(visit.address)
    for (node_id, trouble), addresses in found.items():
        named = ", ".join(f"{address} ({address.use})" for address in addresses)
        yield Finding(trouble.check, trouble.what.format(named), trouble.advice, node_id)
    yield from _clock_findings({v.address.node_id: v.ahead_s for v in visits if v.ahead_s is not None})


def _visit(address: Address) -> Visit:
    try:
        found = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM)
    except OSError:
        return Visit(address, UNKNOWN_NAME)
    try:
        if address.use == HTTP:
            return _visit_http(address)
        with socket.create_connection((address.host, address.port), timeout=CONNECT_S) as connection:
            if address.context is None:
                return Visit(address)
            with address.context.wrap_socket(connection, server_hostname=address.host) as encrypted:
                return Visit(address, _lifetime_trouble(encrypted.getpeercert()))
    except ssl.SSLCertVerificationError as error:
        advice = "name all hosts with kraft init --nodes NAME=OTHER-NAME, and install its files again"
        what = f"the certificate is refused at {{}}: {error.verify_message}"
        return Visit(address, Trouble("certificates", what, advice))
    except (OSError, http.client.HTTPException) as error:
        return Visit(address, _silence_trouble(address, error, str(found[0][4][0])))


def _visit_http(address: Address) -> Visit:
    """Ask the node whether it is alive, which needs no login; its answer has the time."""
    connection: Any = (
        http.client.HTTPConnection(address.host, address.port, timeout=CONNECT_S)
        if address.context is None
        else http.client.HTTPSConnection(address.host, address.port, timeout=CONNECT_S, context=address.context)
    )
    try:
        connection.connect()
        trouble = None if address.context is None else _lifetime_trouble(connection.sock.getpeercert())
        asked_s = time.time()
        connection.request("GET", CALLS.get_liveness().target)
        date = connection.getresponse().getheader("Date")
        here_s = (asked_s + time.time()) / 2
    finally:
        connection.close()
    ahead_s = None if date is None else parsedate_to_datetime(date).timestamp() + 0.5 - here_s
    return Visit(address, trouble, ahead_s)


def _silence_trouble(address: Address, error: Exception, resolved: str) -> Trouble:
    if is_loopback(resolved) and not is_loopback(address.host):
        what = f"{{}} does not answer, and {address.host} is {resolved} on this machine"
        return Trouble("names", what, "start the node if it is this machine's, else correct /etc/hosts")
    if isinstance(error, ConnectionRefusedError):
        return Trouble("listeners", "nothing listens at {}", "start the node; its log has the reason")
    reason = "no answer" if isinstance(error, TimeoutError) else getattr(error, "strerror", None) or str(error)
    advice = "start the machine, or let these ports through its firewall"
    return Trouble("listeners", f"this machine does not reach {{}}: {reason.replace('{', '{{')}", advice)


def _lifetime_trouble(certificate: Any) -> Trouble | None:
    ends = dt.datetime.fromtimestamp(ssl.cert_time_to_seconds(certificate["notAfter"]), dt.UTC)
    if ends - dt.datetime.now(dt.UTC) > dt.timedelta(days=DAYS_MIN):
        return None
    what = f"the certificate at {{}} ends on {ends:%Y-%m-%d}"
    return Trouble("certificates", what, RENEWAL)


def _clock_findings(ahead_s: dict[int, float]) -> Iterator[Finding]:
    """Clocks that differ from most others; this machine's counts too."""
    if not ahead_s:
        return
    usual_s = statistics.median_low([0.0, *ahead_s.values()])
    advice = "start a time service there, such as chrony or systemd-timesyncd"
    for node_id, seconds in [(None, 0.0), *ahead_s.items()]:
        if abs(seconds - usual_s) > CLOCKS_APART_S:
            whose = "this machine" if node_id is None else f"node {node_id}"
            direction = "ahead" if seconds > usual_s else "behind"
            yield Finding(
                "clocks", f"the clock of {whose} is {abs(seconds - usual_s):.0f} s {direction}", advice, node_id
            )
