"""Declares tables once, gives them as SQL and as SQLAlchemy's metadata, and creates what a database lacks."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from kraft_log._clock import monotonic
from kraft_log.core.databases.dialects import NOW_MS, Dialect, as_parameter, prefix_of
from kraft_log.core.databases.errors import sqlstates

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    import sqlalchemy

    from kraft_log.core.databases.database import Database, Execute, Link

LOCK_WAIT_S_MAX: Final = 60.0
"""For how long `create_missing` waits for the transactions that use a table which it must change."""
_LOCK_TRY_MS: Final = 100
"""Other statements wait behind each try."""
_LOCK_PAUSE_S: Final = 0.4
_LOCK_NOT_AVAILABLE: Final = "55P03"
_TYPES: Final[dict[Dialect, dict[str, str]]] = {
    "postgresql": {"counter": "BIGSERIAL", "number": "BIGINT", "text": "TEXT", "bytes": "BYTEA"},
    "sqlite": {"counter": "INTEGER", "number": "BIGINT", "text": "TEXT", "bytes": "BLOB"},
}
_NAMES: Final[dict[Dialect, str]] = {
    "postgresql": """
        WITH own AS (
            SELECT oid, relname FROM pg_class WHERE relname LIKE :pattern
            AND oid = to_regclass(CAST(:prefix AS TEXT) || quote_ident(relname)))
        SELECT CAST(relname AS TEXT) FROM own
        UNION ALL SELECT tgname FROM pg_trigger JOIN own ON own.oid = tgrelid WHERE tgenabled <> 'D'""",
    "sqlite": "SELECT name FROM sqlite_master WHERE name LIKE :pattern",
}


class Column(NamedTuple):
    name: str
    kind: Literal["counter", "number", "text", "bytes"]
    is_nullable: bool = False


class Index(NamedTuple):
    name: str
    columns: tuple[str, ...]
    where: str | None = None
    is_unique: bool = False
    replaces: str | None = None
    """The index of an earlier release that this one makes needless."""


class Trigger(NamedTuple):
    """A trigger in PostgreSQL, whose function has the same name."""

    name: str
    statements: tuple[str, ...]
    """They can be repeated, and have `{schema}` before each table and function."""


class Table(NamedTuple):
    name: str
    columns: tuple[Column, ...]
    """The first column is the primary key."""
    indexes: tuple[Index, ...] = ()
    trigger: Trigger | None = None
    first_row: Mapping[Dialect, str] | None = None
    """The statement that gives a new table its row. It can be repeated, and has `{schema}` before the table."""


def create_statements(tables: Sequence[Table], dialect: Dialect) -> list[str]:
    """Return the statements that create the tables, or upgrade those of an earlier release. They can be repeated."""
    return [statement for _, statements in _parts(tables, dialect, "") for statement in statements]


def drop_statements(tables: Sequence[Table], dialect: Dialect) -> list[str]:
    triggers = [table.trigger for table in tables if table.trigger is not None and dialect == "postgresql"]
    return [
        *(f"DROP TABLE IF EXISTS {table.name}" for table in tables),
        *(f"DROP FUNCTION IF EXISTS {trigger.name}" for trigger in triggers),
    ]


def missing_parts(tables: Sequence[Table], dialect: Dialect, prefix: str, execute: Execute) -> dict[str, list[str]]:
    """Return the name of each missing table, index and trigger, with the statements that create it."""
    present = {name for (name,) in execute(_NAMES[dialect], {"pattern": "kraft%", "prefix": as_parameter(prefix)})}
    return {name: statements for name, statements in _parts(tables, dialect, prefix) if name not in present}


def create_missing(tables: Sequence[Table], database: Database, prefix: str) -> None:
    """Create what is missing. If nothing is, this takes no lock and needs no permission."""
    dialect = database.dialect

    def work(link: Link) -> None:
        if dialect == "postgresql":  # `IF NOT EXISTS` fails if another process is creating the table
            link.execute("SELECT pg_advisory_xact_lock(hashtext(:name))", {"name": tables[0].name})
        for statements in missing_parts(tables, dialect, prefix, link.execute).values():
            for statement in statements:
                link.execute(statement)

    deadline_s = monotonic() + LOCK_WAIT_S_MAX
    while missing_parts(tables, dialect, prefix, database.read):
        try:
            database.transact(work, {"lock_timeout": f"'{_LOCK_TRY_MS}'"})
        except Exception as error:
            if _LOCK_NOT_AVAILABLE not in sqlstates(error) or monotonic() > deadline_s:
                raise
            time.sleep(_LOCK_PAUSE_S)
        else:
            return


def _parts(tables: Sequence[Table], dialect: Dialect, prefix: str) -> Iterator[tuple[str, list[str]]]:
    for table in tables:
        columns = [
            f"{column.name} {_TYPES[dialect][column.kind]}{'' if column.is_nullable else ' NOT NULL'}"
            for column in table.columns
        ]
        lines = ",\n    ".join([*columns, f"PRIMARY KEY ({table.columns[0].name})"])
        create = f"CREATE TABLE IF NOT EXISTS {prefix}{table.name} (\n    {lines}\n)"
        yield table.name, [create, *_first_row_statements(table, dialect, prefix)]
        # A drop takes the strongest lock. After a weaker one, it could deadlock with a transaction that has read.
        for index in sorted(table.indexes, key=lambda index: index.replaces is None):
            kind = "UNIQUE INDEX" if index.is_unique else "INDEX"
            where = "" if index.where is None else f" WHERE {index.where}"
            target = f"{prefix}{table.name} ({', '.join(index.columns)})"
            drops = [] if index.replaces is None else [f"DROP INDEX IF EXISTS {prefix}{index.replaces}"]
            yield index.name, [*drops, f"CREATE {kind} IF NOT EXISTS {index.name} ON {target}{where}"]
        if table.trigger is not None and dialect == "postgresql":
            yield table.trigger.name, _trigger_statements(table, dialect, prefix)


def _first_row_statements(table: Table, dialect: Dialect, prefix: str) -> list[str]:
    return [] if table.first_row is None else [table.first_row[dialect].replace("{schema}", prefix)]


def _trigger_statements(table: Table, dialect: Dialect, prefix: str) -> list[str]:
    if table.trigger is None or dialect != "postgresql":
        return []
    return [statement.replace("{schema}", prefix) for statement in table.trigger.statements]


def add_to_metadata(tables: Sequence[Table], metadata: sqlalchemy.MetaData) -> None:
    """Define the tables in SQLAlchemy's `metadata`, so that `create_all` also makes their triggers and first rows."""
    import sqlalchemy as sa  # noqa: PLC0415 - it is optional

    types: dict[str, sa.types.TypeEngine[Any]] = {
        "counter": sa.BigInteger().with_variant(sa.Integer(), "sqlite"),
        "number": sa.BigInteger(),
        "text": sa.Text(),
        "bytes": sa.LargeBinary(),
    }
    declared = {table.name: table for table in tables}

    def on_create(created: sa.Table, connection: Any, **_: object) -> None:
        if (dialect := connection.dialect.name) in NOW_MS:
            table = declared[created.name]
            prefix = prefix_of(connection.schema_for_object(created))
            for make in (_first_row_statements, _trigger_statements):
                for statement in make(table, dialect, prefix):
                    connection.execute(sa.text(statement))

    for table in tables:
        columns = [
            sa.Column(name, types[kind], nullable=is_nullable, autoincrement=kind == "counter")
            for name, kind, is_nullable in table.columns
        ]
        indexes = []
        for index in table.indexes:
            where = None if index.where is None else sa.text(index.where)
            indexes.append(
                sa.Index(index.name, *index.columns, unique=index.is_unique, postgresql_where=where, sqlite_where=where)
            )
        primary_key = sa.PrimaryKeyConstraint(table.columns[0].name)
        # The `search_path` finds the tables, so they must not go to the default schema of the application's metadata.
        defined = sa.Table(table.name, metadata, *columns, primary_key, *indexes, schema=sa.BLANK_SCHEMA)
        sa.event.listen(defined, "after_create", on_create)
