"""The blocking client. Like the asyncio client in `async_client.py`, it only passes its arguments on to `core/`."""

from __future__ import annotations

import os
import socket
import sys
from typing import TYPE_CHECKING, ClassVar, Generic, Literal, Self

from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import methods_hide_locals
from kraft_log._hints import lists_keywords
from kraft_log.api import Api
from kraft_log.core.access.settings import BaseClient
from kraft_log.core.batch import OpenBatch, check_commit
from kraft_log.core.consuming.instance import REBALANCE_TIMEOUT_S, SESSION_TIMEOUT_S, Reading
from kraft_log.core.consuming.member import ClientMember, check_max_records, checked_wait_s
from kraft_log.core.consuming.reader import Item, Pages, Reader
from kraft_log.core.parts import Parts, topic_names
from kraft_log.core.producing import scheduler
from kraft_log.core.queues import job_refs
from kraft_log.core.queues.declaration import QueueSettings, declare
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run
from kraft_log.records import Message, Schedule, ScheduledMessage

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from kraft_log.core.consuming.reader import OtherPartitions, Start
    from kraft_log.core.queues.worker import Stop
    from kraft_log.records import CancelOutcome, Job, JobCounts, JobStatus, Receipt, Record


@methods_hide_locals
class Client(BaseClient):
    """A blocking client of one Kraft cluster. Threads may share it, and a forked child may keep using it.

        with Client() as kraft:
            kraft.send("orders", {"item": "soup", "cents": 500})

    In the examples of the methods, `kraft` is a client, and the topic `orders` has an order of tea and one of cake.

    A call that fails raises `Refused`, `Unavailable` or `OutcomeUnknown`, at the latest after retrying for `timeout_s`.
    """

    def __enter__(self) -> Self:
        """Return the client, which is closed when the block ends."""
        return self

    def __exit__(self, *_: object) -> None:
        """Close the client, as `close` does."""
        self.close()

    def close(self) -> None:
        """Wait for the sends in flight, and close the connections. A later call opens new ones."""
        for parts in self._pop_parts(*_owner()):
            run(parts.close())

    def __del__(self, _is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        """End the idle threads and connections of a client that is dropped without `close`."""
        if _is_finalizing():  # the modules may have been emptied, so even this function must be an argument
            return
        for parts in getattr(self, "_parts_by_owner", {}).values():  # a constructor that has raised leaves none
            parts.session.runtime.release()

    @property
    def _parts(self) -> Parts:
        settings = self._present_settings()
        owned = self._parts_by_owner
        owner = (*_owner(), settings)
        parts: Parts = owned.get(owner) or owned.setdefault(owner, Parts(settings, BlockingRuntime()))
        return parts

    @property
    def api(self) -> Api:
        """A typed method for each route of the HTTP API, such as `kraft.api.list_brokers()`."""
        return Api(lambda call, options: run(self._parts.session.ask(call, **options)))

    @lists_keywords
    def create_topic(
        self,
        name: str,
        *,
        partitions: int | None = None,
        replicas: int | None = None,
        configs: Mapping[str, object] | None = None,
        exist_ok: bool = False,
    ) -> None:
        """Create a topic. The cluster's defaults apply to everything that you leave out.

            kraft.create_topic("clicks", partitions=3, exist_ok=True)

        `configs` has the topic's settings, such as `{"retention.ms": 60_000}`. If the topic exists, the call raises
        `Refused`. With `exist_ok`, it leaves the topic as it is instead, even if it has other partitions or settings.
        It then logs a warning for each setting that differs from `configs`.
        """
        run(self._parts.session.create_topic(name, partitions, replicas, configs or {}, exist_ok=exist_ok))

    def list_topics(self, *, internal: bool = False) -> list[str]:
        """Return the sorted names of the topics that you may see.

            print("orders" in kraft.list_topics())  # True

        With `internal`, the list includes the cluster's own topics, such as `__consumer_offsets`.
        """
        return run(self._parts.session.list_topics(internal=internal))

    def delete_topic(self, name: str, *, missing_ok: bool = False) -> None:
        """Delete a topic with all its records, including the unfinished jobs of its queues. This can't be undone.

            kraft.delete_topic("orders")
            print("orders" in kraft.list_topics())  # False

        If the topic does not exist, the call raises `Refused`, unless `missing_ok` is set. The client retries after a
        lost response, and that retry never deletes a newer topic of the same name.
        """
        run(self._parts.session.delete_topic(name, missing_ok=missing_ok))

    def send(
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
        """Write one record exactly once, and return its partition and offset when all in-sync replicas have it on disk.

            receipt = kraft.send("orders", {"item": "soup", "cents": 500}, key="alice")
            print(receipt.partition, receipt.offset)  # 0 2

        Bytes are written as they are, a `str` as UTF-8, None as null, and anything else as JSON. That holds for the
        value, the key and the values of headers. If `value` is a `Message` or a record that you have read, its own
        value, key, headers and timestamp are written, except for those that you pass here.

        Records with the same key go to the same partition, in the order of the calls, unless you choose a `partition`.
        `timestamp` is in milliseconds since the epoch.

        With `schema=True`, a node encodes the value with the latest schema of the subject `TOPIC-value`. To use the
        latest schema of another subject, pass that subject's name as `schema`.
        """
        return run(self._parts.producer.send(topic, Message(value, key, headers, partition, timestamp), schema=schema))

    def send_many(self, topic: str, messages: Iterable[object], *, schema: bool | str = False) -> int:
        """Write many records in large requests, and return their number.

            mails = (Message("Welcome!", key=f"user-{number}") for number in range(1000))
            print(kraft.send_many("mails", mails))  # 1000

        Each item of `messages` is a `Message`, a record or a plain value, and is converted as in `send`. The client
        writes them in runs of half a megabyte, which grow up to 16 MiB for many partitions or a distant cluster. So
        `messages` may be a generator of any length. The call stops with the run that has the first failure, and the
        error's `progress` then says which messages were written.
        """
        return run(self._parts.producer.send_many(topic, messages, schema=schema))

    def schedule(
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
        """Have the cluster write a record later, and never early. Return when the schedule is stored.

            kraft.schedule("mails", "Your cart is waiting", id="cart-17", delay_s=3600)
            kraft.schedule("mails", "Weekly report", id="report", cron="0 8 * * MON", timezone="Europe/Berlin")

        The record is written once, with three exceptions such as a restore: see "When a record can be written twice" in
        the guide to scheduled records (`docs/guides/schedules.md`).

        Give the time as `delay_s`, or as a datetime with a time zone in `at`. A time in the past means now. With
        `every_s`, or with a `cron` expression and its `timezone`, the record is written repeatedly until you cancel it.
        `every_s` begins after one interval, unless `delay_s` or `at` names its first time. The time zone may
        also be a `ZoneInfo`. A cron expression that is often misunderstood causes a warning.

        A schedule replaces the topic's pending schedule with the same `id`. A repeating schedule needs an id, and keeps
        its next time if you declare it again with the same times. The other arguments are those of `send`.

        Nothing is stored if the topic got the same `deduplication_id` within ten minutes, or if that schedule is still
        pending. The result then has `is_duplicate`. With `delay_s=0`, this enqueues a job once.
        """
        message = ScheduledMessage(
            value, key, headers, partition, id, delay_s, at, every_s, cron, timezone, deduplication_id
        )
        return run(scheduler.schedule(self._parts.session, topic, message, schema=schema))

    def schedule_many(
        self, topic: str, messages: Iterable[ScheduledMessage], *, schema: bool | str = False
    ) -> list[Schedule]:
        """Schedule many records in large requests, and return their schedules in the same order.

            reminders = [ScheduledMessage("Your trial ends", id=user, delay_s=86400) for user in ("ann", "bob")]
            print([schedule.id for schedule in kraft.schedule_many("mails", reminders)])  # ['ann', 'bob']

        The call stops at the first failure, and the error's `progress` then says which messages are scheduled.
        """
        return run(scheduler.schedule_many(self._parts.session, topic, messages, schema=schema))

    def cancel_schedule(self, topic: str, id: str) -> bool:  # noqa: A002 - as in `schedule`
        """Cancel a schedule. Return True if it was pending, so that it will write no further record.

            kraft.schedule("mails", "Your cart is waiting", id="cart-17", delay_s=3600)
            print(kraft.cancel_schedule("mails", "cart-17"))  # True

        The result is False if the record was written already, or if the topic has no schedule with this id.
        """
        return run(scheduler.cancel(self._parts.session, topic, id))

    def schedules(self, topic: str) -> Iterator[Schedule]:
        """Return an iterator over a topic's pending schedules, the next one first.

            kraft.schedule("mails", "Your cart is waiting", id="cart-17", delay_s=3600)
            print([schedule.id for schedule in kraft.schedules("mails")])  # ['cart-17']

        The client fetches the schedules page by page, as the loop asks for them.
        """
        return _Items(scheduler.ScheduleReader(self._parts.session, topic))

    def job_state(self, group: str, ref: str) -> JobStatus:
        """Return the state of a job in the queue `group`. `ref` is the reference that a task's `enqueue` has returned.

            ref = send_mail.enqueue("alice@example.com").ref
            print(kraft.job_state("mails", ref).state)  # waiting

        This needs a worker's permissions. Raises ValueError for a text that is no reference.
        """
        return run(job_refs.job_state(self._parts.session, group, ref))

    def cancel_job(self, group: str, ref: str) -> CancelOutcome:
        """Cancel a job in the queue `group`, without a dead letter, and say what has happened.

            ref = send_mail.enqueue("alice@example.com").ref
            print(kraft.cancel_job("mails", ref))  # cancelled

        After "cancelled", the job never begins. After "requested", it is running: its worker interrupts it within a
        third of its lock's time, and it gets no further delivery. Any other result is the state of a job that was left
        alone. This needs a worker's permissions, and for a scheduled job also the permission to write to its topic.

        Raises Refused if the job's partition has 10,000 cancelled jobs that the queue has not reached.
        """
        return run(job_refs.cancel_job(self._parts.session, group, ref))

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
    ) -> Records:
        """Return an iterator over a topic's committed records, without joining a consumer group.

            print([record.json()["item"] for record in kraft.read("orders")])  # ['tea', 'cake']

        The iterator stops at the topic's current end. With `follow`, it keeps waiting for new records. The records of
        each partition come in their order, and `partition` restricts the read to one partition.
        The iterator raises `Refused` if the topic is recreated meanwhile, if it loses records that you have read, or if
        the addresses begin to lead to another cluster.

        `start` is `"earliest"`, `"latest"`, the `position` of an earlier read, a datetime, `{partition: offset}`, or an
        offset if only one partition is read. To resume later, store the position, because a plain offset means another
        record after a restore. The start and the end are looked up when you ask for the first record. With `schema`, a
        key or value that was encoded with a schema arrives as JSON.

        With the datetime `end`, you get only the records whose timestamp is before `end`, and not before `start` if
        that is a datetime too. That holds even if their timestamps are out of order.

        The partitions that `{partition: offset}` omits start at `other_partitions`, which is `"earliest"` or
        `"latest"`. With `"skip"` they are left out. Without the argument they are left out too, with a warning.

        While you work on a page of records, a node already prepares the next page. That request is cancelled when you
        drop the iterator, as `break` does, or close the client.
        """
        session = self._parts.lasting_session()
        reader = Reader(
            session, topic, start, partition, end=end, others=other_partitions, follow=follow, schema=schema
        )
        return Records(reader)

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
    ) -> Consumer:
        """Return a consumer that shares the partitions of `topics` with the other members of a consumer group.

            with kraft.consume("orders", group="billing") as records:
                for record in records:
                    print(record.json()["item"])  # tea
                    records.stop()  # only so that this example ends

        The consumer continues at the group's committed offsets. A new group begins with the oldest records, or with
        `start="latest"` with those that are written after the block has begun.

        A record is finished when the loop asks for the next record, or when the block ends without an exception. Only
        finished records are committed. So a record is delivered again if an exception leaves the `with` block, but not
        if you catch the exception inside the block. With `auto_commit=False`, only your call of `commit` commits.

        If you ask for records in another thread than the one that has entered the block, call `commit` after you have
        handled them. Otherwise each record is finished one request later, and the last record is delivered again.

        When a member joins or leaves, the group waits until this consumer has finished its current record. If that
        takes longer than `rebalance_timeout_s`, the record goes to another member. If this consumer is killed or cut
        off, the whole group waits for `session_timeout_s`, which is at least 6.

        With `isolation="read_uncommitted"` you also get the records of open and aborted transactions. Damaged records
        raise `Refused`, unless `skip_damaged` lets the consumer log a warning and skip them. With `schema`, a
        key or value that was encoded with a schema arrives as JSON.
        """
        session = self._parts.lasting_session()
        writers = self._parts.writers.using(session)
        reading = Reading(topic_names(topics), group, start, isolation, in_seconds(rebalance_timeout_s), schema)
        reading = reading._replace(session_timeout_s=in_seconds(session_timeout_s))
        return Consumer(
            ClientMember(session, reading, writers=writers, auto_commit=auto_commit, skip_damaged=skip_damaged)
        )

    def atomic(self, *, commit: Consumer | None = None) -> Batch:
        """Return a batch for a `with` block, whose records are written all together or not at all, and only once.

            with kraft.atomic() as batch:
                batch.send("orders", {"item": "soup", "cents": 500})
                batch.send("mails", "Thank you for your order")
            print(batch.is_written)  # True

        Add records for any topics with the batch's `send`. They are written when the block ends, unless it raises.

        If you pass a consumer as `commit`, its records up to the current record are committed in the same step. If
        these records have meanwhile gone to another member of the group, they are delivered again. The batch then
        writes nothing and raises nothing, and its `is_written` stays False.
        """
        check_commit(commit, Consumer)
        return Batch(self._parts.writers, None if commit is None else commit._member)  # noqa: SLF001 - this module's

    def declare_queue(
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
        """Create a queue with its presets, and its missing topics with `partitions`. Call it at every start.

            kraft.declare_queue("senders", topics="mails", max_deliveries=4, retry_delays_s=[1, 10, 60])

        `max_deliveries` limits a job's attempts, and `retry_delays_s` has the waits between them, of which the last
        repeats. `rate_limit` is a text such as `"100/min"`. With `order="key"`, the jobs of a key run in their order.
        The jobs of `urgent_topics` go first. `configs` has any other group settings.

        A setting that the group has already keeps its value, with a warning in the log if that differs, so a restart
        does not undo an operator's change. `overwrite=True` replaces it. With `overwrite="declared"`, a setting follows
        your code, also when you remove it there, unless someone else has changed it since the last such declaration.
        Only a change needs the permission `alter-configs`.
        """
        settings = QueueSettings(max_deliveries, retry_delays_s, rate_limit, order, urgent_topics, configs)
        run(
            declare(
                self._parts.session, group, topic_names(topics), settings, partitions=partitions, overwrite=overwrite
            )
        )

    def work(
        self,
        topics: str | Sequence[str],
        handler: Callable[[Job], object],
        *,
        group: str,
        concurrency: int = 1,
        drain: bool | Literal["ready"] = False,
        stop: Stop | None = None,
        schema: bool = False,
        time_limit_s: float | dt.timedelta | None = None,
        accept_late: bool = False,
    ) -> JobCounts:
        """Call `handler` for each job of a queue, in up to `concurrency` threads, and renew the jobs' locks meanwhile.

            kraft.send("mails", "alice@example.com")
            sent = []
            counts = kraft.work("mails", lambda job: sent.append(job.text), group="senders", drain=True)
            print(counts.accepted, sent)  # 1 ['alice@example.com']

        If the handler returns, the job is done. If it raises `Reject`, the job becomes a dead letter. After `Retry`
        or any other exception, the job is retried later, until it has used up its deliveries.

        `work` returns its `JobCounts` when the event `stop` is set, or with `drain=True` when the group has finished
        all jobs. In both cases, and after Ctrl-C, the running jobs finish first. With `drain="ready"` it returns when
        no job is running or available. That leaves jobs that are delayed, blocked or in a paused queue, but not those
        that wait for a rate limit.

        If a job loses its lock, `job.has_lock` becomes False, and another worker may run the job too. The handler keeps
        running then, because Python can't kill a thread.

        A job that runs longer than `time_limit_s` counts as failed, and `job.is_overdue` becomes True. Its thread can't
        be killed either, so the job keeps its lock and its slot until the handler returns. To end jobs that hang, use
        `AsyncClient.work` or `kraft work --call`. With `accept_late`, a job is done if its handler returns, even after
        the limit.

        With `schema`, a key or value that was encoded with a schema arrives as JSON.
        """
        from kraft_log.core.queues.worker import WorkOrder, work  # noqa: PLC0415 - inspect and logging are slow to import

        order = WorkOrder(topic_names(topics), group, concurrency, drain, schema, in_seconds(time_limit_s), accept_late)
        return run(work(self._parts.lasting_session(), order, handler, stop))


class _OpenClient(Client):
    """A client of a test's cluster. It ignores the application's KRAFT_ variables, which describe another cluster."""

    _environment: ClassVar[Mapping[str, str]] = {}


def _owner() -> tuple[int, type]:
    """Return what a client's connections, threads and locks belong to: this process, and its kind of sockets.

    gevent replaces the class of sockets when it patches the standard library. What was made before would block it.
    """
    return os.getpid(), socket.socket


class _Items(Generic[Item]):
    """The iterator that `read` and `schedules` return, which can continue after an error.

    A generator would end for good once it has raised, and a second loop would mistake that for the topic's end.
    """

    def __init__(self, reader: Pages[Item]) -> None:
        self._reader = reader
        self._reversed_page: list[Item] = []

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Item:
        while not self._reversed_page:
            if (page := run(self._reader.next_page())) is None:
                raise StopIteration
            self._reversed_page = page[::-1]
        return self._reversed_page.pop()


class Records(_Items["Record"]):
    """An iterator over a topic's records, which `Client.read` returns.

        records = kraft.read("orders")
        print(next(records).json()["item"])  # tea
        print(next(kraft.read("orders", start=records.position)).json()["item"])  # cake

    A read from a position raises `Refused` instead of skipping records, if the topic was recreated or restored, if it
    has lost records that you had read, or if retention has deleted the next ones. It covers the same partitions, and a
    read of all partitions also covers added ones. The text takes up to about 50 characters for each partition.
    """

    _reader: Reader

    def __init__(self, reader: Reader) -> None:
        """Do not create this iterator yourself, but call `Client.read`."""
        super().__init__(reader)

    @property
    def position(self) -> str | None:
        """A text from which `read(topic, start=position)` continues after the last record that you have taken.

        It is None until you have asked for a record, unless the read began at a position. A read with `end` has none.
        """
        return self._reader.position(len(self._reversed_page))


@methods_hide_locals
class Consumer:
    """An iterator over the records of a consumer group, which `Client.consume` returns.

    It is a member of the group for the length of its `with` block.
    """

    def __init__(self, member: ClientMember) -> None:
        """Do not create a consumer yourself, but call `Client.consume`."""
        self._member = member

    def __enter__(self) -> Self:
        """Join the group."""
        run(self._member.enter())
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Commit the finished records and leave the group."""
        run(self._member.exit(is_clean=error_type is None))

    def __iter__(self) -> Iterator[Record]:
        """Begin a loop. If `break` or an exception ends it without `commit`, its last record comes again."""
        return _Loop(self._member)

    def __next__(self) -> Record:
        """Mark the previous record as finished, and wait for the next record."""
        if (record := self._member.take_at_once()) is not None:
            return record
        if (record := run(self._member.take_one())) is None:
            raise StopIteration
        return record

    def batches(self, max_records: int = 500, wait_s: float | dt.timedelta = 1.0) -> Iterator[list[Record]]:
        """Return an iterator over lists of 1 to `max_records` records, for example for bulk inserts.

            with kraft.consume("orders", group="warehouse") as records:
                for batch in records.batches(max_records=2):
                    print(sum(record.json()["cents"] for record in batch))  # 650
                    records.stop()  # only so that this example ends

        Once a list has its first record, the consumer waits up to `wait_s` for more. A list is finished as a whole,
        when the loop asks for the next list, or when you call `commit`.
        """
        check_max_records(max_records)
        return _Batches(self._member, max_records, checked_wait_s("wait_s", wait_s))

    def poll(self, timeout_s: float | dt.timedelta) -> Record | None:
        """Mark the previous record as finished, and return the next record, or None if none comes within `timeout_s`.

            with kraft.consume("orders", group="billing") as records:
                if (record := records.poll(timeout_s=30)) is not None:
                    print(record.json()["item"])  # tea

        It returns None earlier if the consumer is stopped, or if a rebalance waits for you to call `commit`.
        """
        seconds = checked_wait_s("timeout_s", timeout_s)
        if (record := self._member.take_at_once()) is not None:
            return record
        return run(self._member.take_one(timeout_s=seconds))

    def commit(self) -> bool:
        """Commit all records that you have taken, including the current one, and wait until the commit is stored.

            with kraft.consume("orders", group="billing", auto_commit=False) as records:
                print(next(records).json()["item"])  # tea
                print(records.commit())  # True

        Returns False if the consumer has lost some of them meanwhile, so that the group will deliver them again.
        """
        return run(self._member.commit())

    def stop(self) -> None:
        """Make the `for` loop end after its current record, or within a second if it is waiting.

            with kraft.consume("orders", group="billing") as records:
                for record in records:
                    if record.json()["item"] == "cake":
                        records.stop()

        Any thread or signal handler may call this method.
        """
        self._member.stop()

    @property
    def is_stopped(self) -> bool:
        """Whether `stop` was called, or the `with` block has ended."""
        return self._member.is_stopped


class _Loop:
    """The iterator of one loop over a consumer, by which the member knows that the loop itself asks for more."""

    def __init__(self, member: ClientMember) -> None:
        self._member = member

    def __iter__(self) -> Self:
        self._member.end_loop()
        return self

    def __next__(self) -> Record:
        if (record := self._member.take_at_once(self)) is not None:
            return record
        if (record := run(self._member.take_one(loop=self))) is None:
            raise StopIteration
        return record


class _Batches:
    """The iterator that `batches` returns. Unlike a generator, it can continue after an error."""

    def __init__(self, member: ClientMember, max_records: int, wait_s: float) -> None:
        self._member = member
        self._max_records = max_records
        self._wait_s = wait_s
        self._loop: object = None

    def __iter__(self) -> Self:
        self._loop = object()
        return self

    def __next__(self) -> list[Record]:
        if not (records := run(self._member.take(self._max_records, fill_s=self._wait_s, loop=self._loop))):
            raise StopIteration
        return records


@methods_hide_locals
class Batch(OpenBatch):
    """Records that are written all together or not at all. `Client.atomic` returns it, for a `with` block."""

    def __enter__(self) -> Self:
        """Begin an empty batch."""
        self._begin()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Write the batch's records, unless the block has raised an exception."""
        run(self._end(is_clean=error_type is None))
