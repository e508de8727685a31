"""The rows in which one producer writes as fast as it can, with or without an fsync before each acknowledgement."""

import os
from typing import Final, Literal, NamedTuple

from scripts.bench.peers import kafka_loads
from scripts.bench.peers.comparison import Measured, Row, Side
from scripts.bench.peers.processes import Server
from scripts.bench.peers.servers import Servers

JAVA_WARM_UP_S: Final = 3
"""For the JVM of the client, whose compilers would otherwise slow the first rounds."""


class WriteLoad(NamedTuple):
    """A producer with its default settings, and its topic. Each node has a replica of each partition."""

    title: str
    client: Literal["librdkafka", "Java"]
    nodes: Literal[1, 3]
    partitions: int = 1
    value_bytes: int = kafka_loads.LIBRARY_VALUE_BYTES


LOADS: Final = {
    "library-writes": WriteLoad("one node: librdkafka to one partition", "librdkafka", 1),
    "java-writes": WriteLoad("one node: Java to one partition", "Java", 1),
    "keyed-writes": WriteLoad("one node: Java, keyed, to 100 partitions", "Java", 1, 100, 200),
    "library-writes-3": WriteLoad("three nodes: librdkafka to one partition", "librdkafka", 3),
    "java-writes-3": WriteLoad("three nodes: Java to one partition", "Java", 3),
    "keyed-writes-3": WriteLoad("three nodes: Java, keyed, to 12 partitions", "Java", 3, 12, 200),
}


def servers_for(load: WriteLoad, servers: Servers) -> list[Server]:
    return servers.single if load.nodes == 1 else servers.triple


def write_row(load: WriteLoad, servers: Servers) -> Row:
    """Return the row in which the servers fsync as `servers.fsyncs` says, or else as they do by default."""
    sides = []
    for server in servers_for(load, servers):
        fsyncs = server.name == "Kraft" if servers.fsyncs is None else servers.fsyncs
        sides.append(write_side(load, servers, server, fsyncs=fsyncs))
    return Row(title=load.title, unit="MB/s", sides=sides)


def write_side(load: WriteLoad, servers: Servers, server: Server, *, fsyncs: bool) -> Side:
    """Create a topic, which ends with the row, and return the side that writes to it."""
    topic = kafka_loads.create_topic(
        server,
        f"{load.client}-{load.partitions}-{'fsync' if fsyncs else 'no-fsync'}",
        partitions=load.partitions,
        replicas=load.nodes,
        flush_messages=1 if fsyncs else kafka_loads.NEVER,
    )
    servers.of_row.callback(kafka_loads.delete_topic, server, topic)
    kafka_loads.wait_until_served(server, topic)

    def by_library(seconds: float) -> Measured:
        records, took_s = kafka_loads.produce_by_library(server, topic, seconds=seconds)
        return Measured(records / took_s * load.value_bytes / 1e6, records)

    def by_java(seconds: float) -> Measured:
        done = servers.java_client.write(
            server.port, topic, per_s=None, seconds=seconds, value_bytes=load.value_bytes, acks="default"
        )
        return Measured(done.per_s * load.value_bytes / 1e6, done.records)

    if load.client == "Java":
        servers.of_row.callback(servers.java_client.close_producers)
        by_java(JAVA_WARM_UP_S)
    # What a side leaves in the page cache would otherwise be written during the next side's round.
    return Side(server=server, run=by_java if load.client == "Java" else by_library, finish=os.sync, syncs=fsyncs)
