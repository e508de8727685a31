"""The client that blocks. `async_client.py` is its twin, and both only pass their arguments on to `core/`."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Self

from kraft_log.api import Api
from kraft_log.core.batch import OpenBatch
from kraft_log.core.blocking_runtime import BlockingRuntime, run
from kraft_log.core.member import Member
from kraft_log.core.parts import Parts, topic_names
from kraft_log.core.reader import Reader
from kraft_log.core.settings import BaseClient
from kraft_log.records import Message

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from kraft_log.core.reader import Start
    from kraft_log.core.worker import Stop
    from kraft_log.records import Job, Receipt, Record


class Client(BaseClient):
    """A client of one cluster. Threads may share it, and a forked child may go on using it.

    Every method raises `Refused`, `Unavailable` or `OutcomeUnknown` if it fails, at the latest after `timeout_s`.
    """

    def __enter__(self) -> Self:
        """Return the client, which is closed when the block ends."""
        return self

    def __exit__(self, *_: object) -> None:
        """See `close`."""
        self.close()

    def close(self) -> None:
        """Wait for the sends that are under way, and close the connections. A later call opens new ones."""
        if (parts := self._parts_by_owner.pop(os.getpid(), None)) is not None:
            run(parts.close())

    @property
    def _parts(self) -> Parts:
        owned, pid = self._parts_by_owner, os.getpid()
        parts: Parts = owned.get(pid) or owned.setdefault(pid, Parts(self._settings, BlockingRuntime()))
        return parts

    @property
    def api(self) -> Api:
        """A typed method for each route of the HTTP API, such as `kraft.api.list_topics()`."""
        return Api(lambda call, options: run(self._parts.session.ask(call, **options)))

    def create_topic(
        self,
        name: str,
        *,
        partitions: int | None = None,
        replicas: int | None = None,
        configs: Mapping[str, object] | None = None,
        exist_ok: bool = False,
    ) -> None:
        """Create a topic; what is not given is as the cluster's defaults say. `configs`: `{"retention.ms": 60_000}`.

        With `exist_ok` a topic of this name is left as it is, whatever its partitions and settings are.
        """
        run(self._parts.session.create_topic(name, partitions, replicas, configs or {}, exist_ok=exist_ok))

    def send(
        self,
        topic: str,
        value: object,
        *,
        key: object = None,
        headers: Mapping[str, object] | None = None,
        partition: int | None = None,
        timestamp: int | None = None,
        schema: bool = False,
    ) -> Receipt:
        """Write a record exactly once, and return when all in-sync replicas have it on disk.

        Bytes are written as they are, a `str` as UTF-8, None as null, and anything else as JSON. That holds for the
        value, the key and the values of headers. Records with one key go to one partition, in the order of the calls.
        `timestamp` is in ms since the epoch. With `schema` a node encodes the value by the topic's latest schema.
        """
        return run(self._parts.producer.send(topic, Message(value, key, headers, partition, timestamp), schema=schema))

    def send_many(self, topic: str, messages: Iterable[object], *, schema: bool = False) -> int:
        """Write each `Message` or plain value as `send` does, in large requests; returns their number.

        It holds half a megabyte at a time, so `messages` may be a generator of any length. It stops at the first
        failure, and the error's `progress` says which messages are written.
        """
        return run(self._parts.producer.send_many(topic, messages, schema=schema))

    def read(
        self,
        topic: str,
        *,
        start: Start = "earliest",
        partition: int | None = None,
        follow: bool = False,
        schema: bool = False,
    ) -> Iterator[Record]:
        """Yield the committed records up to the present end, or with `follow` for ever; each partition in its order.

        `start` is `"earliest"`, `"latest"`, a datetime, an offset of one partition, or `{partition: offset}`. The
        start and the end are looked up when the first record is asked for. With `schema` a key or value that names a
        schema arrives as JSON.
        """
        return _Records(Reader(self._parts.session, topic, start, partition, follow=follow, schema=schema))

    def consume(self, topics: str | Sequence[str], *, group: str, schema: bool = False) -> Consumer:
        """Share the partitions of topics with the other members of a group, and go on where the group has stopped.

            with kraft.consume("orders", group="billing") as records:
                for record in records:
                    charge(record.json())

        A record is finished when the loop asks for the next one, or leaves the block without an exception. Only
        finished records are committed, so after a failure a record comes again. A new group begins with the oldest.
        """
        parts = self._parts
        return Consumer(Member(parts.session, parts.writers, topic_names(topics), group, schema=schema))

    def atomic(self, *, commit: Consumer | None = None) -> Batch:
        """Write the records of a `with` block to any topics: all or none, once, and nothing if the block raises.

        `commit`: a consumer whose records are committed in the same step, up to its current one. If they have gone to
        another member meanwhile, nothing is written and nothing is raised, since they are delivered again.
        """
        return Batch(self._parts.writers, None if commit is None else commit._member)  # noqa: SLF001 - this module's

    def work(
        self,
        topics: str | Sequence[str],
        handler: Callable[[Job], object],
        *,
        group: str,
        concurrency: int = 1,
        drain: bool = False,
        stop: Stop | None = None,
        schema: bool = False,
    ) -> None:
        """Call `handler` for each job of a queue, in up to `concurrency` threads, and keep the jobs' locks meanwhile.

        A return accepts the job, `Reject` sends it to the dead letters, and any other exception has it run again
        later. `work` returns when the event `stop` is set, or with `drain` when the group has finished all jobs. Then,
        and after Ctrl-C, the running jobs are finished first. A thread can't be killed: if the lock of a job is lost,
        its handler goes on while another worker may run the job too, and `job.has_lock` becomes False.
        """
        from kraft_log.core.worker import Worker  # noqa: PLC0415 - its modules inspect and logging are slow to import

        session, names = self._parts.session, topic_names(topics)
        run(
            Worker(session, names, handler, group, concurrency=concurrency, drain=drain, schema=schema, stop=stop).run()
        )


class _Records:
    """No generator, since one that has raised has ended for good, and a second loop would take that for the end."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._reversed_page: list[Record] = []

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Record:
        while not self._reversed_page:
            if (page := run(self._reader.next_page())) is None:
                raise StopIteration
            self._reversed_page = page[::-1]
        return self._reversed_page.pop()


class Consumer:
    """The records of `Client.consume`. It is a member of its group for the length of its `with` block."""

    def __init__(self, member: Member) -> None:
        """Used by the client."""
        self._member = member

    def __enter__(self) -> Self:
        """Join the group."""
        run(self._member.enter())
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Commit the finished records and leave the group."""
        run(self._member.exit(is_clean=error_type is None))

    def __iter__(self) -> Self:
        """Return the consumer itself, so a second loop goes on where the first has stopped."""
        return self

    def __next__(self) -> Record:
        """Finish the last record, and wait for the next."""
        if (record := run(self._member.next_record())) is None:
            raise StopIteration
        return record

    def stop(self) -> None:
        """End the loop after its current record, or within a second. Any thread or signal handler may call it."""
        self._member.is_stopped = True


class Batch(OpenBatch):
    """The records of `Client.atomic`."""

    def __enter__(self) -> Self:
        """Begin an empty batch."""
        self._begin()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Write it, unless the block has raised."""
        run(self._end(is_clean=error_type is None))
