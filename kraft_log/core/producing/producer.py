"""Implements `send` and `send_many`: chooses each message's partition, and gives it to that partition's writer.

Invariant: concurrent sends reach their writers in the order in which they began, even while the client is looking up
the topic's number of partitions.
"""

from __future__ import annotations

import os
import threading
from collections.abc import AsyncIterable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log.core.links.uploads_ahead import pays_to_upload_ahead
from kraft_log.core.partitioner import partition_for_key
from kraft_log.core.producing.bulk_send import BulkSend
from kraft_log.core.producing.bundles import Bundles
from kraft_log.core.producing.dispatcher import Dispatcher
from kraft_log.core.producing.gathering import gathering
from kraft_log.core.producing.partition_writer import REQUEST_BYTES_MAX, STALLED_S, PartitionWriter
from kraft_log.core.producing.pending_writes import PendingWrite, Run, own_copy
from kraft_log.core.producing.rows import check_topic, to_row
from kraft_log.core.producing.write_plan import Layout, PartitionChoice, layout_of
from kraft_log.core.producing.write_rules import Identities
from kraft_log.core.runtimes.runtime import Background
from kraft_log.core.tracing import trace_headers, with_trace
from kraft_log.errors import KraftError, Progress, Unavailable
from kraft_log.records import Message, Receipt, check_write_schema

if TYPE_CHECKING:
    from kraft_log.core.producing.bulk_send import Gathered, Writes
    from kraft_log.core.requests.session import Session

WAITING_BYTES_MAX: Final = 32 * 2**20
"""The limit on the records that stalled topics and partitions hold. Above it, a further send to them fails at once.

Above twice the limit, so does a send to any partition that has not accepted records within `PROVEN_S`. Otherwise each
partition of a frozen node could take records until it is found to be stalled.
"""
PROVEN_S: Final = 10.0


class _Topic:
    """The writers of one topic, and the state of the sends that wait for its number of partitions."""

    def __init__(self, session: Session, identities: Identities, name: str) -> None:
        self.name = name
        self.look_up: Background[int] | None = None
        self.look_up_began_s = 0.0
        self.waiters: dict[object, int] = {}
        """A mark for each send that is waiting for the look-up of the topic's number of partitions, with its thread.

        A count would stay wrong after an exception from a signal handler, and `close` would wait for ever.
        """
        self.waiting_bytes = 0
        """The total size of the records of the sends that are waiting for that look-up."""
        self.choice = PartitionChoice(int.from_bytes(os.urandom(2)), self._is_stalled)
        self._writers: dict[int, PartitionWriter] = {}
        """A writer is never dropped, because a new one would begin at sequence 0 in the same epoch (P2)."""
        self._session = session
        self._identities = identities
        self._bundles = Bundles(session, name)
        self._flaws: object = None
        self._layout = layout_of(0)

    def count_bytes(self, size: int) -> None:
        with self._session.runtime.mutex:
            self.waiting_bytes = self.waiting_bytes + size if self.waiters else 0

    def writer(self, partition: int) -> PartitionWriter:
        writers = self._writers
        if partition in writers:
            return writers[partition]
        writer = PartitionWriter(self._session, self._identities, self._bundles, self.name, partition)
        return writers.setdefault(partition, writer)

    def layout(self, count: int) -> Layout:
        """Return the layout of the topic's `count` partitions, with what the last look-up has said about them."""
        flaws = self._session.flawed_partitions(self.name)
        if count != self._layout.partitions_count or flaws is not self._flaws:
            self._layout = layout_of(count, *flaws)
            self._flaws = flaws
        return self._layout

    def any_writer(self, count: int, now_s: float) -> PartitionWriter:
        """Choose the writer for a record without a key, among the topic's `count` partitions.

        The record joins the current writer if records are already waiting there and more fit into its next request.
        """
        layout = self.layout(count)
        writer = self.writer(self.choice.present(layout))
        if 0 < writer.waiting_bytes < REQUEST_BYTES_MAX and now_s < writer.stalls_s:
            return writer
        return self.writer(self.choice.advance(layout))

    def _is_stalled(self, partition: int) -> bool:
        writer = self._writers.get(partition)
        return writer is not None and monotonic() >= writer.stalls_s


