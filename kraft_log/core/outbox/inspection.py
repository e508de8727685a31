"""Finds what is wrong with an outbox's set-up: tables that lack an upgrade, and rows that no relay reads."""

# ruff: noqa: S608 - statements are put together only from constants

from __future__ import annotations

import functools
import logging
from typing import TYPE_CHECKING, Final, NamedTuple

from kraft_log.core.databases.dialects import as_parameter, prefix_of
from kraft_log.core.databases.own_connection import call_apart
from kraft_log.core.databases.places import identity_of
from kraft_log.core.databases.tables import missing_parts
from kraft_log.core.outbox.store import MAY_DRAW_NUMBERS
from kraft_log.core.outbox.tables import REFUSALS_TABLE, ROWS_TABLE, TABLES
from kraft_log.core.tracing import unsampled

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterator

    from kraft_log.core.databases.database import Access, Execute
    from kraft_log.core.databases.dialects import Dialect
    from kraft_log.core.outbox.store import Store

log: Final = logging.getLogger("kraft_log")

KEEPALIVE_MS: Final = 3_600_000
"""How often an idle outbox sends an empty batch, so that the cluster keeps its writer."""
LOCKING_PROBLEM: Final = (
    "Beside the outbox's relay, a transaction on SQLite that reads before it writes can fail, because the database is "
    "locked."
)
_UNREAD_MS: Final = 60_000
"""A table with a relay counts as unread if it has had a due row, but no batch, for so long."""
_OTHER_DATABASE_S: Final = 2.0
_TABLES_IN_QUERY_MAX: Final = 50
_READABLE_SCHEMAS: Final[dict[Dialect, str]] = {
    "postgresql": """
        SELECT nspname FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        WHERE relname IN ('kraft_outbox', 'kraft_outbox_relay') AND has_schema_privilege(relnamespace, 'USAGE')
            AND has_table_privilege(pg_class.oid, 'SELECT')
        GROUP BY nspname HAVING count(*) = 2 ORDER BY nspname""",
    "sqlite": "SELECT NULL FROM sqlite_master WHERE name = 'kraft_outbox'",
}
_GRANTED: Final = f"""
    SELECT {MAY_DRAW_NUMBERS}, coalesce(bool_and(has_table_privilege(to_regclass(:refusals), action)), true)
    FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS action"""
_DUE_ROWS: Final = """
    SELECT {index}, count(*), {now} - min(due_ms),
        {now} - coalesce((SELECT max(claimed_ms) FROM {schema}kraft_outbox_relay), 0)
    FROM {schema}kraft_outbox WHERE status IN ('waiting', 'claimed') OR (status = 'delayed' AND due_ms <= {now})"""


class UnreadTable(NamedTuple):
    """Another table of an outbox, whose due rows no relay takes."""

    name: str
    rows_count: int
    oldest_age_ms: int


def missing_names(store: Store) -> list[str]:
    """Return the tables, indexes and triggers that an upgrade would add."""
    return list(missing_parts(TABLES, store.place.database.dialect, store.prefix, store.access.read))


def denied_names(store: Store) -> list[str]:
    """Return the sequence and the table that a relay can do without, if its role may not use them."""
    if store.place.database.dialect != "postgresql":
        return []
    prefix = as_parameter(store.prefix)
    (granted,) = store.access.read(_GRANTED, {"table": prefix + ROWS_TABLE, "refusals": prefix + REFUSALS_TABLE})
    names = (f"{ROWS_TABLE}_number_seq", REFUSALS_TABLE)
    return [name for name, is_granted in zip(names, granted, strict=True) if not is_granted]


def unread_tables(store: Store) -> list[UnreadTable]:
    """Look into the other schemas of the outbox's database, and into the application's other databases."""
    database = store.place.database
    found = list(_unread_tables_of_schemas(database.dialect, store.access.read, "", own_prefix=store.prefix))
    if others := database.others():
        seen = {identity_of(database.dialect, store.access.read)}
        for alias, other in others.items():
            inspect = functools.partial(_unread_tables_of_other_database, alias, other.dialect, seen)
            try:
                found += call_apart(other, inspect, _OTHER_DATABASE_S)
            except Exception as error:  # noqa: BLE001 - this outbox works without that database
                log.info("the outbox can't look into the database %s: %s", alias, type(error).__name__)
    return found


def _unread_tables_of_other_database(
    alias: str, dialect: Dialect, seen: set[Hashable], access: Access
) -> list[UnreadTable]:
    """Look into the database of another alias, unless an earlier alias has led to the same database."""
    with unsampled():  # the context is a new one
        if (identity := identity_of(dialect, access.read)) in seen:
            return []
        seen.add(identity)
        return list(_unread_tables_of_schemas(dialect, access.read, f"{alias}:", own_prefix=None))


def _unread_tables_of_schemas(
    dialect: Dialect, read: Execute, label: str, own_prefix: str | None
) -> Iterator[UnreadTable]:
    """Look into each readable schema except the outbox's own. `label` goes before the name of each table."""
    schemas = [schema for (schema,) in read(_READABLE_SCHEMAS[dialect]) if prefix_of(schema) != own_prefix]
    for first in range(0, len(schemas), _TABLES_IN_QUERY_MAX):
        some = schemas[first : first + _TABLES_IN_QUERY_MAX]
        queries = (
            _DUE_ROWS.replace("{index}", str(index)).replace("{schema}", prefix_of(schema))
            for index, schema in enumerate(some)
        )
        for index, count, age_ms, batch_age_ms in read(" UNION ALL ".join(queries)):
            has_relay = batch_age_ms < KEEPALIVE_MS + _UNREAD_MS
            if count and (not has_relay or min(age_ms, batch_age_ms) > _UNREAD_MS):
                name = "kraft_outbox" if some[index] is None else f"{some[index]}.kraft_outbox"
                yield UnreadTable(label + name, count, age_ms)
