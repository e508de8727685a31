"""The statements for one inbox's rows of `kraft_inbox_facts`.

A partition's facts change only together with the stamp of its position (P9). They name that position's row, so they
don't count for one that an earlier release has created in its place.
"""

# ruff: noqa: S608 - only the names of tables and constants are put into the statements

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final, NamedTuple

from kraft_log.core.inbox.facts import Facts
from kraft_log.core.inbox.tables import FACTS

if TYPE_CHECKING:
    from kraft_log.core.databases.database import Execute

_WHOLE_INBOX: Final = "'', -1"
_COLUMNS: Final = ", ".join(Facts._fields)
_UPSERT: Final = "ON CONFLICT (inbox, topic, partition_id) DO UPDATE SET"


class StoredFacts(NamedTuple):
    position_id: int
    facts: Facts


class FactStore:
    def __init__(self, name: str, prefix: str) -> None:
        self._name = name
        self._table = prefix + FACTS.name

    def database_id(self, execute: Execute) -> str | None:
        """Return the random id that tells this inbox from one of the same name in another database."""
        rows = execute(
            f"SELECT database_id FROM {self._table} WHERE inbox = :inbox AND (topic, partition_id) = ({_WHOLE_INBOX})",
            {"inbox": self._name},
        )
        return rows[0][0] if rows else None

    def lock(self, execute: Execute) -> int:
        """Keep others from adding positions, and draw the database's id if it is missing. Return the time in ms.

        The row gets a new version, so a transaction whose snapshot lacks another's new positions fails.
        """
        [(now_ms,)] = execute(
            f"""INSERT INTO {self._table} AS own (inbox, topic, partition_id, database_id)
            VALUES (:inbox, {_WHOLE_INBOX}, :id) {_UPSERT} database_id = coalesce(own.database_id, excluded.database_id)
            RETURNING {{now}}""",
            {"inbox": self._name, "id": os.urandom(8).hex()},
        )
        return int(now_ms)

    def read(self, execute: Execute) -> dict[tuple[str, int], StoredFacts]:
        rows = execute(
            f"""SELECT topic, partition_id, position_id, {_COLUMNS} FROM {self._table}
            WHERE inbox = :inbox AND partition_id >= 0""",
            {"inbox": self._name},
        )
        found = {}
        for topic, partition, position_id, *values in rows:
            columns = dict(zip(Facts._fields, values, strict=True))
            columns["unapplied_offsets"] = frozenset(map(int, columns["unapplied_offsets"].split()))
            columns["has_lost_records"] = bool(columns["has_lost_records"])
            found[topic, partition] = StoredFacts(position_id, Facts(**columns))
        return found

    def save(self, execute: Execute, changes: dict[tuple[str, int], StoredFacts]) -> None:
        names = ("position_id", *Facts._fields)
        execute(
            f"""INSERT INTO {self._table} (inbox, topic, partition_id, {", ".join(names)})
            VALUES (:inbox, :topic, :partition, {", ".join(f":{name}" for name in names)})
            {_UPSERT} {", ".join(f"{name} = excluded.{name}" for name in names)}""",
            [
                {
                    **facts._asdict(),
                    "unapplied_offsets": " ".join(map(str, sorted(facts.unapplied_offsets))),
                    "has_lost_records": int(facts.has_lost_records),
                    "inbox": self._name,
                    "topic": topic,
                    "partition": partition,
                    "position_id": position_id,
                }
                for (topic, partition), (position_id, facts) in changes.items()
            ],
        )
