"""Send an exact number of requests with wrk, and measure the CPU time that the servers spend on them.

Opening and closing the connections is not measured. Every answer is checked.
"""

import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.nodes import Node

SCRIPT: Final = Path(__file__).with_suffix(".lua")
ROUND_S_MAX: Final = 120
ACCEPT_S: Final = 0.05
"""For the servers to accept the connections."""


class Load(NamedTuple):
    """What to send, and whose CPU time counts."""

    requests: Mapping[Node, Sequence[bytes]]
    """For each node that is asked, the requests that it gets in turn. The nodes share the connections."""
    expected: str
    """A text that every answer has, besides the status 200."""
    servers: Sequence[Node]


class Cost(NamedTuple):
    cpu_us: float
    """Of all servers, for one request."""
    per_s: float


class WrongAnswerError(Exception):
    """A request got an error, or no answer."""


def require_wrk() -> None:
    if shutil.which("wrk") is None:
        sys.exit("bench: small requests are sent by wrk, which is missing: install it (Debian, Ubuntu, Homebrew: wrk)")


def send(load: Load, *, count: int, connections: int) -> Cost:
    """Send about `count` requests, one at a time on each connection. Raises WrongAnswerError."""
    nodes = len(load.requests)
    with ExitStack() as stack:
        senders = [
            _start(stack, node, requests, load.expected, count=count // nodes, connections=(connections + at) // nodes)
            for at, (node, requests) in enumerate(load.requests.items())
        ]
        _expect(senders, "connected")
        time.sleep(ACCEPT_S)
        before_s = sum(node.cpu_seconds() for node in load.servers)
        began_s = time.perf_counter()
        for sender in senders:
            print(file=sender.stdin, flush=True)
        _expect(senders, "done")
        spent_s = sum(node.cpu_seconds() for node in load.servers) - before_s
        took_s = time.perf_counter() - began_s
    sent = count // nodes * nodes
    return Cost(1e6 * spent_s / sent, sent / took_s)


def _start(
    stack: ExitStack, node: Node, requests: Sequence[bytes], expected: str, *, count: int, connections: int
) -> "subprocess.Popen[str]":
    file = stack.enter_context(tempfile.NamedTemporaryFile(prefix="kraft-bench-"))  # noqa: SIM115 - the stack closes it
    file.write(b"".join(request + b"\0" for request in requests))
    file.flush()
    command = ["wrk", "-t1", f"-c{connections}", f"-d{ROUND_S_MAX}s", f"--timeout={ROUND_S_MAX}s", f"-s{SCRIPT}"]
    command += [f"http://127.0.0.1:{node.port}", "--", file.name, str(count), expected]
    sender = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    stack.callback(sender.kill)
    return sender


def _expect(senders: Sequence["subprocess.Popen[str]"], wanted: str) -> None:
    """Wait for the next line of each script; wrk's own lines, about its options, are passed over."""
    for sender in senders:
        assert sender.stdout is not None
        line = next((line.strip() for line in sender.stdout if not line.startswith(("Running ", " "))), "")
        if line != wanted:
            raise WrongAnswerError(line if line.startswith("the answer") else f"no answer within {ROUND_S_MAX} s")