class Producer:
    """Sends the records of one client, through a writer for each partition. Any thread may call it."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._identities = Identities(session)
        self._dispatcher = Dispatcher(session)
        self._topics: dict[str, _Topic] = {}

    async def send(self, name: str, message: Message, *, schema: bool | str) -> Receipt:
        """Write one message to the topic `name`, and wait for its outcome. This implements `Client.send`."""
        if schema is not False:
            check_write_schema(schema)
        row, partition = to_row(message, schema=schema)
        if trace := trace_headers():
            row.headers = with_trace(row.headers, trace)
        topic = self._topic(name)
        size = row.size
        now_s = monotonic()
        session = self._session
        write = PendingWrite([row], size, Run(now_s + session.timeout_s), schema, session.runtime.signal())
        if topic.waiters or (count := session.known_size(name, now_s)) is None:
            count = await self._size(topic, size)
            now_s = monotonic()
        if partition is not None:
            writer = topic.writer(partition)
        elif row.key is None:
            writer = topic.any_writer(count, now_s)
        else:
            writer = topic.writer(partition_for_key(row.key, count))
        if self._has_no_room(writer, now_s):
            raise _too_much_waits()
        try:
            self._dispatcher.add(((writer, write),))
            if writer.has_long_write:  # otherwise all earlier writes end before this deadline, and no timer is needed
                await writer.wait_for_turn(write)
            await write.ended.wait()
        except BaseException:
            write.run.is_withdrawn = True
            raise
        if write.error is not None:
            raise write.error
        return Receipt(name, writer.partition, write.first_offset)

    async def send_many(
        self, name: str, messages: Iterable[object] | AsyncIterable[object], *, schema: bool | str
    ) -> int:
        """Write all messages to the topic `name`, and return their number. This implements `Client.send_many`."""
        check_write_schema(schema)
        if isinstance(messages, str | bytes | bytearray | Mapping):
            raise TypeError(f"send_many would send each element of this {type(messages).__name__}: use send, or a list")
        bulk = BulkSend(self._session, partial(self.write_run, self._topic(name), schema=schema), schema=schema)
        try:
            with gathering("send_many"):
                if isinstance(messages, AsyncIterable):
                    async for message in messages:
                        if bulk.gather((message,)):
                            await bulk.advance()
                else:
                    rest = iter(messages)
                    while bulk.gather(rest):
                        await bulk.advance()
        except Exception as error:
            # The error comes from the caller's iterable or from an invalid message. The messages before it are still
            # written.
            if not bulk.has_failed:
                await bulk.write()
                error.add_note(f"send_many has written the {bulk.written_count} messages before this error")
                if isinstance(error, KraftError):
                    error.progress = Progress(bulk.written_count)
            raise
        await bulk.write()
        return bulk.written_count

    async def write_run(self, topic: _Topic, gathered: Gathered, *, schema: bool | str) -> Writes:
        """Write the rows to their partitions at the same time, and wait until each partition has an outcome.

        The failure of a partition is not raised, but is in its write's `error`.
        """
        rows, sizes, named, fullness = gathered
        runtime = self._session.runtime
        runtime.check_may_wait()
        run = Run(monotonic() + self._session.timeout_s, scale=max(1, int(fullness)))
        is_grown = run.scale > 1  # such a run has its own bound, and does not count against `WAITING_BYTES_MAX`
        count = await self._size(topic, 0 if is_grown else sum(sizes))
        indexes = topic.choice.divide(topic.layout(count), [row.key for row in rows], named, fullness)
        run.uploads_ahead = pays_to_upload_ahead(run.scale, len(indexes))
        now_s = monotonic()
        writes: Writes = []
        accepted = []
        for partition, own in indexes.items():
            is_whole = len(own) == len(rows)
            own_rows = rows if is_whole else list(map(rows.__getitem__, own))
            own_size = sum(sizes if is_whole else map(sizes.__getitem__, own))
            write = PendingWrite(own_rows, own_size, run, schema, runtime.signal())
            writes.append((write, own))
            writer = topic.writer(partition)
            if is_grown or not self._has_no_room(writer, now_s):
                accepted.append((writer, write))
            else:
                write.error = _too_much_waits()
        try:
            self._dispatcher.add(accepted)
            for _, write in reversed(accepted):  # the last usually ends last, so that the caller wakes only once
                await write.ended.wait()
        except BaseException:
            run.is_withdrawn = True
            raise
        return writes

    async def wait_until_idle(self) -> None:
        """Wait until every send that has begun has its outcome."""
        runtime = self._session.runtime
        runtime.check_may_wait()
        # A send of this same thread was interrupted by a signal handler, and continues only after this call.
        own_thread = None if runtime.can_await else threading.get_ident()
        for topic in list(self._topics.values()):
            while any(thread != own_thread for thread in list(topic.waiters.values())):
                await runtime.sleep(0.001)
        for write in self._dispatcher.unfinished_writes():
            await write.ended.wait()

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
        if is_stalled and self._waiting_bytes(monotonic()) > WAITING_BYTES_MAX:
            raise _too_much_waits()
        waiter = object()
        try:
            topic.waiters[waiter] = threading.get_ident()
            topic.count_bytes(records_bytes)
            if look_up is None and len(topic.waiters) > 1:
                await session.runtime.sleep(0)  # the earlier sends have been woken, and go first
            # A reader may have learnt the size meanwhile. This send still joins the look-up, since earlier ones wait.
            if look_up is None and count is not None:
                return count
            return await self._look_up(topic)
        except KraftError as error:
            raise own_copy(error) from error.__cause__
        finally:
            topic.waiters.pop(waiter, None)
            topic.count_bytes(-records_bytes)

    async def _look_up(self, topic: _Topic) -> int:
        """Join the running look-up or begin one. If its task is cancelled and the caller is not, begin another."""
        while True:
            if (look_up := topic.look_up) is None or look_up.ended.is_set():
                topic.look_up_began_s = monotonic()
                look_up = topic.look_up = Background(self._session.runtime, _look_up_size(self._session, topic.name))
            await look_up.ended.wait()
            if not look_up.is_cancelled:
                return await look_up.result()

    def _has_no_room(self, writer: PartitionWriter, now_s: float) -> bool:
        """Whether a write must fail at once, as `WAITING_BYTES_MAX` describes."""
        if now_s > writer.stalls_s:
            return self._waiting_bytes(now_s) > WAITING_BYTES_MAX
        return now_s > writer.accepted_s + PROVEN_S and self._dispatcher.stalled_bytes(now_s) > 2 * WAITING_BYTES_MAX

    def _waiting_bytes(self, now_s: float) -> int:
        return self._dispatcher.stalled_bytes(now_s) + sum(topic.waiting_bytes for topic in list(self._topics.values()))


async def _look_up_size(session: Session, topic: str) -> int:
    return await session.before_write(topic, session.size(topic, _limits_whole_call=True))


def _too_much_waits() -> Unavailable:
    return Unavailable(f"{WAITING_BYTES_MAX >> 20} MiB of records are already waiting for the cluster: retry later")
