"""Connects from this machine to the addresses that the nodes advertise to clients and to each other.

For each address it checks that the name resolves, that the port answers, and that the certificate is valid for the
name. It also compares the node's clock with this machine's clock.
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
from kraft_log.core.requests.session import CALLS

CONNECT_S: Final = 2.0
CLOCKS_APART_S: Final = 2.0
"""How far clocks may differ without a finding. The measurement is coarse, because the Date header has whole seconds."""
DAYS_MIN: Final = 30
AT_ONCE: Final = 32
HTTP: Final = "HTTP"
KAFKA: Final = "Kafka clients"
PEER: Final = "other nodes"


class Address(NamedTuple):
    """An address of a node. `use` says who connects to it: HTTP, KAFKA or PEER. `context` is None without TLS."""

    node_id: int
    use: str
    host: str
    port: int
    context: ssl.SSLContext | None = None
    is_in_service: bool = False
    """Whether the cluster says that the node runs, so that it would be wrong advice to start the node."""

    def __str__(self) -> str:
        return format_endpoint(self.host, self.port)


class Trouble(NamedTuple):
    """The reason why an address does not work.

    `what` is a message with `{}` in place of the addresses that have this trouble.
    """

    check: str
    what: str
    advice: str


class Visit(NamedTuple):
    """The result of connecting to an address.

    `trouble` is None if the address works. `ahead_s` is how far the node's clock is ahead of this machine's clock, and
    is known only for an HTTP address.
    """

    address: Address
    trouble: Trouble | None = None
    ahead_s: float | None = None


UNKNOWN_NAME: Final = Trouble(
    "names", "this machine can't resolve the name of {}", "add it to the DNS, or to /etc/hosts of every machine"
)


def visit_all(addresses: Sequence[Address]) -> list[Visit]:
    """Connect to all addresses in parallel, and return the results in the same order."""
    with ThreadPoolExecutor(AT_ONCE) as threads:
        return list(threads.map(_visit, addresses))


def network_findings(visits: Sequence[Visit]) -> Iterator[Finding]:
    """Yield the problems that the visits have shown, including wrong clocks.

    Addresses of one node that have the same trouble share a finding.
    """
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
        advice = "list all names of the host with kraft init --nodes NAME=OTHER-NAME, and install the new files"
        what = f"the certificate is refused at {{}}: {error.verify_message}"
        return Visit(address, Trouble("certificates", what, advice))
    except (OSError, http.client.HTTPException) as error:
        return Visit(address, _silence_trouble(address, error, str(found[0][4][0])))


def _visit_http(address: Address) -> Visit:
    """Request the node's liveness route, which needs no login, and read the node's time from the Date header."""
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
    # The Date header is rounded down to a whole second, so on average it is half a second early.
    ahead_s = None if date is None else parsedate_to_datetime(date).timestamp() + 0.5 - here_s
    return Visit(address, trouble, ahead_s)


def _silence_trouble(address: Address, error: Exception, resolved: str) -> Trouble:
    reason = "no response" if isinstance(error, TimeoutError) else getattr(error, "strerror", None) or str(error)
    reason = reason.replace("{", "{{").replace("}", "}}")
    if address.is_in_service:
        where = f", and {address.host} is {resolved} here" if is_loopback(resolved) != is_loopback(address.host) else ""
        advice = "the node is online, so check the firewall and these addresses, unless you use a load balancer"
        return Trouble("listeners", f"this machine can't reach the node at {{}} ({reason}{where})", advice)
    if is_loopback(resolved) and not is_loopback(address.host):
        what = f"{{}} does not respond, and {address.host} is {resolved} on this machine"
        return Trouble("names", what, "start the node if it belongs on this machine, or else correct /etc/hosts")
    if isinstance(error, ConnectionRefusedError):
        return Trouble("listeners", "nothing listens at {}", "start the node; its log has the reason")
    advice = "start the machine, or let these ports through its firewall"
    return Trouble("listeners", f"this machine can't reach {{}}: {reason}", advice)


def _lifetime_trouble(certificate: Any) -> Trouble | None:
    ends = dt.datetime.fromtimestamp(ssl.cert_time_to_seconds(certificate["notAfter"]), dt.UTC)
    if ends - dt.datetime.now(dt.UTC) > dt.timedelta(days=DAYS_MIN):
        return None
    what = f"the certificate at {{}} expires on {ends:%Y-%m-%d}"
    return Trouble("certificates", what, RENEWAL)


def _clock_findings(ahead_s: dict[int, float]) -> Iterator[Finding]:
    """Yield a finding for each clock that is far from the median of all clocks, including this machine's clock."""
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
