"""What SQLAlchemy and Django must each provide: a database, and a connection to it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Mapping, Sequence
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

if TYPE_CHECKING:
    import asyncio

    from kraft_log.core.databases.dialects import Dialect

T = TypeVar("T")
Parameters = Mapping[str, object] | list[Mapping[str, object]]
"""A list runs the statement once for each item."""
Settings = Mapping[str, str]
"""Settings of PostgreSQL for one transaction. Each value is an expression in SQL."""

callers_loop: Final[ContextVar[asyncio.AbstractEventLoop]] = ContextVar("callers_loop")
"""The event loop that waits for this thread."""


class BlockingUseError(TypeError):
    """Blocking code has used an async engine."""


class Execute(Protocol):
    def __call__(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        """Run a statement, and return its rows."""


class Access(Protocol):
    """Runs queries and transactions outside those of the application."""

    def read(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        """Run one query, and return its rows."""

    def transact(self, work: Callable[[Link], T], settings: Settings | None = None) -> T:
        """Call `work` in a transaction in which each statement sees all earlier commits, and commit it."""


class Link(ABC):
    """One connection."""

    dialect: Dialect
    connection: Any
    """SQLAlchemy's `Connection`, or Django's."""

    @property
    @abstractmethod
    def source(self) -> Hashable:
        """What all connections of one engine or alias have in common."""

    @property
    @abstractmethod
    def shared_memory_name(self) -> str | None:
        """The name of a database of SQLite that is in memory, if several connections can share it."""

    @property
    @abstractmethod
    def driver(self) -> Any:
        """The driver's own connection."""

    @abstractmethod
    def execute(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        """Run a statement in the present transaction, and return its rows."""

    @abstractmethod
    def execute_alone(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        """Run a statement without a transaction, in one round trip. The link must be from `Database.open`."""

    @abstractmethod
    def in_transaction(self, work: Callable[[], T], *, only_reads: bool = False) -> T:
        """Call `work` in a new transaction, and commit it."""

    @abstractmethod
    def check_rollback(self) -> None:
        """Raise RuntimeError if a write would survive a rollback of the application's transaction."""

    @abstractmethod
    def close(self) -> None:
        """Close a link from `Database.open`."""

    def transact(self, work: Callable[[Link], T], settings: Settings | None = None, *, only_reads: bool = False) -> T:
        """Do the same as `Access.transact`, on this connection."""

        def set_and_work() -> T:
            if settings and self.dialect == "postgresql":
                calls = (f"set_config('{name}', {value}, true)" for name, value in settings.items())
                self.execute(f"SELECT {', '.join(calls)}")
            return work(self)

        return self.in_transaction(set_and_work, only_reads=only_reads)


class Joined:
    """An `Access` in the application's open transaction, which the application commits."""

    def __init__(self, link: Link) -> None:
        self._link = link

    def read(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        return self._link.execute(statement, parameters)

    def transact(self, work: Callable[[Link], T], settings: Settings | None = None) -> T:  # noqa: ARG002 - they would outlast the work
        return work(self._link)


class Database(ABC):
    """The application's database. `read` and `transact` are those of `Access`, on one of its usual connections."""

    is_async = False

    @property
    @abstractmethod
    def dialect(self) -> Dialect: ...

    @property
    @abstractmethod
    def source(self) -> Hashable:
        """The `Link.source` of this database's connections."""

    @abstractmethod
    def read(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]: ...

    @abstractmethod
    def transact(self, work: Callable[[Link], T], settings: Settings | None = None) -> T: ...

    @abstractmethod
    def open(self) -> Link:
        """Open a new connection that the application never gets. The calling thread must have no other use."""

    @abstractmethod
    def locking_advice(self) -> str | None:
        """Name the setting without which a further writer makes the application's transactions on SQLite fail."""

    @property
    def mapped_schema(self) -> str | None:
        """The schema in which the application wants the tables that name none, whatever the `search_path`."""
        return None

    @property
    def is_in_test(self) -> bool:
        """Whether a test's transaction encloses everything, so that no other connection sees its rows."""
        return False

    def callers_link(self) -> Link | None:
        """Return the transaction that the calling thread has open, if the library knows it."""
        return None

    def others(self) -> Mapping[str, Database]:
        """Return the application's further databases by their names, as far as the library knows them."""
        return {}

    def prepare_loop(self) -> None:  # noqa: B027 - it is optional
        """Load the application's settings, before a loop that commits by itself begins in this thread."""

    def leave_thread(self) -> None:  # noqa: B027 - it is optional
        """Close the connections that belong to the calling thread."""


async def in_thread(database: Database, function: Callable[[], T]) -> T:
    """Call a function that uses `database` in a thread of the event loop's default executor."""
    import asyncio  # noqa: PLC0415 - slow to import

    loop = asyncio.get_running_loop()

    def call() -> T:
        callers_loop.set(loop)  # the thread has a copy of the context
        try:
            return function()
        finally:
            database.leave_thread()

    return await asyncio.to_thread(call)
