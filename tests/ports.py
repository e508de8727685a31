"""Free ports that no other test chooses too.

A port is unused between the moment at which a test chooses it and the start of its server, and again while the server
is down. So each chosen port is claimed with a name in Linux's abstract namespace of sockets, which all workers of the
test run share. The kernel drops the claims of a process that ends.
"""

import os
import socket
from collections import deque
from typing import Final

from cli.local import ports

CLAIMS_MAX: Final = 128
"""Each claim holds a file descriptor, so a worker keeps only its latest claims."""
_claims: Final[deque[int]] = deque()


def free_ports(number: int) -> list[int]:
    found: list[int] = []
    for _ in range(100):
        found += filter(claim_port, ports.free_ports(number - len(found)))
        if len(found) == number:
            return found
    raise OSError(f"{number} free ports could not be claimed")


def claim_port(port: int) -> bool:
    """Keep `free_ports` from choosing this port, or return False if it is claimed already."""
    with socket.socket(socket.AF_UNIX) as claim:
        try:
            claim.bind(f"\0kraft-test-port-{port}")
        except OSError:
            return False
        _claims.append(claim.detach())
    if len(_claims) > CLAIMS_MAX:
        os.close(_claims.popleft())
    return True


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
