"""The rows of the comparison: which load, on which servers."""

import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Final

from scripts.bench.partitions.clients import LibraryClient
from scripts.bench.peers import (
    c_loop,
    kafka_loads,
    kafka_servers,
    keyed_loads,
    nats,
    queue_loads,
    rabbitmq,
    reader_loads,
    redis,
    secure_loads,
)
from scripts.bench.peers.comparison import Measured, Row, Side
from scripts.bench.peers.kafka_loads import KEPT_BYTES, MIB, NEVER, batch_of, compressed_batch_of, create_topic
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import Work, side_by_side
from scripts.bench.peers.servers import Servers
from scripts.bench.report import bound
from wire.record_batch import Compression

KIB: Final = 1024
IN_FLIGHT: Final = 5
JAVA_WARM_UP_S: Final = 3
"""For the JVM of the client, whose compilers would otherwise slow the first rounds."""
BACKLOG: Final = 100_000
"""Records of 1 KiB that are read."""
KEYED_PER_S: Final = {16: 2_000, 100: 2_000, 1_000: 1_000}
"""By the number of partitions, the steady rate at which latency is measured."""


def _per_s(load: Callable[..., Work], bytes_each: float | None = None) -> Callable[[float], Measured]:
    """Measure a load by its rate: records a second, or MB/s of records of so many bytes."""

    def run(seconds: float) -> Measured:
        amount, took_s = load(seconds=seconds)
        return Measured(amount / took_s * (1 if bytes_each is None else bytes_each / 1e6), amount)

    return run


def _produced(
    servers: Servers, batch: bytes, *, records: int, in_flight: int, acks: int, unit: float | None, flushes: int
) -> list[Side]:
    """Raw produces to a new topic; `flushes`: its flush.messages."""
    sides = []
    for server in servers.kafka_protocol():
        topic = create_topic(server, f"t{time.time_ns()}", flush_messages=flushes)
        load = partial(kafka_loads.produce, server, topic, batch, records=records, acks=acks, in_flight=in_flight)
        syncs = acks == -1 and flushes == 1
        sides.append(Side(server=server, run=_per_s(load, unit), syncs=syncs))
    return sides


def small_batches(servers: Servers) -> Row:
    size = 16 * KIB
    batch = batch_of(16, KIB - 8)
    sides = _produced(servers, batch, records=1, in_flight=IN_FLIGHT, acks=1, unit=size, flushes=NEVER)
    for server in servers.others("C loop"):
        load = partial(c_loop.write, server, batch, records=1, in_flight=IN_FLIGHT)
        sides.append(Side(server=server, run=_per_s(load, size)))
    return Row(title="write, requests of 16 KiB, `acks=1`", unit="MB/s", sides=sides)


def single_records(servers: Servers) -> Row:
    sides = _produced(servers, batch_of(1, 100), records=1, in_flight=256, acks=1, unit=None, flushes=NEVER)
    for server in servers.others("NATS"):
        load = partial(nats.publish, server, nats.create_stream(server, "single"), 100)
        sides.append(Side(server=server, run=_per_s(load)))
    return Row(title="write, one record of 100 bytes a request", unit="/s", sides=sides)


def synced(servers: Servers) -> Row:
    batch = batch_of(16, KIB - 8)
    sides = _produced(servers, batch, records=1, in_flight=IN_FLIGHT, acks=-1, unit=16 * KIB, flushes=1)
    return Row(title="write, requests of 16 KiB, `acks=all`, `flush.messages=1`", unit="MB/s", sides=sides)


def by_default(servers: Servers, *, producers: int) -> Row:
    """The minimal client, whose producers all write to one partition."""
    sides = []
    batch = batch_of(16, KIB - 8)
    for server in servers.kafka_protocol():
        topic = create_topic(server, f"default-{producers}")
        load = partial(kafka_loads.produce, server, topic, batch, records=1, acks=-1, in_flight=IN_FLIGHT)
        run = _per_s(partial(side_by_side, load, producers), 16 * KIB)
        sides.append(Side(server=server, run=run, syncs=server.name == "Kraft"))
    if producers == 1:  # the C loop serves one connection
        for server in servers.others("C loop"):
            load = partial(c_loop.write, server, batch, records=1, in_flight=IN_FLIGHT, syncs=True)
            sides.append(Side(server=server, run=_per_s(load, 16 * KIB), syncs=True))
    return Row(title=f"write, requests of 16 KiB, {_defaults_text(producers)}", unit="MB/s", sides=sides)


