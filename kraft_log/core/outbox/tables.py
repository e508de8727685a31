"""The outbox's tables, declared once, and given as SQL and as SQLAlchemy's metadata.

Applications have these tables in their databases, so a change needs a further migration in `django_outbox`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

if TYPE_CHECKING:
    import sqlalchemy

Dialect = Literal["postgresql", "sqlite"]

NOW_MS: Final[dict[Dialect, str]] = {
    "postgresql": "CAST(extract(epoch FROM statement_timestamp()) * 1000 AS BIGINT)",
    "sqlite": "CAST((julianday('now') - 2440587.5) * 86400000 AS BIGINT)",
}
"""The present time in ms since 1970. Only the database's clock is used, so those of the relays need not agree."""
_TYPES: Final[dict[Dialect, dict[str, str]]] = {
    "postgresql": {"counter": "BIGSERIAL", "number": "BIGINT", "text": "TEXT", "bytes": "BYTEA"},
    "sqlite": {"counter": "INTEGER", "number": "BIGINT", "text": "TEXT", "bytes": "BLOB"},
}


class _Column(NamedTuple):
    name: str
    kind: Literal["counter", "number", "text", "bytes"]
    is_nullable: bool = False


class _Index(NamedTuple):
    name: str
    columns: tuple[str, ...]
    where: str | None = None
    is_unique: bool = False


class _Table(NamedTuple):
    name: str
    columns: tuple[_Column, ...]
    """The first column is the primary key."""
    indexes: tuple[_Index, ...] = ()


TABLES: Final = (
    _Table(
        "kraft_outbox",  # the rows that the cluster does not have yet
        (
            _Column("number", "counter"),  # the order of the inserts
            _Column("id", "text"),  # random, and also in a header of the record
            _Column("status", "text"),  # delayed, waiting, claimed, blocked, refused or in_doubt
            _Column("due_ms", "number"),  # the time of the insert, or the end of the row's delay
            _Column("topic", "text"),
            _Column("key", "bytes", is_nullable=True),
            _Column("key_hash", "number", is_nullable=True),  # of topic and key, since a key can be too long to index
            _Column("value", "bytes", is_nullable=True),
            _Column("details", "text"),  # `rows.Details` as JSON
            _Column("error", "text", is_nullable=True),
        ),
        (
            _Index("kraft_outbox_id", ("id",), is_unique=True),
            _Index("kraft_outbox_status", ("status", "number")),
            _Index("kraft_outbox_delayed", ("due_ms",), "status = 'delayed'"),
            _Index("kraft_outbox_failed", ("key_hash", "number"), "status IN ('refused', 'in_doubt')"),
        ),
    ),
    _Table(
        "kraft_outbox_jobs",  # the jobs that have left the first table lately
        (
            _Column("id", "text"),
            _Column("queue", "text"),  # empty if the job was dropped as a row
            _Column("ref", "text", is_nullable=True),  # null if the job was cancelled or dropped as a row
            _Column("left_ms", "number"),
        ),
        (_Index("kraft_outbox_jobs_left", ("left_ms",)),),
    ),
    _Table(
        "kraft_outbox_relay",  # one row, about the last batch
        (
            _Column("id", "number"),
            _Column("writer", "text", is_nullable=True),
            _Column("sequence", "number"),
            _Column("claim", "text", is_nullable=True),  # random, and null once the batch's outcome is stored
            _Column("claimed_ms", "number"),
            _Column("schema_versions", "text", is_nullable=True),  # JSON: the version of each subject for this batch
        ),
    ),
)


def check_dialect(name: str) -> Dialect:
    """Return the name of a database's kind, or raise ValueError if the outbox does not support it."""
    for dialect in NOW_MS:
        if dialect == name:
            return dialect
    raise ValueError(f"the outbox works with 'postgresql' and 'sqlite', not with {name!r}")


def create_statements(dialect: Dialect) -> list[str]:
    """Return the statements that create the tables and their indexes, unless they exist."""
    statements = []
    for table in TABLES:
        columns = [
            f"{column.name} {_TYPES[dialect][column.kind]}{'' if column.is_nullable else ' NOT NULL'}"
            for column in table.columns
        ]
        lines = ",\n    ".join([*columns, f"PRIMARY KEY ({table.columns[0].name})"])
        statements.append(f"CREATE TABLE IF NOT EXISTS {table.name} (\n    {lines}\n)")
        for index in table.indexes:
            kind = "UNIQUE INDEX" if index.is_unique else "INDEX"
            where = "" if index.where is None else f" WHERE {index.where}"
            target = f"{table.name} ({', '.join(index.columns)})"
            statements.append(f"CREATE {kind} IF NOT EXISTS {index.name} ON {target}{where}")
    return statements


def add_to_metadata(metadata: sqlalchemy.MetaData) -> None:
    """Define the tables in SQLAlchemy's `metadata`."""
    import sqlalchemy as sa  # noqa: PLC0415 - it is optional

    types: dict[str, sa.types.TypeEngine[Any]] = {
        "counter": sa.BigInteger().with_variant(sa.Integer(), "sqlite"),
        "number": sa.BigInteger(),
        "text": sa.Text(),
        "bytes": sa.LargeBinary(),
    }
    for table in TABLES:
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
        # The statements name no schema, so the tables must not go to the default schema of the application's metadata.
        sa.Table(table.name, metadata, *columns, primary_key, *indexes, schema=sa.BLANK_SCHEMA)
