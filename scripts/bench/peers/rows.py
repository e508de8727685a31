"""The rows of the comparison: which load, on which servers."""

import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from scripts.bench.peers import kafka_loads, mixed_load, reader_loads, secure_loads
from scripts.bench.peers.comparison import Measured, Row, Side
from scripts.bench.peers.kafka_loads import MIB, NEVER, batch_of, create_topic
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import Work
from scripts.bench.peers.servers import Servers
from scripts.bench.peers.write_rows import LOADS, write_row
from scripts.bench.report import bound

KIB: Final = 1024


def _per_s(load: Callable[..., Work], bytes_each: float | None = None) -> Callable[[float], Measured]:
    """Measure a load by its rate: records a second, or MB/s of records of so many bytes."""

    def run(seconds: float) -> Measured:
        amount, took_s = load(seconds=seconds)
        return Measured(amount / took_s * (1 if bytes_each is None else bytes_each / 1e6), amount)

    return run


def library_reads(servers: Servers) -> Row:
    """Records of 10 KiB, so that the library's work for each does not count much."""
    sides = []
    for server in servers.single:
        topic = create_topic(server, "library-reads", flush_messages=NEVER)
        batch = batch_of(10, 10 * KIB)
        kafka_loads.produce(server, topic, batch, records=10, acks=1, in_flight=5, seconds=60, most=1000)
        load = partial(kafka_loads.consume_by_library, server, topic)
        sides.append(Side(server=server, run=_per_s(load, 10 * KIB)))
    return Row(title="read with librdkafka, 1 MiB a fetch", unit="MB/s", sides=sides, is_write=False)


def _beside_reader(backlog: reader_loads.Backlog, fetch_mib: int, *, shown_as: Server | None = None) -> Side:
    def run(seconds: float) -> Measured:
        return Measured(backlog.write_beside_reader(fetch_bytes=fetch_mib * MIB, seconds=seconds).write_ms)

    return Side(server=shown_as or backlog.server, run=run)


def backlog_writer(servers: Servers) -> Row:
    sides = [_beside_reader(backlog, 50) for backlog in servers.backlogs]
    judge = None if servers.against is None else partial(bound, at_most=0.8)
    title = "median write beside a reader of a backlog"
    return Row(title=title, unit="ms", sides=sides, lower_is_better=True, judge=judge)


def backlog_delay(servers: Servers) -> Row:
    """Kraft beside itself: what a reader with the clients' default of 50 MiB a fetch adds to the writer's wait."""
    backlog = servers.backlogs[0]
    small = replace(backlog.server, version="beside a reader that asks for 1 MiB")
    sides = [_beside_reader(backlog, 50), _beside_reader(backlog, 1, shown_as=small)]
    title = "median write beside a reader that asks for 50 MiB"
    return Row(title=title, unit="ms", sides=sides, lower_is_better=True, judge=partial(bound, at_most=3))


def backlog_reader(servers: Servers) -> Row:
    def run(backlog: reader_loads.Backlog, seconds: float) -> Measured:
        read = backlog.write_beside_reader(fetch_bytes=50 * MIB, seconds=seconds).read
        return Measured(read.amount / read.seconds / 1e6, read.amount)

    sides = [Side(server=backlog.server, run=partial(run, backlog)) for backlog in servers.backlogs]
    judge = None if servers.against is None else partial(bound, at_least=1.6)
    return Row(title="read a backlog beside a writer", unit="MB/s", sides=sides, is_write=False, judge=judge)


def many_readers_cpu(servers: Servers) -> Row:
    """Kraft beside itself: what the size of a batch adds to each of many fetches of it."""
    kraft = servers.kraft
    topic = create_topic(kraft, "many-readers-cpu")

    def run(batch: bytes, seconds: float) -> Measured:
        return Measured(reader_loads.write_to_waiting_readers(kraft, topic, batch, seconds=seconds).fetch_cpu_us)

    sides = [
        Side(server=kraft, run=partial(run, batch_of(100, KIB))),
        Side(server=replace(kraft, version="with a batch of 1 KiB"), run=partial(run, batch_of(1, KIB))),
    ]
    title = f"CPU time for each of {reader_loads.READERS} fetches of a batch of 100 KiB"
    judge = partial(bound, at_most=1.4)
    return Row(title=title, unit="µs", sides=sides, lower_is_better=True, is_write=False, judge=judge)