def library_by_default(servers: Servers, *, producers: int) -> Row:
    sides = []
    for server in servers.kafka_protocol():
        topic = create_topic(server, f"default-library-{producers}")
        load = partial(kafka_loads.produce_by_library, server, topic, {}, producers=producers)
        sides.append(Side(server=server, run=_per_s(load, KIB), syncs=server.name == "Kraft"))
    return Row(title=f"write with librdkafka, {_defaults_text(producers)}", unit="MB/s", sides=sides)


def java_by_default(servers: Servers, *, producers: int) -> Row:
    def run(java: keyed_loads.JavaClient, port: int, topic: str, seconds: float) -> Measured:
        done = java.write(port, topic, per_s=None, seconds=seconds, acks="default", producers=producers)
        return Measured(done.per_s * KIB / 1e6, done.records)

    sides = []
    if (java := servers.java_client) is not None:
        servers.of_row.callback(java.close_producers)
        for server in servers.kafka_protocol():
            write = partial(run, java, server.port, create_topic(server, f"default-java-{producers}"))
            write(JAVA_WARM_UP_S)
            sides.append(Side(server=server, run=write, syncs=server.name == "Kraft"))
    return Row(title=f"write with Java, {_defaults_text(producers)}", unit="MB/s", sides=sides)


def _defaults_text(producers: int) -> str:
    return "`acks=all`, defaults" + (f", {producers} producers" if producers > 1 else "")


def library_writes(servers: Servers) -> Row:
    """Records of 1 KiB, in batches of up to 100 KiB."""
    sides = []
    for server in servers.kafka_protocol():
        topic = create_topic(server, "library", flush_messages=NEVER)
        settings = kafka_loads.batch_settings(100 * KIB, acks=1)
        load = partial(kafka_loads.produce_by_library, server, topic, settings, partitions=1)
        sides.append(Side(server=server, run=_per_s(load, KIB)))
    return Row(title="write with librdkafka, batches of 100 KiB, `acks=1`", unit="MB/s", sides=sides)


def library_reads(servers: Servers) -> Row:
    """Records of 10 KiB, so that the library's work for each does not count much."""
    sides = []
    for server in servers.kafka_protocol():
        topic = create_topic(server, "library-reads", flush_messages=NEVER)
        batch = batch_of(10, 10 * KIB)
        kafka_loads.produce(server, topic, batch, records=10, acks=1, in_flight=5, seconds=60, most=1000)
        load = partial(kafka_loads.consume_by_library, server, topic)
        sides.append(Side(server=server, run=_per_s(load, 10 * KIB)))
    return Row(title="read with librdkafka, 1 MiB a fetch", unit="MB/s", sides=sides, is_write=False)


def writes(servers: Servers) -> Row:
    batch = batch_of(100, KIB)
    sides = _produced(servers, batch, records=100, in_flight=IN_FLIGHT, acks=1, unit=None, flushes=NEVER)
    for server in servers.others("C loop"):
        load = partial(c_loop.write, server, batch, records=100, in_flight=IN_FLIGHT)
        sides.append(Side(server=server, run=_per_s(load)))
    for server in servers.others("NATS"):
        load = partial(nats.publish, server, nats.create_stream(server, "writes"), KIB)
        sides.append(Side(server=server, run=_per_s(load)))
    for server in servers.others("Redis"):
        sides.append(Side(server=server, run=_per_s(partial(redis.add, server, "writes", KIB))))
    for server in servers.others("RabbitMQ"):
        load = partial(rabbitmq.publish, server, rabbitmq.create_stream(server, "writes"), KIB)
        sides.append(Side(server=server, run=_per_s(load)))
    return Row(title="write records of 1 KiB, 500 in flight (batches of 100 KiB)", unit="/s", sides=sides)


