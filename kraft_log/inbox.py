"""An inbox applies each record to your database exactly once, in its key's order. docs/guides/inbox.md explains it.

    inbox = Inbox(engine, "billing")

    @inbox.on("orders", OrderPlaced)
    def charge(tx: Session, order: OrderPlaced) -> None: ...    # and in a shell: kraft work --inbox app:inbox

It works with SQLAlchemy and Django, on PostgreSQL and SQLite.
"""

# ruff: noqa: SLF001 - the inbox uses the client's session, which the public API has no need of

from __future__ import annotations

import contextlib
import datetime as dt  # noqa: TC003 - msgspec reads the annotations
import functools
import itertools
import threading
from typing import TYPE_CHECKING, Any, Final, Literal, TypeVar, Unpack

from msgspec import Struct

from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import methods_hide_locals
from kraft_log.client import Client
from kraft_log.core import vitals
from kraft_log.core.access import redirection
from kraft_log.core.databases import tables
from kraft_log.core.databases.access import call_as_main, database_of, link_of, split_sessionmaker, with_blocking
from kraft_log.core.databases.database import in_thread
from kraft_log.core.databases.dialects import check_dialect
from kraft_log.core.databases.own_connection import OwnConnection
from kraft_log.core.databases.places import Place
from kraft_log.core.databases.selection import check_limit, selection_of, summary_of, time_of
from kraft_log.core.inbox import moves
from kraft_log.core.inbox.attempts import Attempts
from kraft_log.core.inbox.group_reads import read_commits
from kraft_log.core.inbox.handlers import Handler
from kraft_log.core.inbox.parked_store import ParkedStore
from kraft_log.core.inbox.runner import Plan, Runner, why_stopped
from kraft_log.core.inbox.series import Work
from kraft_log.core.inbox.store import Store
from kraft_log.core.inbox.tables import POSITIONS, TABLES
from kraft_log.core.inbox.verdicts import RetryRules
from kraft_log.core.logs import enable_log
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tracing import unsampled
from kraft_log.records import Record, to_bytes, to_headers
from kraft_log.tasks import _default_client

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    import sqlalchemy

    from kraft_log.core.databases.database import Execute
    from kraft_log.core.inbox.store import PositionRow
    from kraft_log.core.queues.worker import Stop
    from kraft_log.failed_work import FailureFilters, FailureSummary

__all__ = ["Inbox", "InboxStatus", "ParkedRecord", "add_tables", "tables_sql", "tables_statements"]

T = TypeVar("T")
F = TypeVar("F", bound="Callable[..., object]")

_SECONDS_MAX: Final = 7 * 24 * 3600
_OFFSET_MAX: Final = 2**63 - 1
_ENDLESS_DELAY_S_MIN: Final = 1
_FAILING: Final = ("retrying", "failed")
_STATUSES: Final = {"all": _FAILING, "failed": ("failed",), "ids": _FAILING}
_STATUSES_TO_DROP: Final = {**_STATUSES, "ids": (*_FAILING, "blocked")}