def idle(servers: Servers) -> Row:
    """The share of a core that a server needs while no client is connected."""

    def run(server: Server, seconds: float) -> Measured:
        before_s = server.exact_cpu_seconds()
        time.sleep(seconds)
        return Measured(100 * (server.exact_cpu_seconds() - before_s) / seconds)

    sides = [Side(server=server, run=partial(run, server)) for server in servers.single]
    return Row(title="idle", unit="% of a core", sides=sides, lower_is_better=True, warms_up=False, is_write=False)


def _mixed_side(clients: mixed_load.Clients, server: Server, *, request_records: int) -> Side:
    return Side(
        server=server,
        run=_per_s(partial(clients.run, request_records=request_records, is_paced=True)),
        warm_up=_per_s(partial(clients.run, request_records=request_records, is_paced=False)),
        syncs=server.name == "Kraft",
    )


def keyed_groups(servers: Servers) -> Row:
    sides = []
    for server in servers.secure:
        clients = servers.of_row.enter_context(mixed_load.clients(server, "orders", has_transactions=True))
        sides.append(_mixed_side(clients, server, request_records=8))
    title = "three secure nodes: CPU time of a record, with four keyed producers and two groups"
    return Row(title=title, unit="µs", sides=sides, lower_is_better=True, shows_cpu_time=True)


def request_sizes(servers: Servers) -> Row:
    """Kraft beside itself: the same records a second on the same topic, in requests of 8 and of 64 records."""
    kraft = servers.secure_kraft
    clients = servers.of_row.enter_context(mixed_load.clients(kraft, "visits", has_transactions=False))
    sides = [
        _mixed_side(clients, kraft, request_records=8),
        _mixed_side(clients, replace(kraft, version="with requests of 64 records"), request_records=64),
    ]
    title = "three secure nodes: CPU time of a record, in requests of 8 records"
    return Row(title=title, unit="µs", sides=sides, lower_is_better=True, shows_cpu_time=True)


def compacted(servers: Servers) -> Row:
    sides = []
    for server in servers.secure:
        writer = servers.of_row.enter_context(secure_loads.log_writer(server))
        finish = partial(secure_loads.wait_for_cleaners, server)
        sides.append(Side(server=server, run=_per_s(writer.write), finish=finish, syncs=server.name == "Kraft"))
    title = "three secure nodes: CPU time of a keyed log line in lz4, on a compacted topic"
    return Row(title=title, unit="µs", sides=sides, lower_is_better=True, shows_cpu_time=True)


Rows = Mapping[str, Callable[[Servers], Row]]
ONE_NODE: Final[Rows] = {
    "idle": idle,
    **{name: partial(write_row, load) for name, load in LOADS.items() if load.nodes == 1},
    "library-reads": library_reads,
    "backlog-writer": backlog_writer,
    "backlog-reader": backlog_reader,
    "backlog-delay": backlog_delay,
    "many-readers-cpu": many_readers_cpu,
}
THREE_NODES: Final[Rows] = {name: partial(write_row, load) for name, load in LOADS.items() if load.nodes == 3}
SECURE_NODES: Final[Rows] = {
    "request-sizes": request_sizes,
    "keyed-groups": keyed_groups,
    "compacted": compacted,
}
ROW_GROUPS: Final = (ONE_NODE, THREE_NODES, SECURE_NODES)
"""The rows of a group share their servers, which end before the next group starts."""
ROW_NAMES: Final = tuple(name for rows in ROW_GROUPS for name in rows)