def compressed_writes(servers: Servers, *, compression: Compression) -> Row:
    batch = compressed_batch_of(100, KIB, compression)
    sides = _produced(servers, batch, records=100, in_flight=IN_FLIGHT, acks=1, unit=KIB, flushes=NEVER)
    title = f"write batches of 100 KiB in {compression.name.lower()}, `acks=1`, counted before compression"
    return Row(title=title, unit="MB/s", sides=sides)


def tls_writes(servers: Servers) -> Row:
    sides = []
    batch = batch_of(100, KIB)
    for server in servers.with_tls():
        topic = create_topic(server, "tls-writes", flush_messages=NEVER)
        load = partial(kafka_loads.produce, server, topic, batch, records=100, acks=1, in_flight=IN_FLIGHT)
        sides.append(Side(server=server, run=_per_s(load, KIB)))
    return Row(title="write over TLS, batches of 100 KiB, `acks=1`", unit="MB/s", sides=sides)


def _fetched(server: Server, unit: float | None) -> Side:
    """Fill a new topic, and return the side that reads through it."""
    topic = create_topic(server, "reads", flush_messages=NEVER, segment_bytes=KEPT_BYTES)
    batch = batch_of(100, KIB)
    kafka_loads.produce(server, topic, batch, records=100, acks=1, in_flight=5, seconds=60, most=BACKLOG // 100)
    return Side(server=server, run=_per_s(partial(kafka_loads.fetch, server, topic, end_offset=BACKLOG), unit))


def tls_reads(servers: Servers) -> Row:
    sides = [_fetched(server, KIB) for server in servers.with_tls()]
    return Row(title="read over TLS, 1 MiB a request", unit="MB/s", sides=sides, is_write=False)


def reads(servers: Servers) -> Row:
    """Each side goes through a log of 100 MB, as a real reader does, so that it gains nothing from its last answer."""
    sides = [_fetched(server, None) for server in servers.kafka_protocol()]
    batch = batch_of(100, KIB)
    for server in servers.others("C loop"):
        c_loop.empty(server)
        c_loop.write(server, batch, records=100, in_flight=IN_FLIGHT, seconds=60, most=BACKLOG // 100)
        sides.append(Side(server=server, run=_per_s(partial(c_loop.read, server, record_bytes=len(batch) / 100))))
    for server in servers.others("NATS"):
        stream = nats.create_stream(server, "reads")
        nats.publish(server, stream, KIB, seconds=60, most=BACKLOG)
        sides.append(Side(server=server, run=_per_s(partial(nats.read, server, stream, BACKLOG))))
    for server in servers.others("Redis"):
        redis.add(server, "reads", KIB, seconds=60, most=BACKLOG)
        sides.append(Side(server=server, run=_per_s(partial(redis.read, server, "reads"))))
    for server in servers.others("RabbitMQ"):
        stream = rabbitmq.create_stream(server, "reads")
        rabbitmq.publish(server, stream, KIB, seconds=60, most=BACKLOG)
        sides.append(Side(server=server, run=_per_s(partial(rabbitmq.read, server, stream, BACKLOG))))
    return Row(title="read records of 1 KiB, 1 MiB a request", unit="/s", sides=sides, is_write=False)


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


def many_readers(servers: Servers) -> Row:
    def run(server: Server, topic: str, batch: bytes, seconds: float) -> Measured:
        found = reader_loads.write_to_waiting_readers(server, topic, batch, seconds=seconds)
        return Measured(found.last_reader_ms, found.fetches)

    sides = [
        Side(server=server, run=partial(run, server, create_topic(server, "many-readers"), batch_of(100, KIB)))
        for server in servers.kafka_protocol()
    ]
    title = f"a batch of 100 KiB reaches the last of {reader_loads.READERS} waiting readers"
    return Row(title=title, unit="ms", sides=sides, lower_is_better=True, is_write=False)


def many_readers_cpu(servers: Servers) -> Row:
    """Kraft beside itself: what the size of a batch adds to each of many fetches of it."""
    kraft = servers.kafka_protocol()[0]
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


def _queue_side(queue: queue_loads.JobQueue) -> Side:
    return Side(server=queue.server, run=_per_s(queue.work), prepare=queue.fill, syncs=queue.server.name != "NATS")


def jobs(servers: Servers) -> Row:
    queues: list[queue_loads.JobQueue] = [queue_loads.ShareQueue(server, "jobs") for server in servers.kafka_protocol()]
    queues += map(queue_loads.RabbitQueue, servers.others("RabbitMQ"))
    queues += map(queue_loads.NatsQueue, servers.others("NATS"))
    return Row(title="jobs of 100 bytes, 20 workers that hold 50 each", unit="/s", sides=list(map(_queue_side, queues)))


def http_jobs(servers: Servers) -> Row:
    kraft = servers.kafka_protocol()[0]
    other: queue_loads.JobQueue
    if servers.against is None:
        other = queue_loads.ShareQueue(replace(kraft, version="with Kafka's protocol"), "other-jobs")
    else:
        other = queue_loads.HttpQueue(servers.kafka_protocol()[1], "http-jobs")
    sides = [_queue_side(queue_loads.HttpQueue(kraft, "http-jobs")), _queue_side(other)]
    return Row(title="the same over HTTP", unit="/s", sides=sides)


def idle(servers: Servers) -> Row:
    """The share of a core that a server needs while no client is connected."""

    def run(server: Server, seconds: float) -> Measured:
        before_s = server.exact_cpu_seconds()
        time.sleep(seconds)
        return Measured(100 * (server.exact_cpu_seconds() - before_s) / seconds)

    sides = [Side(server=server, run=partial(run, server)) for server in servers.kafka_protocol()]
    return Row(title="idle", unit="% of a core", sides=sides, lower_is_better=True, warms_up=False, is_write=False)


def start(servers: Servers) -> Row:
    """The time from the start of the process until it takes requests."""
    of_checkout = partial(kafka_servers.kraft_start_s, checkout=servers.against)
    starts = (kafka_servers.kraft_start_s, of_checkout if servers.against else kafka_servers.kafka_start_s)
    sides = [
        Side(server=server, run=lambda _, start=start: Measured(start(servers.folder)))  # type: ignore[misc]  # mypy cannot infer a lambda with a default
        for server, start in zip(servers.kafka_protocol(), starts, strict=False)
    ]
    return Row(title="start", unit="s", sides=sides, lower_is_better=True, warms_up=False, is_write=False)


def replicated(servers: Servers, *, batch_kib: int) -> Row:
    sides = []
    for server in servers.kafka_protocol():
        topic = create_topic(server, f"replicated-{batch_kib}", partitions=6, replicas=3)
        settings = kafka_loads.batch_settings(batch_kib * KIB, acks=-1)
        load = partial(kafka_loads.produce_by_library, server, topic, settings, partitions=6)
        sides.append(Side(server=server, run=_per_s(load, KIB), syncs=server.name == "Kraft"))
    title = f"three nodes: write with librdkafka, batches of {batch_kib} KiB, `acks=all`, defaults"
    return Row(title=title, unit="MB/s", sides=sides)


def latency(servers: Servers, *, is_synced: bool) -> Row:
    """Single records of 1 KiB, 250 a second: the 99th percentile, or the median if Kafka syncs as Kraft does."""

    def run(server: Server, topic: str, seconds: float) -> Measured:
        quantile = 0.5 if is_synced else 0.99
        return Measured(
            kafka_loads.latency_ms(server, topic, quantile=quantile, per_s=250, seconds=seconds), 250 * seconds
        )

    sides = []
    configs = {"flush_messages": 1} if is_synced else {}
    for server in servers.kafka_protocol():
        topic = create_topic(server, f"latency-{len(configs)}", partitions=6, replicas=3, **configs)
        sides.append(Side(server=server, run=partial(run, server, topic), syncs=is_synced or server.name == "Kraft"))
    figure, settings = ("median", "`flush.messages=1`") if is_synced else ("p99", "defaults")
    title = f"three nodes: {figure} of 250 records a second, `acks=all`, {settings}"
    return Row(title=title, unit="ms", sides=sides, lower_is_better=True)


def keyed(servers: Servers, *, partitions: int, by_java: bool, per_s: int | None) -> Row:
    """The median latency at a steady rate, or without `per_s` the highest rate."""

    def measure(write: Callable[..., keyed_loads.Run], seconds: float) -> Measured:
        run = write(per_s=per_s, seconds=seconds)
        return Measured(run.p50_ms if per_s else run.per_s, run.records)

    sides = []
    both = servers.kafka_protocol()
    java = servers.java_client if by_java else None
    if java is not None:
        servers.of_row.callback(java.close_producers)
    has_line = len(both) > 1 and (java is not None or not by_java)
    if has_line:
        for server, topic in zip(both, servers.keyed_topics(partitions), strict=True):
            if java is not None:
                write = partial(java.write, server.port, topic)
            else:
                client = LibraryClient(server.port, topic)
                servers.of_row.callback(client.close)
                write = partial(keyed_loads.write_by_library, client)
            sides.append(Side(server=server, run=partial(measure, write), syncs=server.name == "Kraft"))
    figure = f"p50 of {per_s:,} keyed records a second" if per_s else "highest rate of keyed records"
    title = f"three nodes: {figure}, {partitions:,} partitions, {'Java' if by_java else 'librdkafka'}, `acks=all`"
    return Row(title=title, unit="ms" if per_s else "/s", sides=sides, lower_is_better=bool(per_s))


def log_lines(servers: Servers, *, is_compacted: bool) -> Row:
    sides = []
    for server in servers.secure():
        writer = servers.of_row.enter_context(secure_loads.log_writer(server, is_compacted=is_compacted))
        side = Side(server=server, run=_per_s(writer.write), syncs=server.name == "Kraft")
        if is_compacted:
            side = replace(side, finish=partial(secure_loads.wait_for_cleaners, server))
        sides.append(side)
    kind = "compacted" if is_compacted else "plain"
    title = f"three secure nodes: keyed log lines in lz4 to a {kind} topic, librdkafka, `acks=all`"
    return Row(title=title, unit="/s", sides=sides)


ONE_NODE: Final[Mapping[str, Callable[[Servers], Row]]] = {
    "start": start,
    "idle": idle,
    "16k": small_batches,
    "single": single_records,
    "synced": synced,
    **{
        f"default{client}{suffix}": partial(row, producers=producers)
        for client, row in (("", by_default), ("-library", library_by_default), ("-java", java_by_default))
        for suffix, producers in (("", 1), ("-4", 4))
    },
    "library-writes": library_writes,
    "library-reads": library_reads,
    "writes": writes,
    "reads": reads,
    "lz4": partial(compressed_writes, compression=Compression.LZ4),
    "zstd": partial(compressed_writes, compression=Compression.ZSTD),
    "backlog-writer": backlog_writer,
    "backlog-reader": backlog_reader,
    "backlog-delay": backlog_delay,
    "many-readers": many_readers,
    "many-readers-cpu": many_readers_cpu,
    "jobs": jobs,
    "http-jobs": http_jobs,
    "tls-writes": tls_writes,
    "tls-reads": tls_reads,
}
THREE_NODES: Final[Mapping[str, Callable[[Servers], Row]]] = {
    "replicated-16k": partial(replicated, batch_kib=16),
    "replicated": partial(replicated, batch_kib=100),
    "latency": partial(latency, is_synced=False),
    "latency-synced": partial(latency, is_synced=True),
    **{
        f"keyed-{partitions}{client}{figure}": partial(keyed, partitions=partitions, by_java=bool(client), per_s=per_s)
        for partitions, steady_per_s in KEYED_PER_S.items()
        for client in ("", "-java")
        for figure, per_s in (("", steady_per_s), ("-highest", None))
    },
}
SECURE_NODES: Final[Mapping[str, Callable[[Servers], Row]]] = {
    "secure": partial(log_lines, is_compacted=False),
    "secure-compacted": partial(log_lines, is_compacted=True),
}
"""These rows start three nodes of their own, after those of `THREE_NODES` have ended."""
ROW_NAMES: Final = (*ONE_NODE, *THREE_NODES, *SECURE_NODES)