@methods_hide_locals
class Inbox:
    """The handlers of one service, and its positions in one database. Creating it connects to nothing.

    Each method that waits has an async twin, such as `arun` for `run`. An `AsyncEngine` works only with these.
    Errors of the database are raised as SQLAlchemy or Django raises them.
    """

    def __init__(
        self,
        database: object,
        name: str,
        *,
        retry_delays_s: Sequence[float | dt.timedelta] = (1, 10, 60, 300),
        max_deliveries: int | None = None,
        time_limit_s: float | dt.timedelta = 30,
        max_parked: int = 10_000,
        client: Client | None = None,
    ) -> None:
        """`database` is an `Engine` or `AsyncEngine` of SQLAlchemy, or one of Django's, such as `django.db.connection`.

        A `sessionmaker` or `async_sessionmaker` also works, and gives the handlers its sessions with their listeners.

        `name` is the inbox's name in its tables, and that of its consumer group. A record that fails is retried after
        each of the `retry_delays_s`, of which the last repeats, until it has run `max_deliveries` times. With an empty
        list it is not retried. A record that hangs or kills its process gets only one retry for each delay.

        A handler fails if it runs longer than `time_limit_s`. A partition stops while it has `max_parked` parked
        records. The default `client` is a `Client()` that is created at its first use.
        """
        if not name or not isinstance(name, str) or not name.isprintable():
            raise ValueError(f"an inbox needs a name, such as 'billing', not {name!r}")
        if client is not None and not isinstance(client, Client):
            raise TypeError(f"client must be a kraft_log.Client, also for async code, not {type(client).__name__}")
        if type(max_parked) is not int or max_parked < 1:
            raise ValueError(f"max_parked must be a whole number from 1, not {max_parked!r}")
        rules = _checked_rules(retry_delays_s, max_deliveries)
        engine, sessionmaker = split_sessionmaker(database)
        self._database = database_of(engine)
        self._place = Place(self._database, POSITIONS.name)
        self._handlers: dict[str, Handler] = {}
        limit_s = _checked_seconds("time_limit_s", time_limit_s, least=0.01)
        self._plan = Plan(name, self._handlers, sessionmaker, rules, limit_s, max_parked)
        self._given_client = client

    def __repr__(self) -> str:
        return f"<Inbox {self._plan.name}>"

    def on(
        self,
        topic: str,
        model: Any = Any,
        *,
        many: bool = False,
        start: Literal["earliest", "latest", "group"] | None = None,
    ) -> Callable[[F], F]:
        """Return a decorator that makes a function the handler of a topic. The function stays as it is.

        The handler gets the transaction and the event: a `Session`, an `AsyncSession` or Django's connection, and the
        record's value as `record.json(model)` returns it. With `Order | None`, a tombstone is None. With the model
        `Record`, the event is the record itself. If the handler has a third parameter, that gets the record too.

        Each call has its own transaction. With `many`, a call gets a list of up to 500 events of one partition, and a
        list of their records, which is much faster.

        `start` says where the topic begins if it is new to the inbox: at its earliest records, behind its present ones,
        or at the offsets of the inbox's group. Without it, the topic begins at its earliest records, but a partition
        stops if a consumer has committed an offset in it.
        """
        if not topic or not isinstance(topic, str):
            raise TypeError(f"on needs the name of a topic, as in @inbox.on('orders', Order), not {topic!r}")
        if start not in (None, "earliest", "latest", "group"):
            raise ValueError(f"start must be 'earliest', 'latest' or 'group', not {start!r}")

        def register(function: F) -> F:
            handler = Handler(function, model, start, takes_list=many, is_async=self._database.is_async)
            if topic in self._handlers:
                raise ValueError(
                    f"the inbox {self._plan.name} has a handler for {topic} already: give one handler a union of events"
                )
            self._handlers[topic] = handler
            return function

        return register

    def create_tables(self) -> None:
        """Create the tables of all inboxes, or upgrade those of an earlier release.

        A migration runs `tables_statements`.
        """
        tables.create_missing(TABLES, self._database, self._place.prefix(self._database.read))

    async def acreate_tables(self) -> None:
        """Do the same as `create_tables`."""
        await in_thread(self._database, self.create_tables)

    def run(self, *, stop: Stop | None = None) -> int:
        """Apply the topics' records until `stop` is set, and return their number.

        Any number of instances may run. Each waits out any outage of the database or the cluster.
        """
        return self._run(stop or threading.Event(), drain=False).applied_count

    async def arun(self) -> int:
        """Do the same as `run` until the call is cancelled. It takes a thread of the event loop's default executor.

        Async handlers run on the caller's event loop. A cancelled call finishes its current transaction first.
        """
        return await self._run_in_thread(drain=False)

    def drain(self) -> int:
        """Apply the records that the topics have now and the retries that are due, and return their number. For tests.

        A handler's exception is logged, and its record is parked. The call does not wait for a record that has failed
        again. It raises the error of an outage, and RuntimeError if a partition has stopped, or if the group keeps a
        consumer or an instance of another database.
        """
        return self._run(threading.Event(), drain=True).applied_count

    async def adrain(self) -> int:
        """Do the same as `drain`. Async handlers run on the caller's event loop."""
        return await self._run_in_thread(drain=True)

    def handle(
        self, topic: str, value: object, *, key: object = None, headers: Mapping[str, object] | None = None
    ) -> None:
        """Give a topic's handler one event and commit, without a cluster and without the inbox's tables. For tests.

        The arguments are converted as in `Client.send`, and then decoded as usual. The handler's exception is raised,
        and so is that of a function after the commit.
        """
        if (handler := self._handlers.get(topic)) is None:
            raise LookupError(f"the inbox {self._plan.name} has no handler for {topic!r}")
        record = Record(topic, key=to_bytes(key), value=to_bytes(value), all_headers=tuple(to_headers(headers)))
        plan = self._plan
        with contextlib.closing(Attempts(self._database, plan.sessionmaker, plan.name, plan.time_limit_s)) as attempts:
            failure = attempts.run(Work(handler, [record], lambda *_: None, lambda _: None))
        if failure is not None:
            raise failure.error

    async def ahandle(
        self, topic: str, value: object, *, key: object = None, headers: Mapping[str, object] | None = None
    ) -> None:
        """Do the same as `handle`."""
        await in_thread(self._database, lambda: self.handle(topic, value, key=key, headers=headers))

    def status(self) -> InboxStatus:
        """Count the parked records, and list the stopped partitions, for monitoring."""
        store = self._store()
        rows = store.counts(self._database.read)
        counts = {status: count for status, count, _ in rows}
        reasons = {
            f"{row.topic}-{row.partition}": why_stopped(row, self._plan.parked_max)
            for row in store.rows(self._database.read)
        }
        return InboxStatus(
            parked_count=sum(counts.values()),
            failed_count=counts.get("failed", 0),
            oldest_age_s=max([0, *(age_ms for _, _, age_ms in rows)]) / 1000,
            stopped_partitions={name: reason for name, reason in reasons.items() if reason is not None},
        )

    async def astatus(self) -> InboxStatus:
        """Do the same as `status`."""
        return await in_thread(self._database, self.status)

    def parked(self, limit: int = 100, **filters: Unpack[FailureFilters]) -> list[ParkedRecord]:
        """Return the oldest parked records that match the filters. The blocked ones come after all others."""
        return self._listed("all", limit, **filters)

    async def aparked(self, limit: int = 100, **filters: Unpack[FailureFilters]) -> list[ParkedRecord]:
        """Do the same as `parked`."""
        return await in_thread(self._database, lambda: self.parked(limit, **filters))

    def summary(self, **filters: Unpack[FailureFilters]) -> list[FailureSummary]:
        """Count the parked records that match the filters by their kind of failure. Blocked ones are left out."""
        return self._summary("all", **filters)

    async def asummary(self, **filters: Unpack[FailureFilters]) -> list[FailureSummary]:
        """Do the same as `summary`."""
        return await in_thread(self._database, lambda: self.summary(**filters))

    def retry(
        self,
        records: Literal["all", "failed"] | Iterable[str],
        *,
        dry_run: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> int:
        """Have parked records run again now, with all their retries, and return their number.

        `records` is `"failed"`, a list of ids, or `"all"`, which adds those that are still retrying. A blocked record
        is left out, because it runs after its key's first. With `dry_run`, the records are only counted.
        """
        ids = list(self._statuses("retry", records, **filters))
        return len(ids) if dry_run else self._write(functools.partial(self._store().retry, ids=ids))

    async def aretry(
        self,
        records: Literal["all", "failed"] | Iterable[str],
        *,
        dry_run: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> int:
        """Do the same as `retry`."""
        return await in_thread(self._database, lambda: self.retry(records, dry_run=dry_run, **filters))

    def drop(
        self,
        records: Literal["all", "failed"] | Iterable[str],
        *,
        dry_run: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> int:
        """Delete parked records without applying them, and return their number. Their keys' next records then run.

        The arguments are those of `retry`. A blocked record is dropped only by its id.
        """
        ids = list(self._statuses("drop", records, **filters))
        return len(ids) if dry_run else self._write(functools.partial(self._store().drop, ids=ids))

    async def adrop(
        self,
        records: Literal["all", "failed"] | Iterable[str],
        *,
        dry_run: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> int:
        """Do the same as `drop`."""
        return await in_thread(self._database, lambda: self.drop(records, dry_run=dry_run, **filters))

    def resume(
        self, at: Literal["stored", "oldest", "group"] | int, *, topic: str | None = None, partition: int | None = None
    ) -> int:
        """Let the partitions continue that have stopped for a choice, and return their number. Parked records stay.

        `"stored"` keeps each offset, and skips the log's earlier records. It raises RuntimeError for a log that has
        lost records which were read. `"oldest"` applies every record that the log has, also those that were applied
        before. `"group"` continues behind a consumer that has committed beyond the position.

        An offset needs `topic` and `partition`, and also moves a partition that has not stopped. It raises LookupError
        if the inbox has no position there. Afterwards each record adds its outbox rows, also if it has done so before.
        """
        if at not in ("stored", "oldest", "group") and not (type(at) is int and 0 <= at <= _OFFSET_MAX):
            raise ValueError(f"at must be 'stored', 'oldest', 'group' or an offset, not {at!r}")
        if (isinstance(at, int) and partition is None) or (partition is not None and topic is None):
            raise ValueError("an offset needs its partition, and a partition needs its topic")
        store = self._store()
        store.check_tables(self._database.read)
        commits = run(read_commits(self._client._parts.session, self._plan.name)) if at == "group" else {}
        wanted = moves.Resumption(at, topic, partition, commits)
        return self._write(lambda execute: moves.resume(store, execute, wanted))

    async def aresume(
        self, at: Literal["stored", "oldest", "group"] | int, *, topic: str | None = None, partition: int | None = None
    ) -> int:
        """Do the same as `resume`."""
        return await in_thread(self._database, lambda: self.resume(at, topic=topic, partition=partition))

    def reset(self, tx: object = None, *, accept_loss: bool = False, resend: bool = False) -> None:
        """Delete the parked records, and apply all records again from the offsets at which the inbox first began.

        To rebuild a projection, pass the transaction `tx` in which you then empty its tables. Instances may keep
        running meanwhile.

        An inbox that has positions asks the cluster. It raises RuntimeError and changes nothing if some of these
        records are gone, unless you `accept_loss`. The records that were applied add no outbox rows again, unless you
        ask for that with `resend`.
        """
        if tx is None:
            store = self._store()
            store.check_tables(self._database.read)
            wanted = self._survey(store.rows(self._database.read), accept_loss=accept_loss, resend=resend)
            self._write(lambda execute: moves.reset(store, execute, wanted))
        else:
            self._reset_in(tx, self._survey(self._rows_in(tx), accept_loss=accept_loss, resend=resend))

    async def areset(self, tx: object = None, *, accept_loss: bool = False, resend: bool = False) -> None:
        """Do the same as `reset`."""
        if tx is None:
            await in_thread(self._database, lambda: self.reset(accept_loss=accept_loss, resend=resend))
            return
        rows = await with_blocking(tx, self._rows_in)
        wanted = await in_thread(self._database, lambda: self._survey(rows, accept_loss=accept_loss, resend=resend))
        await with_blocking(tx, lambda blocking: self._reset_in(blocking, wanted))

    def _rows_in(self, tx: object) -> list[PositionRow]:
        store, execute = self._store_in(tx)
        if self._database.dialect == "postgresql":  # SQLite waits for its lock only in a transaction that has not read
            store.check_tables(execute)
        store.facts.lock(execute)
        return store.rows(execute)

    def _survey(self, rows: list[PositionRow], *, accept_loss: bool, resend: bool) -> moves.Reset:
        survey = moves.Survey({}, {}, {})
        if topics := moves.topics_to_survey(rows, self._handlers):
            survey = run(moves.survey(self._client._parts.session, self._plan.name, topics, rows))
        return moves.Reset(survey, accept_loss, resend)

    def _reset_in(self, tx: object, wanted: moves.Reset) -> None:
        moves.reset(*self._store_in(tx), wanted)

    def _store_in(self, tx: object) -> tuple[Store, Execute]:
        link = link_of(tx, self._database)
        return Store(self._plan.name, link.dialect, self._place.prefix_for(link)), link.execute

    def _statuses(
        self, verb: str, records: str | Iterable[str], /, **filters: Unpack[FailureFilters]
    ) -> dict[str, str]:
        """Return the status of each record that `retry` or `drop` would change, by its id."""
        selection = selection_of(records, _STATUSES_TO_DROP if verb == "drop" else _STATUSES, filters)
        return {item.id: item.status for item in self._store().select(self._database.read, selection)}

    def _summary(self, records: str | Iterable[str], /, **filters: Unpack[FailureFilters]) -> list[FailureSummary]:
        return summary_of(self._store().select(self._database.read, selection_of(records, _STATUSES, filters)))

    def _listed(self, records: str, limit: int, /, **filters: Unpack[FailureFilters]) -> list[ParkedRecord]:
        check_limit(limit)
        selections = [selection_of(records, _STATUSES, filters)]
        if records == "all":
            selections.append(selections[0]._replace(statuses=("blocked",)))
        items = (item for selection in selections for item in self._store().select(self._database.read, selection))
        return self._load([item.id for item in itertools.islice(items, limit)])

    def _load(self, ids: Sequence[str]) -> list[ParkedRecord]:
        rows = self._store().load(self._database.read, ids)
        return [ParkedRecord(row[0], row[1], row[2], row[3], row[4], time_of(row[5])) for row in rows]

    def _preview(
        self, verb: str, records: str | Iterable[str], limit: int, /, **filters: Unpack[FailureFilters]
    ) -> tuple[int, list[ParkedRecord]]:
        """Return the number of the records that `retry` or `drop` would change, and the first of them."""
        ids = list(self._statuses(verb, records, **filters))
        return len(ids), self._load(ids[:limit])

    def _store(self) -> ParkedStore:
        return ParkedStore(self._plan.name, self._database.dialect, self._place.prefix(self._database.read))

    def _write(self, work: Callable[[Execute], T]) -> T:
        return self._database.transact(lambda link: work(link.execute))

    def _run(self, stop: Stop, *, drain: bool, ends_if_stuck: bool = False) -> Runner:
        self._check_handlers()
        self._database.prepare_loop()
        enable_log()
        session = self._client._parts.lasting_session()
        runner = Runner(self._plan._replace(handlers=self._handlers.copy()), self._place, session, stop)
        read_figures = functools.partial(self._figures, OwnConnection(self._database))
        with vitals.probing(read_figures, lambda: run(session.ask(CALLS.list_clusters()))):
            runner.run(drain=drain, ends_if_stuck=ends_if_stuck)
        return runner

    async def _run_in_thread(self, *, drain: bool) -> int:
        import asyncio  # noqa: PLC0415 - slow to import

        stop = threading.Event()
        running = asyncio.ensure_future(in_thread(self._database, lambda: self._run(stop, drain=drain)))
        try:
            return (await asyncio.shield(running)).applied_count
        finally:
            stop.set()
            with contextlib.suppress(Exception):
                await running

    def _run_as_main(self, stop: Stop, *, drain: bool, on_stuck: Callable[[], object]) -> None:
        """Run in the process that `kraft work` has started. `on_stuck` ends that process, to end a handler's thread."""

        def main() -> None:
            if self._run(stop, drain=drain, ends_if_stuck=not drain).has_stuck_handler and not drain:
                on_stuck()

        call_as_main(self._database, main)

    def _call_as_main(self, function: Callable[[], T]) -> T:
        """Call a function that uses this inbox's blocking methods, in the process of `kraft inbox`."""
        self._database.prepare_loop()
        return call_as_main(self._database, function)

    def _check_handlers(self) -> None:
        if not self._handlers:
            raise TypeError("the inbox has no handlers: its module must import the modules that define them")

    def _figures(self, connection: OwnConnection) -> dict[str, float]:
        """Read the metrics' values. Unlike the application's pool, the connection has a time limit."""
        with unsampled():
            store = ParkedStore(self._plan.name, self._database.dialect, self._place.prefix(connection.read))
            rows = store.counts(connection.read)
        return {
            "inbox_parked_records": sum(count for _, count, _ in rows),
            "inbox_oldest_age_seconds": max([0, *(age_ms for _, _, age_ms in rows)]) / 1000,
        }

    @property
    def _client(self) -> Client:
        find = redirection.find_test_servers
        return self._given_client or _default_client(None if find is None else find())


class InboxStatus(Struct, frozen=True, kw_only=True):
    """What an inbox has left unfinished. Its consumer group shows the records that it has not read yet."""

    parked_count: int
    """All parked records."""
    failed_count: int
    """The parked records that have no retry left, and wait for `retry` or `drop`."""
    oldest_age_s: float
    """The seconds since the oldest record was parked, or 0."""
    stopped_partitions: dict[str, str]
    """Why each stopped partition reads no further record and what to do, by a name such as `orders-0`."""


class ParkedRecord(Struct, frozen=True):
    """A record that waits in the database."""

    id: str
    status: Literal["retrying", "failed", "blocked"]
    """A `retrying` record runs again by itself, and a `failed` one waits for a person.

    A `blocked` record waits behind an earlier one of its key.
    """
    failures_count: int
    error: str | None
    """The last error, or None for a record that has not run yet."""
    record: Record
    at: dt.datetime | None = None
    """When the record was parked."""


def tables_statements(dialect: Literal["postgresql", "sqlite"]) -> list[str]:
    """Return the statements that create the inbox's tables or upgrade those of an earlier release, for a migration.

    They can be repeated.
    """
    return tables.create_statements(TABLES, check_dialect(dialect))


def tables_sql(dialect: Literal["postgresql", "sqlite"]) -> str:
    """Return `tables_statements` as one script. Each statement ends with a semicolon, and contains no other."""
    return "".join(f"{statement};\n" for statement in tables_statements(dialect))


def add_tables(metadata: sqlalchemy.MetaData) -> None:
    """Define the inbox's tables in SQLAlchemy's metadata, so that `create_all` and Alembic create them."""
    tables.add_to_metadata(TABLES, metadata)


def _checked_seconds(name: str, duration: float | dt.timedelta, *, least: float) -> float:
    seconds = in_seconds(duration)
    if not isinstance(seconds, int | float) or not least <= seconds <= _SECONDS_MAX:
        raise ValueError(f"{name} must be from {least:g} to {_SECONDS_MAX} seconds, not {duration!r}")
    return seconds


def _checked_rules(retry_delays_s: Sequence[float | dt.timedelta], max_deliveries: int | None) -> RetryRules:
    if isinstance(retry_delays_s, str) or not hasattr(retry_delays_s, "__iter__"):
        raise TypeError(f"retry_delays_s must be a list such as [1, 10, 60], not {retry_delays_s!r}")
    delays_s = [_checked_seconds("retry_delays_s", delay, least=0) for delay in retry_delays_s]
    if max_deliveries is not None and (type(max_deliveries) is not int or not 1 <= max_deliveries <= _OFFSET_MAX):
        raise ValueError(f"max_deliveries must be a whole number from 1, not {max_deliveries!r}")
    if max_deliveries is None and delays_s and delays_s[-1] < _ENDLESS_DELAY_S_MIN:
        raise ValueError(
            f"the last of retry_delays_s repeats without end, so it must be at least {_ENDLESS_DELAY_S_MIN} s. For one "
            f"retry after each delay, add max_deliveries={len(delays_s) + 1}."
        )
    return RetryRules(delays_s, max_deliveries)
