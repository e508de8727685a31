"""Implements `send` and `send_many`: chooses each message's partition, and gives it to that partition's writer.

Invariant: concurrent sends reach their writers in the order in which they began, even while the client is looking up
the topic's number of partitions.
"""

from __future__ import annotations

import os
import struct
from collections import defaultdict
from collections.abc import AsyncIterable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log._mutex import new_mutex
from kraft_log.core.links.sizes import RUN_TARGET_S, TransferSize
from kraft_log.core.links.uploads_ahead import pays_to_upload_ahead
from kraft_log.core.producing.partition_writer import (
    REQUEST_BYTES_MAX,
    REQUEST_RECORDS_MAX,
    STALLED_S,
    PartitionWriter,
    PendingWrite,
    Row,
    own_copy,
)
from kraft_log.core.producing.rows import MAY_WRAP_VALUES, check_topic, to_row
from kraft_log.core.producing.write_rules import Identities
from kraft_log.core.runtimes.runtime import Background
from kraft_log.errors import KraftError, OutcomeUnknown, Progress, Unavailable
from kraft_log.records import Message, Receipt, to_bytes, to_document

if TYPE_CHECKING:
    from kraft_log.core.requests.session import Session

WAITING_BYTES_MAX: Final = 32 * 2**20
"""The limit on records that wait to be sent. Above it, a send to a stalled topic or partition fails at once."""
GATHERING_S: Final = 0.1
"""`send_many` writes the gathered messages when a message arrives at least this long after the first of them."""
FAR_RUN_BYTES_MAX: Final = 16 * 2**20
"""How much `send_many` writes at a time to a far cluster, so that its pause for the last response matters little."""
_SEED: Final = 0x9747B28C
_MULTIPLIER: Final = 0x5BD1E995
_MASK: Final = 0xFFFFFFFF


class _Topic:
    """The writers of one topic, and the state of the sends that wait for its number of partitions."""

    def __init__(self, session: Session, identities: Identities, name: str) -> None:
        self.name = name
        self.look_up: Background[int] | None = None
        self.look_up_began_s = 0.0
        self.waiters: set[object] = set()
        """A mark for each send that is waiting for the look-up of the topic's number of partitions.

        A count would stay wrong after an exception from a signal handler, and `close` would wait for ever.
        """
        self.waiting_bytes = 0
        """The total size of the records of the sends that are waiting for that look-up."""
        self._mutex = new_mutex()
        self.writers: dict[int, PartitionWriter] = {}
        self._session = session
        self._identities = identities
        self._rotation = int.from_bytes(os.urandom(2))  # so that short programs do not all write to partition 0

    def count_bytes(self, size: int) -> None:
        with self._mutex:
            self.waiting_bytes = self.waiting_bytes + size if self.waiters else 0

    def writer(self, partition: int) -> PartitionWriter:
        writers = self.writers
        if partition in writers:
            return writers[partition]
        return writers.setdefault(partition, PartitionWriter(self._session, self._identities, self.name, partition))

    def any_writer(self, count: int, now_s: float) -> PartitionWriter:
        """Choose the writer for records without a key, among the topic's `count` partitions.

        The records join the current writer if records are already waiting there and more fit into its next request.
        Otherwise they go to the next partition that is not stalled.
        """
        writer = self.writer(self._rotation % count)
        if 0 < writer.waiting_bytes < REQUEST_BYTES_MAX and now_s < writer.stalls_s:
            return writer
        for _ in range(count):
            self._rotation += 1
            if now_s < (writer := self.writer(self._rotation % count)).stalls_s:
                break
        return writer


