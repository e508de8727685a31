"""Starts the servers that the rows of a comparison share."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import cached_property, partial
from pathlib import Path

from scripts.bench.peers import kafka_servers, keyed_loads, reader_loads
from scripts.bench.peers.processes import Server
from scripts.bench.peers.secure_loads import NODES

Starter = Callable[[Path], AbstractContextManager[Server]]


class Servers:
    """The servers of some rows, each started when the first row needs it. A missing Kafka raises AbsentError."""

    def __init__(
        self, folder: Path, stack: ExitStack, *, against: Path | None = None, fsyncs: bool | None = None
    ) -> None:
        self.against = against
        """Another checkout of Kraft, which takes the place of Kafka."""
        self.fsyncs = fsyncs
        """Whether both sides of a row of writes fsync. With None, each does what it does by default."""
        self._folder = folder
        self._stack = stack
        self.of_row = ExitStack()
        """What ends with the current row, so that it does not burden the next one."""

    @cached_property
    def java_client(self) -> keyed_loads.JavaClient:
        """Java's producer, which comes from Kafka's jars."""
        kafka_servers.version()
        return self._stack.enter_context(keyed_loads.java_client())

    @cached_property
    def kraft(self) -> Server:
        return self._start("kraft", partial(kafka_servers.kraft, nodes=1))

    @cached_property
    def single(self) -> list[Server]:
        """One node of Kraft, and one of the other side."""
        return [self.kraft, self._start_other(1)]

    @cached_property
    def triple(self) -> list[Server]:
        """Three nodes of Kraft, and three of the other side."""
        return [self._start("kraft-3", partial(kafka_servers.kraft, nodes=3)), self._start_other(3)]

    @cached_property
    def secure_kraft(self) -> Server:
        return self._start("secure-kraft", partial(kafka_servers.secure_kraft, nodes=NODES))

    @cached_property
    def secure(self) -> list[Server]:
        """Three nodes of Kraft and three of the other side, with TLS, logins and ACLs."""
        other: Starter = partial(kafka_servers.secure_kafka, nodes=NODES)
        if self.against is not None:
            other = partial(kafka_servers.secure_kraft, nodes=NODES, checkout=self.against)
        return [self.secure_kraft, self._start("secure-other", other)]

    @cached_property
    def backlogs(self) -> list[reader_loads.Backlog]:
        """A backlog on each single node. Rows share them, because each has half a GB."""
        return [reader_loads.Backlog(server) for server in self.single]

    def _start_other(self, nodes: int) -> Server:
        if self.against is None:
            return self._start(f"other-{nodes}", partial(kafka_servers.kafka, nodes=nodes))
        return self._start(f"other-{nodes}", partial(kafka_servers.kraft, nodes=nodes, checkout=self.against))

    def _start(self, name: str, start: Starter) -> Server:
        folder = self._folder / name
        folder.mkdir()
        return self._stack.enter_context(start(folder))


@contextmanager
def temporary_servers(
    directory: str | None, *, against: Path | None = None, fsyncs: bool | None = None
) -> Iterator[Servers]:
    """Give the servers a temporary folder within `directory`. Stop them and remove the folder at the end."""
    with (
        tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=directory, ignore_cleanup_errors=True) as folder,
        ExitStack() as stack,
    ):
        yield Servers(Path(folder), stack, against=against, fsyncs=fsyncs)
