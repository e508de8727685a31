"""Starts the servers that the rows of a comparison share."""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack
from functools import cached_property, partial
from pathlib import Path
from typing import Final

from scripts.bench.peers import (
    c_loop,
    kafka_servers,
    keyed_loads,
    nats,
    rabbitmq,
    reader_loads,
    redis,
)
from scripts.bench.peers.processes import AbsentError, Server

Starter = Callable[[Path], AbstractContextManager[Server]]
OTHERS: Final[Mapping[str, Starter]] = {
    "NATS": nats.nats,
    "Redis": redis.redis,
    "RabbitMQ": rabbitmq.rabbitmq,
    "C loop": c_loop.c_loop,
}
SERVERS: Final = ["Kafka", *OTHERS]
"""The servers beside which Kraft can be measured."""


class Servers:
    """The servers of some rows, started when the first row needs them; those that are absent are left out."""

    def __init__(
        self,
        folder: Path,
        nodes: int,
        stack: ExitStack,
        absent: dict[str, str],
        *,
        against: Path | None,
        wanted: Collection[str],
    ) -> None:
        """`against`: another checkout of Kraft, which takes the place of all other servers.

        `wanted` has the names of those `SERVERS` that may be started.
        """
        self._unwanted = set(SERVERS) - set(wanted)
        self.against = against
        self.folder = folder
        self.nodes = nodes
        self._stack = stack
        self._absent = absent
        self._running: dict[str, Server] = {}
        self.of_row = ExitStack()
        """What ends with the current row, so that it does not burden the next one."""
        self._keyed_topics: dict[int, list[str]] = {}
        self._of_keyed_topics = ExitStack()
        """Deletes the keyed topics when a row needs others. The last ones go with the servers' folders."""

    @cached_property
    def java_client(self) -> keyed_loads.JavaClient | None:
        """Java's producer, which comes from Kafka's jars; None without them."""
        try:
            kafka_servers.version()
        except AbsentError as error:
            self._absent["Kafka"] = str(error)
            return None
        return self._stack.enter_context(keyed_loads.java_client())

    def kafka_protocol(self) -> list[Server]:
        """Kraft, and the other checkout, or else Kafka if it is here."""
        starters: dict[str, Starter] = {"Kraft": partial(kafka_servers.kraft, nodes=self.nodes)}
        if self.against is None:
            starters["Kafka"] = partial(kafka_servers.kafka, nodes=self.nodes)
        else:
            starters["Checkout"] = partial(kafka_servers.kraft, nodes=self.nodes, checkout=self.against)
        return list(self._started(starters))

    def with_tls(self) -> list[Server]:
        """Return the same servers as `kafka_protocol` does, but as further single nodes with a listener for TLS."""
        starters: dict[str, Starter] = {"Kraft": kafka_servers.kraft_with_tls}
        if self.against is None:
            starters["Kafka"] = kafka_servers.kafka_with_tls
        else:
            starters["Checkout"] = partial(kafka_servers.kraft_with_tls, checkout=self.against)
        return list(self._started(starters, kind="-tls"))

    def secure(self) -> list[Server]:
        """Return the same servers as `kafka_protocol` does, but as further clusters with TLS, logins and ACLs."""
        starters: dict[str, Starter] = {"Kraft": partial(kafka_servers.secure_kraft, nodes=self.nodes)}
        if self.against is None:
            starters["Kafka"] = partial(kafka_servers.secure_kafka, nodes=self.nodes)
        else:
            starters["Checkout"] = partial(kafka_servers.secure_kraft, nodes=self.nodes, checkout=self.against)
        return list(self._started(starters, kind="-secure"))

    @cached_property
    def backlogs(self) -> list[reader_loads.Backlog]:
        """A backlog on each server of `kafka_protocol`. Rows share them, because each has half a GB."""
        return [reader_loads.Backlog(server) for server in self.kafka_protocol()]

    def others(self, *names: str) -> list[Server]:
        return [] if self.against else list(self._started({name: OTHERS[name] for name in names}))

    def keyed_topics(self, partitions: int) -> list[str]:
        """Return a topic for each server of `kafka_protocol`, and delete those with another number of partitions.

        Rows share them, because Kafka is busy for a long time with creating or deleting a thousand partitions.
        """
        if partitions not in self._keyed_topics:
            self._of_keyed_topics.close()
            topics = [keyed_loads.keyed_topic(server, partitions) for server in self.kafka_protocol()]
            self._keyed_topics = {partitions: [self._of_keyed_topics.enter_context(topic) for topic in topics]}
        return self._keyed_topics[partitions]

    def _started(self, starters: Mapping[str, Starter], kind: str = "") -> Iterator[Server]:
        for name, start in starters.items():
            key = name + kind
            if key not in self._running and name not in self._absent and name not in self._unwanted:
                folder = self.folder / f"{key.lower()}-{self.nodes}"
                folder.mkdir()
                try:
                    self._running[key] = self._stack.enter_context(start(folder))
                except AbsentError as error:
                    self._absent[name] = str(error)
            if key in self._running:
                yield self._running[key]
