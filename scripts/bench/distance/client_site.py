"""A secure node on one host, and hosts for clients that each have their own link to it."""

import argparse
import itertools
import os
import queue
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.distance import client_programs
from tests.slow_network.network import Network
from tests.slow_network.relay import Link

NODE: Final = "node"
RUN_S_MAX: Final = 200


class Outcome(NamedTuple):
    seconds: float
    """From the start of the process to its end."""
    link_bytes: int
    """The bytes of all packets that have crossed the link, in both directions."""
    error: str | None


class ClientSite:
    """Runs lines of Bash in one folder. In them, `kraft` is the command, and `program` runs `client_programs.py`."""

    def __init__(self, network: Network, folder: Path, kraft: str) -> None:
        self.folder = folder
        self._network = network
        self._numbers = itertools.count()
        self._free_hosts: queue.SimpleQueue[str] = queue.SimpleQueue()
        for host in network.hosts[1:]:
            self._free_hosts.put(host)
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")} | {
            "PATH": f"{Path(kraft).absolute().parent}:{os.environ['PATH']}",
            "HOME": str(folder),
            "PROGRAMS": client_programs.__file__,
            "NODE": network.address(NODE),
        }
        self.prepare("kraft up -n 1 --secure --host $NODE --set group.initial.rebalance.delay.ms=0")
        for client in ("java", "librdkafka"):
            self.prepare(f"kraft client-config --for {client} --with-password -o {client}.properties")
        self._environment["KRAFT_COMMAND_CONFIG"] = str(folder / "java.properties")

    def new_name(self) -> str:
        return f"new-{next(self._numbers)}"

    def prepare(self, line: str, host: str = NODE) -> None:
        """Run a line that is not measured. Its failure ends the benchmark."""
        if line and (error := self._run(host, line)) is not None:
            sys.exit(f"bench: `{line}` failed: {error}")

    def measure(self, line: str, link: Link, *, before: str = "", after: str = "") -> Outcome:
        """Run the line behind this link, on the next free host. `before` and `after` run there over a fast link."""
        host = self._free_hosts.get()
        try:
            self.prepare(before, host)
            self._network.link(host, NODE, link)
            began_s = time.monotonic()
            earlier_bytes = self._link_bytes(host)
            error = self._run(host, line)
            outcome = Outcome(time.monotonic() - began_s, self._link_bytes(host) - earlier_bytes, error)
            self._network.link(host, NODE, Link())
            self.prepare(after, host)
            return outcome
        finally:
            self._free_hosts.put(host)

    def _link_bytes(self, host: str) -> int:
        return sum(self._network.traffic(*ends).delivered_bytes for ends in ((host, NODE), (NODE, host)))

    def _run(self, host: str, line: str) -> str | None:
        """Return the end of the error output if the line fails, or else None."""
        script = f'program() {{ python -P "$PROGRAMS" "$@"; }}; {line}'
        command = [*self._network.inside(host), "timeout", "-s", "KILL", str(RUN_S_MAX), "bash", "-ec", script]
        ended = subprocess.run(
            command,
            cwd=self.folder,
            env=self._environment,
            input="",
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
            check=False,
        )
        if ended.returncode < 0:
            return f"stopped after {RUN_S_MAX} s"
        return " ".join(ended.stderr.split())[-200:] if ended.returncode else None


@contextmanager
def client_site(options: argparse.Namespace, hosts_count: int) -> Iterator[ClientSite]:
    with (
        tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=options.directory, ignore_cleanup_errors=True) as folder,
        Network([NODE, *(f"client-{number}" for number in range(hosts_count))]) as network,
    ):
        yield ClientSite(network, Path(folder), options.kraft)