class Producer:
    """Sends the records of one client, through a writer for each partition. Any thread may call it."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._identities = Identities(session)
        self._topics: dict[str, _Topic] = {}

    async def send(self, name: str, message: Message, *, schema: bool) -> Receipt:
        """Write one message to the topic `name`, and wait for its outcome. This implements `Client.send`."""
        row, partition = to_row(message, schema=schema)
        topic = self._topic(name)
        size = row.size
        now_s = monotonic()
        session = self._session
        write = PendingWrite([row], size, now_s + session.timeout_s, schema, session.runtime.signal())
        if topic.waiters or (count := session.known_size(name, now_s)) is None:
            count = await self._size(topic, size)
            now_s = monotonic()
        if partition is not None:
            writer = topic.writer(partition)
        else:
            writer = (
                topic.any_writer(count, now_s) if row.key is None else topic.writer(partition_for_key(row.key, count))
            )
        self._add(writer, write, now_s)
        try:
            if writer.has_long_write:  # otherwise all earlier writes end before this deadline, and no timer is needed
                await writer.wait_for_turn(write)
            await write.ended.wait()
        except BaseException:
            write.is_withdrawn = True
            raise
        if write.error is not None:
            raise write.error
        return Receipt(name, writer.partition, write.first_offset)

    async def send_many(self, name: str, messages: Iterable[object] | AsyncIterable[object], *, schema: bool) -> int:
        """Write all messages to the topic `name`, and return their number. This implements `Client.send_many`."""
        if isinstance(messages, str | bytes | bytearray | Mapping):
            raise TypeError(f"send_many would send each element of this {type(messages).__name__}: use send, or a list")
        run = _BulkSend(self, self._session, self._topic(name), schema=schema)
        try:
            if isinstance(messages, AsyncIterable):
                async for message in messages:
                    if run.add(message):
                        await run.write()
            else:
                for message in messages:
                    if run.add(message):
                        await run.write()
        except Exception as error:
            # The error comes from the caller's iterable or from an invalid message. The messages before it are still
            # written.
            if not run.has_failed:
                await run.write()
                error.add_note(f"send_many has written the {run.written_count} messages before this error")
                if isinstance(error, KraftError):
                    error.progress = Progress(run.written_count)
            raise
        await run.write()
        return run.written_count

    async def write_rows(
        self, topic: _Topic, rows: list[Row], named: Mapping[int, int], size: int, *, schema: bool
    ) -> list[tuple[PendingWrite, list[int]]]:
        """Write the rows to their partitions at the same time, and wait until each partition has an outcome.

        `named` has the partition of each row that names its own, by the row's index. Returns the write to each
        partition, with the indexes of its rows. A failure is not raised, but is in that write's `error`.
        """
        deadline_s = monotonic() + self._session.timeout_s
        count = await self._size(topic, size)
        now_s = monotonic()
        requests_count = max(1, size // REQUEST_BYTES_MAX, len(rows) // REQUEST_RECORDS_MAX)
        keyless = [topic.any_writer(count, now_s).partition for _ in range(requests_count)]
        rows_per_request = -(-len(rows) // requests_count)
        indexes: defaultdict[int, list[int]] = defaultdict(list)
        for index, row in enumerate(rows):
            by_key = keyless[index // rows_per_request] if row.key is None else partition_for_key(row.key, count)
            indexes[named.get(index, by_key)].append(index)
        writes = []
        try:
            for partition, own in indexes.items():
                own_rows = [rows[index] for index in own]
                own_size = size * len(own) // len(rows)
                if requests_count > 1:  # the size then decides whether the rows need several requests
                    own_size = sum(row.size for row in own_rows)
                write = PendingWrite(own_rows, own_size, deadline_s, schema, self._session.runtime.signal())
                write.run_scale = requests_count
                write.uploads_ahead = pays_to_upload_ahead(requests_count, len(indexes))
                self._add(topic.writer(partition), write, now_s)
                writes.append((write, own))
            for write, _ in writes:
                await write.ended.wait()
        except BaseException:
            for write, _ in writes:
                write.is_withdrawn = True
            raise
        return writes

    async def wait_until_idle(self) -> None:
        """Wait until every send that has begun has its outcome."""
        for topic in list(self._topics.values()):
            while topic.waiters:
                await self._session.runtime.sleep(0.001)
            for writer in list(topic.writers.values()):
                await writer.wait_until_idle()

    def _topic(self, name: str) -> _Topic:
        try:
            return self._topics[name]
        except (KeyError, TypeError):
            pass
        return self._topics.setdefault(check_topic(name), _Topic(self._session, self._identities, name))

    async def _size(self, topic: _Topic, records_bytes: int) -> int:
        """Return the topic's number of partitions. Concurrent sends share one look-up, and keep their order.

        All waiting sends continue in the same iteration of the event loop, so that their records share a request. With
        a lock around the look-up, each would be sent alone.
        """
        session = self._session
        if (count := session.known_size(topic.name, monotonic())) is not None and not topic.waiters:
            return count
        look_up = None if topic.look_up is None or topic.look_up.ended.is_set() else topic.look_up
        is_stalled = look_up is not None and monotonic() > topic.look_up_began_s + STALLED_S
        if is_stalled and self._waiting_bytes() > WAITING_BYTES_MAX:
            raise _too_much_waits()
        waiter = object()
        try:
            topic.waiters.add(waiter)
            topic.count_bytes(records_bytes)
            # A reader may have learnt the size meanwhile. This send still joins the look-up, since earlier ones wait.
            if look_up is None and count is not None:
                await session.runtime.sleep(0)  # the earlier sends have been woken, and go first
                return count
            if look_up is None:
                topic.look_up_began_s = monotonic()
                look_up = topic.look_up = Background(session.runtime, _look_up_size(session, topic.name))
            return await look_up.result()
        except KraftError as error:
            raise own_copy(error) from error.__cause__
        finally:
            topic.waiters.discard(waiter)
            topic.count_bytes(-records_bytes)

    def _add(self, writer: PartitionWriter, write: PendingWrite, now_s: float) -> None:
        """Give the write to the writer, or fail it at once if the writer is stalled and the client's buffer is full."""
        if now_s > writer.stalls_s and self._waiting_bytes() > WAITING_BYTES_MAX:
            write.error = _too_much_waits()
            write.ended.set()
        else:
            writer.add(write)

    def _waiting_bytes(self) -> int:
        topics = list(self._topics.values())
        in_writers = sum(writer.waiting_bytes for topic in topics for writer in list(topic.writers.values()))
        return in_writers + sum(topic.waiting_bytes for topic in topics)


