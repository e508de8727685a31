"""The client for asyncio. It has the same methods as the blocking client in `client.py`, which describes them fully."""

from __future__ import annotations

import asyncio
import math
import os
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Generic, Literal, Self

from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import methods_hide_locals
from kraft_log._hints import lists_keywords
from kraft_log.api import AsyncApi
from kraft_log.core.access.settings import BaseClient
from kraft_log.core.batch import OpenBatch, check_commit
from kraft_log.core.consuming.holders import TaskHolder
from kraft_log.core.consuming.instance import REBALANCE_TIMEOUT_S, SESSION_TIMEOUT_S, Reading
from kraft_log.core.consuming.member import ClientMember, check_max_records, checked_wait_s
from kraft_log.core.consuming.reader import Item, Pages, Reader
from kraft_log.core.parts import Parts, topic_names
from kraft_log.core.producing import scheduler
from kraft_log.core.queues import job_refs
from kraft_log.core.queues.declaration import QueueSettings, declare
from kraft_log.core.queues.worker import WorkOrder, work
from kraft_log.records import Message, Schedule, ScheduledMessage

# Without aiohttp this module must still load, for `pydoc` and `import *`. The first call then says what to install.
with suppress(ModuleNotFoundError):
    import kraft_log.core.runtimes.async_runtime  # noqa: F401 - loaded now, so that the first call does not block the loop

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import (
        AsyncIterable,
        AsyncIterator,
        Awaitable,
        Callable,
        Coroutine,
        Iterable,
        Mapping,
        Sequence,
    )

    from kraft_log.core.consuming.reader import OtherPartitions, Start
    from kraft_log.core.queues.worker import Stop
    from kraft_log.records import CancelOutcome, Job, JobCounts, JobStatus, Receipt, Record


