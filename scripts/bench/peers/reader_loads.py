"""The loads in which readers meet other clients: a reader of a backlog beside a writer, and many readers of a batch."""

import multiprocessing
import select
import socket
import statistics
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from typing import Final, NamedTuple
from uuid import UUID

from scripts.bench.kafka_producer import PRODUCE_VERSION, KafkaConnection, Leaders, check, produce_request
from scripts.bench.peers.kafka_loads import FETCH_VERSION, MIB, batch_of, create_topic, encoded_fetch, whole_batches
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import Work, connect, fail
from wire.codec import decode, decode_from
from wire.messages import ApiKey
from wire.messages.fetch import FetchResponse
from wire.messages.headers import ResponseHeader
from wire.messages.produce import ProduceResponse
from wire.record_batch import iterate_batches

PARTITIONS: Final = 32
BATCHES: Final = 160
"""The batches of 100 KiB in each partition of a backlog."""
BATCH_RECORDS: Final = 100
WRITE_EVERY_S: Final = 0.002
READERS: Final = 200
WAITING_S: Final = 0.02
"""The time that the server gets to take the readers' fetches, before the batch is written."""


class BesideReader(NamedTuple):
    write_ms: float
    """The median time from when a write was due until its answer."""
    read: Work
    """The bytes that the reader has got meanwhile."""


class Backlog:
    """Half a GB in the 32 partitions of a topic, in the page cache, and a second topic for a writer."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self._address = "127.0.0.1", server.port
        self._old = Leaders(self._address, create_topic(server, "old", partitions=PARTITIONS, retention_bytes=-1))
        self._live = Leaders(self._address, create_topic(server, "live"))
        request = produce_request(self._old.topic_id, range(PARTITIONS), batch_of(BATCH_RECORDS, 1024), 1)
        with KafkaConnection(*self._address) as connection:
            for _ in range(BATCHES):
                check(connection.ask(ApiKey.PRODUCE, PRODUCE_VERSION, request))

    def write_beside_reader(self, *, fetch_bytes: int, seconds: float) -> BesideReader:
        """Write 1 KiB with `acks=1` every 2 ms, while another process reads the backlog."""
        request = produce_request(self._live.topic_id, [0], batch_of(1, 1024), 1)
        took_s: list[float] = []
        with (
            ProcessPoolExecutor(1, mp_context=multiprocessing.get_context("fork")) as pool,
            KafkaConnection(*self._address) as connection,
        ):
            reading = pool.submit(_read_backlog, self.server.port, self._old.topic_id, fetch_bytes, seconds)
            began_s = time.perf_counter()
            sent = 0
            while not reading.done() or len(took_s) < sent:
                while not reading.done() and began_s + sent * WRITE_EVERY_S <= time.perf_counter():
                    connection.send(ApiKey.PRODUCE, PRODUCE_VERSION, request)
                    sent += 1
                # Not `selectors`, whose waits are rounded up to a millisecond, which would count as the server's time.
                wait_s = max(began_s + sent * WRITE_EVERY_S - time.perf_counter(), 0)
                if select.select([connection.socket], [], [], wait_s)[0]:
                    for answer in connection.receive():
                        check(answer)
                        took_s.append(time.perf_counter() - began_s - len(took_s) * WRITE_EVERY_S)
            return BesideReader(1000 * statistics.median(took_s), reading.result())


def _read_backlog(port: int, topic_id: UUID, fetch_bytes: int, seconds: float) -> Work:
    """Read all partitions to their ends, and then again from their starts; returns the bytes of whole batches."""
    space = memoryview(bytearray(min(fetch_bytes, PARTITIONS * MIB) + MIB))
    offsets: dict[int, int] = {}
    with connect(port) as connection:
        began_s = time.perf_counter()
        read_bytes = 0
        while time.perf_counter() - began_s < seconds:
            offsets = {at: offset for at, offset in offsets.items() if offset < BATCHES * BATCH_RECORDS}
            offsets = offsets or dict.fromkeys(range(PARTITIONS), 0)
            connection.sendall(encoded_fetch(topic_id, offsets, max_bytes=fetch_bytes))
            # The answer is decoded in place, because a copy of it would take longer than the server needs.
            frame = _receive_frame(connection, space)[4:]
            _, body_at = decode_from(ResponseHeader, frame, 0, 1)
            answer = decode(FetchResponse, frame[body_at:], FETCH_VERSION)
            for partition in answer.responses[0].partitions:
                if partition.error_code:
                    fail(f"a fetch of the backlog was refused with error {partition.error_code}")
                for batch in whole_batches(partition.records):
                    offsets[partition.partition_index] = batch.next_offset
                    read_bytes += batch.size_bytes
        return Work(read_bytes, time.perf_counter() - began_s)


def _receive_frame(connection: socket.socket, space: memoryview) -> memoryview:
    """Receive the only answer that is on its way into `space`, and return it with its length."""
    filled = 0
    while filled < 4 or filled < 4 + int.from_bytes(space[:4], "big"):
        if not (count := connection.recv_into(space[filled:])):
            fail("the server closed the connection")
        filled += count
    return space[:filled]


class ManyReaders(NamedTuple):
    last_reader_ms: float
    """The median time from a write until the last reader has its batch."""
    fetch_cpu_us: float
    fetches: int


def write_to_waiting_readers(server: Server, topic: str, batch: bytes, *, seconds: float) -> ManyReaders:
    """Let 200 readers wait at the end of partition 0, write a batch, and wait until all have it. Repeat that."""
    topic_id = Leaders(("127.0.0.1", server.port), topic).topic_id
    request = produce_request(topic_id, [0], batch, 1)
    space = memoryview(bytearray(2 * MIB))
    records_count = next(iterate_batches(batch)).record_count
    took_s = []
    with ExitStack() as stack:
        readers = [stack.enter_context(connect(server.port)) for _ in range(READERS)]
        writer = stack.enter_context(KafkaConnection("127.0.0.1", server.port))

        def write() -> int:
            check(answer := writer.ask(ApiKey.PRODUCE, PRODUCE_VERSION, request))
            assert isinstance(answer, ProduceResponse), answer
            return answer.responses[0].partition_responses[0].base_offset + records_count

        end_offset = write()
        time.sleep(WAITING_S)  # for the server to accept the connections
        until_s = time.perf_counter() + seconds
        cpu_s = server.exact_cpu_seconds()
        while time.perf_counter() < until_s:
            fetch = encoded_fetch(topic_id, {0: end_offset})
            for reader in readers:
                reader.sendall(fetch)
            time.sleep(WAITING_S)
            began_s = time.perf_counter()
            end_offset = write()
            if any(len(_receive_frame(reader, space)) <= len(batch) for reader in readers):
                fail(f"{server.name} has answered a fetch without the batch")
            took_s.append(time.perf_counter() - began_s)
        cpu_s = server.exact_cpu_seconds() - cpu_s
        fetches = READERS * len(took_s)
    return ManyReaders(1000 * statistics.median(took_s), 1e6 * cpu_s / fetches, fetches)