async def _look_up_size(session: Session, topic: str) -> int:
    return await session.before_write(topic, session.size(topic, _limits_whole_call=True))


def _too_much_waits() -> Unavailable:
    return Unavailable(f"{WAITING_BYTES_MAX >> 20} MiB of records are already waiting for the cluster: retry later")


class _BulkSend:
    """The state of one call of `send_many`. It gathers one request's worth of messages at a time, and writes them.

    For a far cluster it gathers as many as the link carries in `RUN_TARGET_S`. No write is under way while it gathers,
    so the caller's iterable may block or raise at any time.
    """

    def __init__(self, producer: Producer, session: Session, topic: _Topic, *, schema: bool) -> None:
        self.written_count = 0
        self.has_failed = False
        self._producer = producer
        self._session = session
        self._topic = topic
        self._schema = schema
        self._rows: list[Row] = []
        self._named: dict[int, int] = {}
        """The partition of each gathered message that names its own, by the message's index in `_rows`."""
        self._size = 0
        self._due_s = 0.0
        self._run_size = TransferSize(least=REQUEST_BYTES_MAX, most=FAR_RUN_BYTES_MAX)
        self._full_bytes = REQUEST_BYTES_MAX
        """The size of the gathered messages at which one more request is full."""
        self._full_count = REQUEST_RECORDS_MAX
        """The number of the gathered messages at which one more request is full."""

    def add(self, message: object) -> bool:
        """Gather a `Message`, a record or a plain value. Returns whether it is time to call `write`."""
        if isinstance(message, MAY_WRAP_VALUES):
            row, partition = to_row(message if isinstance(message, Message) else Message(message), schema=self._schema)
            if partition is not None:
                self._named[len(self._rows)] = partition
        else:
            row = Row(to_document(message) if self._schema else to_bytes(message))
        now_s = monotonic()
        self._due_s = self._due_s or now_s + GATHERING_S
        self._rows.append(row)
        self._size += row.size
        if self._size < self._full_bytes and len(self._rows) < self._full_count:
            return now_s >= self._due_s
        self._full_bytes += REQUEST_BYTES_MAX
        self._full_count += REQUEST_RECORDS_MAX
        self._due_s += GATHERING_S
        return max(self._size, self._full_bytes) > self._run_size.bytes or now_s >= self._due_s

    async def write(self) -> None:
        """Write the gathered messages. Raises KraftError, whose `progress` says which messages were written."""
        rows = self._rows
        named = self._named
        size = self._size
        first = self.written_count
        self._rows = []
        self._named = {}
        self._size = 0
        self._due_s = 0.0
        # A request that is full of tiny records counts like any other full request.
        counted_bytes = max(size, self._full_bytes - REQUEST_BYTES_MAX)
        began_s = monotonic()
        self._full_bytes = REQUEST_BYTES_MAX
        self._full_count = REQUEST_RECORDS_MAX
        if not rows:
            return
        self.has_failed = True
        try:
            writes = await self._producer.write_rows(self._topic, rows, named, size, schema=self._schema)
        except KraftError as error:
            error.progress = Progress(first)
            raise
        if errors := [write.error for write, _ in writes if write.error is not None]:
            # An unknown outcome takes precedence, because the other errors promise that nothing has changed.
            worst = next((error for error in errors if isinstance(error, OutcomeUnknown)), errors[0])
            progress = _progress(writes, first)
            worst.add_note(f"send_many has written the first {progress.written_count} messages: see error.progress")
            if isinstance(worst, KraftError):
                worst.progress = progress
            raise worst
        self.written_count += len(rows)
        self.has_failed = False
        if self._session.needs_small_writes:
            self._run_size.bytes = REQUEST_BYTES_MAX
        elif self._session.is_far and not self._schema:  # a node encodes only one request's worth at a time
            self._run_size.note(counted_bytes, monotonic() - began_s, min(RUN_TARGET_S, self._session.timeout_s / 8))