@methods_hide_locals
class AsyncClient(BaseClient):
    """A client of one Kraft cluster for asyncio, with the methods of `Client`.

        async with AsyncClient() as kraft:
            await kraft.send("orders", {"item": "soup", "cents": 500})

    You may create it before the event loop runs. You may cancel any call, and the client stays usable. The record of a
    cancelled `send` is written once or not at all.
    """

    _can_await = True

    async def __aenter__(self) -> Self:
        """Return the client, which is closed when the block ends."""
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close the client, as `close` does."""
        await self.close()

    async def close(self) -> None:
        """Wait for the sends in flight, and close the connections. A later call opens new ones."""
        await asyncio.sleep(0)  # a task that was created to send may not have begun yet
        for parts in self._pop_parts(os.getpid(), asyncio.get_running_loop()):
            await parts.close()

    @property
    def _parts(self) -> Parts:
        settings = self._present_settings()
        # A forked child keeps its parent's parts untouched: closing them would change the parent's selector too.
        owned = self._parts_by_owner
        owner = (os.getpid(), asyncio.get_running_loop(), settings)
        parts: Parts | None = owned.get(owner)
        if parts is None:
            from kraft_log.core.runtimes.async_runtime import AsyncRuntime  # noqa: PLC0415 - see above

            # A program that runs a new loop for each call would otherwise keep the connections of all its loops.
            for pid, loop, former in list(owned):
                if pid == os.getpid() and loop.is_closed():
                    owned.pop((pid, loop, former), None)
            parts = owned[owner] = Parts(settings, AsyncRuntime())
        return parts

    @property
    def api(self) -> AsyncApi:
        """A typed method for each route of the HTTP API, such as `await kraft.api.list_brokers()`."""
        return AsyncApi(lambda call, options: self._parts.session.ask(call, **options))

    @lists_keywords
    async def create_topic(
        self,
        name: str,
        *,
        partitions: int | None = None,
        replicas: int | None = None,
        configs: Mapping[str, object] | None = None,
        exist_ok: bool = False,
    ) -> None:
        """Create a topic; see `Client.create_topic`."""
        await self._parts.session.create_topic(name, partitions, replicas, configs or {}, exist_ok=exist_ok)

    async def list_topics(self, *, internal: bool = False) -> list[str]:
        """Return the sorted names of the topics; see `Client.list_topics`."""
        return await self._parts.session.list_topics(internal=internal)

    async def delete_topic(self, name: str, *, missing_ok: bool = False) -> None:
        """Delete a topic with all its records; see `Client.delete_topic`."""
        await self._parts.session.delete_topic(name, missing_ok=missing_ok)

    async def send(
        self,
        topic: str,
        value: object,
        *,
        key: object = None,
        headers: Mapping[str, object] | None = None,
        partition: int | None = None,
        timestamp: int | None = None,
        schema: bool | str = False,
    ) -> Receipt:
        """Write one record exactly once, and return its partition and offset. `Client.send` explains the arguments.

            receipts = await asyncio.gather(kraft.send("mails", "to ann"), kraft.send("mails", "to bob"))
            print([receipt.offset for receipt in receipts])  # [0, 1]

        Sends that run at the same time share requests. In each partition, their records keep the order of the calls.
        """
        return await self._parts.producer.send(topic, Message(value, key, headers, partition, timestamp), schema=schema)

    async def send_many(
        self, topic: str, messages: Iterable[object] | AsyncIterable[object], *, schema: bool | str = False
    ) -> int:
        """Write many records in large requests, and return their number. See `Client.send_many`.

        `messages` is an iterable or an async iterable of `Message` objects or plain values.
        """
        return await self._parts.producer.send_many(topic, messages, schema=schema)

    async def schedule(
        self,
        topic: str,
        value: object,
        *,
        key: object = None,
        headers: Mapping[str, object] | None = None,
        partition: int | None = None,
        id: str | None = None,  # noqa: A002 - the word that users expect
        delay_s: float | dt.timedelta | None = None,
        at: dt.datetime | None = None,
        every_s: float | dt.timedelta | None = None,
        cron: str | None = None,
        timezone: str | dt.tzinfo | None = None,
        deduplication_id: str | None = None,
        schema: bool | str = False,
    ) -> Schedule:
        """Have the cluster write a record later, and never early. See `Client.schedule`."""
        message = ScheduledMessage(
            value, key, headers, partition, id, delay_s, at, every_s, cron, timezone, deduplication_id
        )
        return await scheduler.schedule(self._parts.session, topic, message, schema=schema)

    async def schedule_many(
        self, topic: str, messages: Iterable[ScheduledMessage], *, schema: bool | str = False
    ) -> list[Schedule]:
        """Schedule many records in large requests, and return their schedules. See `Client.schedule_many`."""
        return await scheduler.schedule_many(self._parts.session, topic, messages, schema=schema)

    async def cancel_schedule(self, topic: str, id: str) -> bool:  # noqa: A002 - as in `schedule`
        """Cancel a schedule. Return True if it was pending, so that it will write no further record."""
        return await scheduler.cancel(self._parts.session, topic, id)

    def schedules(self, topic: str) -> AsyncIterator[Schedule]:
        """Return an async iterator over a topic's pending schedules, the next one first."""
        return _Items(scheduler.ScheduleReader(self._parts.session, topic))

    async def job_state(self, group: str, ref: str) -> JobStatus:
        """Return the state of a job in the queue `group`. `ref` is what a task's `enqueue` has returned."""
        return await job_refs.job_state(self._parts.session, group, ref)

    async def cancel_job(self, group: str, ref: str) -> CancelOutcome:
        """Cancel a job in the queue `group`, without a dead letter, and say what has happened."""
        return await job_refs.cancel_job(self._parts.session, group, ref)

    @lists_keywords
    def read(
        self,
        topic: str,
        *,
        start: Start = "earliest",
        other_partitions: OtherPartitions | None = None,
        partition: int | None = None,
        follow: bool = False,
        schema: bool = False,
        end: dt.datetime | None = None,
    ) -> AsyncRecords:
        """Return an async iterator over a topic's committed records. `Client.read` explains the arguments.

            print([record.json()["item"] async for record in kraft.read("orders")])  # ['tea', 'cake']

        The iterator stops at the topic's current end. With `follow`, it keeps waiting for new records.
        """
        session = self._parts.lasting_session()
        reader = Reader(
            session, topic, start, partition, end=end, others=other_partitions, follow=follow, schema=schema
        )
        return AsyncRecords(reader)

    @lists_keywords
    def consume(
        self,
        topics: str | Sequence[str],
        *,
        group: str,
        start: Literal["earliest", "latest"] = "earliest",
        auto_commit: bool = True,
        rebalance_timeout_s: float | dt.timedelta = REBALANCE_TIMEOUT_S,
        session_timeout_s: float | dt.timedelta = SESSION_TIMEOUT_S,
        isolation: Literal["read_committed", "read_uncommitted"] = "read_committed",
        skip_damaged: bool = False,
        schema: bool = False,
    ) -> AsyncConsumer:
        """Return a consumer that reads topics as a member of a consumer group. See `Client.consume`.

            async with kraft.consume("orders", group="billing") as records:
                async for record in records:
                    print(record.json()["item"])  # tea
                    records.stop()  # only so that this example ends

        Enter the consumer with `async with`, and read its records with `async for`.
        """
        session = self._parts.lasting_session()
        writers = self._parts.writers.using(session)
        reading = Reading(topic_names(topics), group, start, isolation, in_seconds(rebalance_timeout_s), schema)
        reading = reading._replace(session_timeout_s=in_seconds(session_timeout_s))
        return AsyncConsumer(
            ClientMember(session, reading, writers=writers, auto_commit=auto_commit, skip_damaged=skip_damaged)
        )

    def atomic(self, *, commit: AsyncConsumer | None = None) -> AsyncBatch:
        """Return a batch whose records are written all together or not at all, for `async with`.

            async with kraft.atomic() as batch:
                batch.send("orders", {"item": "soup", "cents": 500})
                batch.send("mails", "Thank you for your order")
            print(batch.is_written)  # True

        `Client.atomic` explains the batch and the argument `commit`.
        """
        check_commit(commit, AsyncConsumer)
        return AsyncBatch(self._parts.writers, None if commit is None else commit._member)  # noqa: SLF001 - this module's

    async def declare_queue(
        self,
        group: str,
        *,
        topics: str | Sequence[str],
        partitions: int | None = None,
        max_deliveries: int | None = None,
        retry_delays_s: Sequence[float | dt.timedelta] | None = None,
        rate_limit: str | None = None,
        order: Literal["none", "key"] | None = None,
        urgent_topics: str | Sequence[str] | None = None,
        configs: Mapping[str, object] | None = None,
        overwrite: bool | Literal["declared"] = False,
    ) -> None:
        """Create a queue with its topics and settings. See `Client.declare_queue`."""
        settings = QueueSettings(max_deliveries, retry_delays_s, rate_limit, order, urgent_topics, configs)
        await declare(
            self._parts.session, group, topic_names(topics), settings, partitions=partitions, overwrite=overwrite
        )

    async def work(
        self,
        topics: str | Sequence[str],
        handler: Callable[[Job], Awaitable[object]],
        *,
        group: str,
        concurrency: int = 1,
        drain: bool | Literal["ready"] = False,
        stop: Stop | None = None,
        schema: bool = False,
        time_limit_s: float | dt.timedelta | None = None,
        accept_late: bool = False,
    ) -> JobCounts:
        """Await `handler` for each job of a queue, in up to `concurrency` tasks. See `Client.work`.

            async def send_mail(job):
                print("mail to", job.text)  # mail to alice@example.com

            await kraft.send("mails", "alice@example.com")
            await kraft.work("mails", send_mail, group="senders", drain=True)

        A handler is cancelled if its job loses its lock, or runs longer than `time_limit_s`. If you cancel `work`, it
        cancels all handlers and gives their jobs back to the queue, which does not count as a delivery. If you set the
        event `stop` instead, the running handlers finish first.
        """
        order = WorkOrder(topic_names(topics), group, concurrency, drain, schema, in_seconds(time_limit_s), accept_late)
        return await work(self._parts.lasting_session(), order, handler, stop)


