"""Ports of a cluster on this machine: default ports, free ports, and the process that uses a port."""

import contextlib
import errno
import os
import secrets
import socket
from collections import deque
from pathlib import Path
from typing import Final

from cli.local.data_directory import HOST
from kraft_log.core.access.addresses import FIRST_HTTP_PORT
from kraft_log.core.access.search import FIRST_KAFKA_PORT, FIRST_PEER_PORT, PORTS_A_NODE, usual_http_port
from runtime.system import IS_LINUX

_TRIES_A_PORT: Final = 1000
_CLAIMS_MAX: Final = 150
"""Each claim holds a file descriptor, so a process keeps only its latest claims. They suffice for 50 nodes."""
_claims: Final[deque[int]] = deque()


def usual_ports(node_id: int) -> tuple[int, int, int]:
    """Return a node's default HTTP, Kafka and peer ports.

    Node 1 has 8082, 9092 and 9093, and each further id adds 10.
    """
    step = PORTS_A_NODE * (node_id - 1)
    return FIRST_HTTP_PORT + step, FIRST_KAFKA_PORT + step, FIRST_PEER_PORT + step


def is_free(port: int, host: str = HOST) -> bool:
    """Whether a node could listen on the port."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True


def claim_port(port: int) -> bool:
    """Keep `free_ports` in all processes from choosing this port. Return False if the port is claimed already.

    A chosen port looks free until its node listens. The claim is a name in Linux's abstract namespace of sockets, which
    the kernel drops when this process ends. Where there is no such namespace, nothing is claimed.
    """
    if not IS_LINUX:
        return True
    try:
        with socket.socket(socket.AF_UNIX) as claim:
            claim.bind(f"\0kraft-port-{port}")
            _claims.append(claim.detach())
    except OSError as error:
        return error.errno != errno.EADDRINUSE  # a sandbox may forbid these sockets
    if len(_claims) > _CLAIMS_MAX:
        os.close(_claims.popleft())
    return True


def free_ports(number: int) -> list[int]:
    """Return `number` free ports, chosen at random and claimed.

    They lie below the range that the kernel uses for outgoing connections, because such a connection could take a
    node's port while the node is down. Default Kafka and peer ports are left out, because commands would take such a
    port for a sign that the cluster has the default ports.
    """
    try:
        lowest_outgoing = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii").split()[0])
    except (OSError, ValueError):
        lowest_outgoing = 32768
    candidates = range(10_000, max(lowest_outgoing, 12_000))
    found: list[int] = []
    for _ in range(_TRIES_A_PORT * number):
        port = secrets.choice(candidates)
        is_suitable = port not in found and usual_http_port(port) is None and is_free(port)
        if is_suitable and claim_port(port):
            found.append(port)
        if len(found) == number:
            return found
    raise OSError(f"there are no {number} free ports from {candidates.start} to {candidates.stop}")


def free_node_ports(nodes: int) -> list[tuple[int, int, int]]:
    """Return three free ports (HTTP, Kafka, peer) for each of `nodes` nodes."""
    free = iter(free_ports(3 * nodes))
    return list(zip(free, free, free, strict=True))


def holder_of(port: int) -> str | None:
    """Return the process that listens on the port, as `name (pid N)`.

    Return None if there is none, or if this user may not see it. On macOS, only root may.
    """
    import psutil  # noqa: PLC0415 - slow to import, and only a failure needs it

    with contextlib.suppress(OSError, psutil.Error):
        for found in psutil.net_connections("tcp"):
            if found.status == psutil.CONN_LISTEN and found.laddr[1:] == (port,) and found.pid is not None:
                return f"{_program_name(psutil.Process(found.pid).cmdline())} (pid {found.pid})"
    return None


def _program_name(words: list[str]) -> str:
    """Return a name for the process with this command line. A Kraft node is named by its configuration file."""
    if "kraft_bundle.server" in words and "-c" in words:
        return f"the node of {words[words.index('-c') + 1]}"
    return Path(words[0]).name if words else "a process"