def _progress(writes: list[tuple[PendingWrite, list[int]]], first: int) -> Progress:
    """Return which messages are written, after one of `writes` has failed. They began with message `first`."""
    missing = min(own[write.written_count] for write, own in writes if write.error is not None)
    later = [index for write, own in writes for index in own[: write.written_count] if index > missing]
    doubtful = [index for write, own in writes for index in own[write.written_count :][: write.doubtful_count]]
    return Progress(first + missing, *(tuple(sorted(first + index for index in some)) for some in (later, doubtful)))


def partition_for_key(key: bytes, partitions_count: int) -> int:
    """Choose a key's partition as Kafka's Java client does (`Utils.murmur2`). A test checks that nodes choose the same.

    Return the partition for records with this key, from 0 to `partitions_count - 1`.
    """
    if partitions_count == 1:
        return 0
    value = _SEED ^ len(key)
    whole = len(key) & ~3
    for (word,) in struct.iter_unpack("<I", key[:whole]):
        mixed = (word * _MULTIPLIER) & _MASK
        value = ((value * _MULTIPLIER) ^ ((mixed ^ (mixed >> 24)) * _MULTIPLIER)) & _MASK
    if whole < len(key):
        value = ((value ^ int.from_bytes(key[whole:], "little")) * _MULTIPLIER) & _MASK
    value = ((value ^ (value >> 13)) * _MULTIPLIER) & _MASK
    return ((value ^ (value >> 15)) & 0x7FFFFFFF) % partitions_count