class _Items(Generic[Item]):
    """The iterator that `read` and `schedules` return.

    An async generator would end for good if a wait in it were cancelled.
    """

    def __init__(self, reader: Pages[Item]) -> None:
        self._reader = reader
        self._reversed_page: list[Item] = []

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Item:
        while not self._reversed_page:
            if (page := await self._reader.next_page()) is None:
                raise StopAsyncIteration
            self._reversed_page = page[::-1]
        return self._reversed_page.pop()


class AsyncRecords(_Items["Record"]):
    """An async iterator over a topic's records, which `AsyncClient.read` returns."""

    _reader: Reader

    def __init__(self, reader: Reader) -> None:
        """Do not create this iterator yourself, but call `AsyncClient.read`."""
        super().__init__(reader)

    @property
    def position(self) -> str | None:
        """A text from which a read continues after the last record that you have taken. See `Records.position`."""
        return self._reader.position(len(self._reversed_page))


@methods_hide_locals
class AsyncConsumer:
    """An async iterator over the records of a consumer group, which `AsyncClient.consume` returns.

    It is a member of the group for the length of its `async with` block.
    """

    def __init__(self, member: ClientMember) -> None:
        """Do not create a consumer yourself, but call `AsyncClient.consume`."""
        self._member = member
        self._holder: TaskHolder | None = None

    async def __aenter__(self) -> Self:
        """Join the group."""
        await self._member.enter(TaskHolder.current())
        return self

    async def __aexit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Commit the finished records and leave the group."""
        await self._member.exit(is_clean=error_type is None)

    def __aiter__(self) -> AsyncIterator[Record]:
        """Begin a loop. If `break` or an exception ends it without `commit`, its last record comes again."""
        return _Loop(self._member)

    def __anext__(self) -> Coroutine[Any, Any, Record]:
        """Mark the previous record as finished, and wait for the next record. A cancelled wait loses no record.

        The previous record is not finished, but comes again, if the task that asked for it was cancelled or has failed.
        If this runs in a task that has neither entered the block nor taken the previous record, that record is finished
        only by the next request, by `commit`, or by a clean end of the block.
        """
        self._holder = TaskHolder.current(self._holder)
        return self._next(self._holder)

    async def _next(self, holder: TaskHolder | None) -> Record:
        if (record := await self._poll(math.inf, holder)) is None:
            raise StopAsyncIteration
        return record

    def batches(self, max_records: int = 500, wait_s: float | dt.timedelta = 1.0) -> AsyncIterator[list[Record]]:
        """Return an async iterator over lists of records, each finished as a whole. See `Consumer.batches`."""
        check_max_records(max_records)
        return _Batches(self._member, max_records, checked_wait_s("wait_s", wait_s))

    def poll(self, timeout_s: float | dt.timedelta) -> Coroutine[Any, Any, Record | None]:
        """Await this for the next record, or None if none comes within `timeout_s`. See `Consumer.poll`."""
        self._holder = TaskHolder.current(self._holder)
        return self._poll(checked_wait_s("timeout_s", timeout_s), self._holder)

    async def _poll(self, timeout_s: float, holder: TaskHolder | None) -> Record | None:
        # This may run in a task of its own, while the task that has asked handles its last record, or has failed at it.
        if holder and holder.is_running() and (record := self._member.take_at_once(None, holder)) is not None:
            return record
        return await self._member.take_one(timeout_s=timeout_s, holder=holder or TaskHolder.current())

    async def commit(self) -> bool:
        """Commit all records that you have taken. Returns False if some will be redelivered. See `Consumer.commit`."""
        return await self._member.commit()

    def stop(self) -> None:
        """Make the `async for` loop end after its current record, or within a second if it is waiting.

        Any task or signal handler may call this method.
        """
        self._member.stop()

    @property
    def is_stopped(self) -> bool:
        """Whether `stop` was called, or the `async with` block has ended."""
        return self._member.is_stopped


class _Loop:
    """The iterator of one loop over a consumer, by which the member knows that the loop itself asks for more."""

    def __init__(self, member: ClientMember) -> None:
        self._member = member
        self._holder: TaskHolder | None = None

    def __aiter__(self) -> Self:
        self._member.end_loop()
        return self

    def __anext__(self) -> Coroutine[Any, Any, Record]:
        self._holder = TaskHolder.current(self._holder)
        return self._next(self._holder)

    async def _next(self, holder: TaskHolder | None) -> Record:
        if holder and holder.is_running() and (record := self._member.take_at_once(self, holder)) is not None:
            return record
        if (record := await self._member.take_one(holder=holder or TaskHolder.current(), loop=self)) is None:
            raise StopAsyncIteration
        return record


class _Batches:
    """The iterator that `batches` returns. An async generator would end for good if a wait in it were cancelled."""

    def __init__(self, member: ClientMember, max_records: int, wait_s: float) -> None:
        self._member = member
        self._max_records = max_records
        self._wait_s = wait_s
        self._loop: object = None

    def __aiter__(self) -> Self:
        self._loop = object()
        return self

    def __anext__(self) -> Coroutine[Any, Any, list[Record]]:
        return self._next(TaskHolder.current())

    async def _next(self, holder: TaskHolder | None) -> list[Record]:
        holder = holder or TaskHolder.current()
        records = await self._member.take(self._max_records, fill_s=self._wait_s, holder=holder, loop=self._loop)
        if not records:
            raise StopAsyncIteration
        return records


@methods_hide_locals
class AsyncBatch(OpenBatch):
    """Records that are written all together or not at all. `AsyncClient.atomic` returns it, for `async with`."""

    async def __aenter__(self) -> Self:
        """Begin an empty batch."""
        self._begin()
        return self

    async def __aexit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Write the batch's records, unless the block has raised an exception."""
        await self._end(is_clean=error_type is None)
