"""The statements for one inbox's positions and parked records. `parked_store.py` adds those of an operator.

Invariant (P9): a transaction changes a partition's position or parked records only while it has locked the position's
row, and it gives that row a new stamp. So an instance that finds the stamp that it knows also knows the whole state.
"""

# ruff: noqa: S608 - only the names of tables and constants are put into the statements

from __future__ import annotations

import hashlib
import os
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

import msgspec

from kraft_log.core.access.secret import Secret, SecretBytes
from kraft_log.core.databases.parameter_lists import parameter_lists
from kraft_log.core.databases.tables import missing_parts
from kraft_log.core.inbox.fact_store import FactStore, StoredFacts
from kraft_log.core.inbox.facts import Facts
from kraft_log.core.inbox.pages import Position
from kraft_log.core.inbox.tables import PARKED, POSITIONS, TABLES
from kraft_log.records import Record

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from kraft_log.core.databases.database import Execute
    from kraft_log.core.databases.dialects import Dialect

Status = Literal["retrying", "failed", "blocked"]

RETRY_BYTES_MAX: Final = 2**20
_POSITION_COLUMNS: Final = ("topic_id", "next_offset", "leader_epoch", "last_offset", "last_timestamp")
_TRIAL_COLUMNS: Final = ("trial_instance", "trial_offset", "trial_count")
_CHANGING_COLUMNS: Final = (*_POSITION_COLUMNS, *_TRIAL_COLUMNS, "parked_count", "stop_reason")
_DUE_MS: Final = "{now} + CAST(:delay_ms AS BIGINT)"
POSTPONED: Final = "postponed by "
"""The start of a record's error if its last failure has used no delivery."""
decode_record: Final = msgspec.msgpack.Decoder(Record).decode


class MovedError(Exception):
    """Someone else has changed the partition's row, or the database has lost commits."""


class MissingTablesError(RuntimeError):
    """The database lacks the inbox's tables, or their upgrade."""


class Trial(NamedTuple):
    """Records that an instance has begun to run. If the row still names them later, that instance has died."""

    instance: int
    offset: int
    records_count: int


class PositionRow(NamedTuple):
    id: int
    topic: str
    partition: int
    stamp: int
    parked_count: int
    stop_reason: str | None
    has_due_records: bool
    position: Position
    trial: Trial | None

    def changing_values(self) -> tuple[object, ...]:
        """Return the values of the `_CHANGING_COLUMNS`."""
        return *self.position, *(self.trial or (None, None, None)), self.parked_count, self.stop_reason


class Verdict(NamedTuple):
    """What becomes of a record that has failed."""

    failures_count: int
    delay_s: float | None
    """The time until its retry, or None if it waits for a person."""
    error: str


class ParkedRow(NamedTuple):
    number: int
    failures_count: int
    record: Record
    error: str | None


class Drain(NamedTuple):
    """Which retries a drain runs. It leaves out those that keep failing, because it would never end."""

    began_ms: int
    failures_max: int
    """A record that was not due at `began_ms` runs only while it has not failed more often."""


class Change(NamedTuple):
    """What one transaction stores for a partition, beside the handler's writes."""

    position: Position
    parks: Sequence[tuple[Record, Verdict | None]] = ()
    """The records to park. One without a verdict is blocked by an earlier record of its key."""
    applied: Sequence[ParkedRow] = ()
    """The first parked records of one key."""
    failed_again: tuple[ParkedRow, Verdict] | None = None
    decoded_keys: Sequence[tuple[str, bytes]] = ()
    """The hashes of parked keys, each with the key that its records get instead."""
    trial: Trial | None = None
    stop_reason: str | None = None
    facts: Facts | None = None
    """None leaves them as they are."""


def hash_of(key: bytes | None) -> str | None:
    return None if key is None else hashlib.blake2b(key, digest_size=16).hexdigest()


def new_stamp() -> int:
    """Return a random number. A counter would come to the same value again after a restore of the database."""
    return int.from_bytes(os.urandom(8)) >> 1


class Store:
    """Each method that changes rows needs the `Execute` of a transaction."""

    def __init__(self, name: str, dialect: Dialect, prefix: str, drain: Drain | None = None) -> None:
        self.facts = FactStore(name, prefix)
        self._name = name
        self._dialect: Dialect = dialect
        self._prefix = prefix
        self._positions = prefix + POSITIONS.name
        self._parked = prefix + PARKED.name
        self._no_wait = " FOR UPDATE NOWAIT" if dialect == "postgresql" else ""
        self._is_due = "due_ms <= {now}"
        if drain is not None:
            is_counted = f"substr(error, 1, {len(POSTPONED)}) <> '{POSTPONED}'"
            awaited = f"error IS NULL OR (failures_count BETWEEN 1 AND {drain.failures_max:d} AND {is_counted})"
            self._is_due += f" AND (due_ms <= {drain.began_ms:d} OR {awaited})"

    # ---- for an instance

    def rows(self, execute: Execute) -> list[PositionRow]:
        found = execute(
            f"""SELECT id, topic, partition_id, stamp, parked_count, stop_reason,
                EXISTS (SELECT 1 FROM {self._parked} WHERE position_id = own.id AND {self._is_due}),
                {", ".join(_POSITION_COLUMNS)}, {", ".join(_TRIAL_COLUMNS)}
            FROM {self._positions} AS own WHERE inbox = :inbox ORDER BY topic, partition_id""",
            {"inbox": self._name},
        )
        return list(map(_position_row, found))

    def check_tables(self, execute: Execute) -> None:
        if missing := missing_parts(TABLES, self._dialect, self._prefix, execute):
            tables = [table.name for table in TABLES if table.name in missing]
            raise MissingTablesError(
                f"the database lacks the inbox's {', '.join(tables or missing)}. Call Inbox.create_tables, or run "
                "Django's migrate or the SQL of tables_sql."
            )

    def facts_of(self, execute: Execute, rows: Iterable[PositionRow]) -> dict[int, Facts]:
        """Return the facts of these positions by their ids."""
        stored = dict(self.facts.read(execute).values())
        return {row.id: stored.get(row.id, Facts()) for row in rows}

    def add_positions(self, execute: Execute, topic: str, changes: Mapping[int, Change]) -> None:
        """Give partitions their first rows, after `FactStore.lock`. A row that exists by now stays as it is.

        A row's id is random, because SQLite would give a deleted row's id to the next one, which would get its facts.
        """
        ids = {partition: new_stamp() >> 1 for partition in changes}
        if not ids:
            return
        execute(
            f"""INSERT INTO {self._positions}
            (id, inbox, topic, partition_id, stamp, topic_id, next_offset, parked_count, stop_reason)
            VALUES (:id, :inbox, :topic, :partition, :stamp, :topic_id, :offset, 0, :stop_reason)
            ON CONFLICT DO NOTHING""",
            [
                {
                    "id": ids[partition],
                    "inbox": self._name,
                    "topic": topic,
                    "partition": partition,
                    "stamp": new_stamp(),
                    "topic_id": change.position.topic_id,
                    "offset": change.position.offset,
                    "stop_reason": change.stop_reason,
                }
                for partition, change in changes.items()
            ],
        )
        facts = {(topic, number): StoredFacts(ids[number], new.facts or Facts()) for number, new in changes.items()}
        self.facts.save(execute, facts)

    def blocked_keys(self, execute: Execute, row_id: int) -> set[str]:
        """Return the hashes of the keys that have a parked record."""
        statement = f"SELECT DISTINCT key_hash FROM {self._parked} WHERE position_id = :id AND key_hash IS NOT NULL"
        return {key_hash for (key_hash,) in execute(statement, {"id": row_id})}

    def parked_counts(self, execute: Execute, row_ids: Iterable[int]) -> Sequence[tuple[int, int, int, int]]:
        """Return each position's id, its numbers of parked and of failed records, and when the oldest was parked."""
        return execute(
            f"""SELECT position_id, count(*), count(*) FILTER (WHERE status = 'failed'), min(parked_ms)
            FROM {self._parked} WHERE position_id IN ({", ".join(f"{row_id:d}" for row_id in row_ids)}) GROUP BY 1"""
        )

    def next_due(self, execute: Execute, row_id: int, count: int) -> list[ParkedRow]:
        """Return the record that has been due for the longest. Unless it has failed, its key's next ones follow."""
        heads = execute(
            f"""SELECT number, failures_count, record, error, key_hash FROM {self._parked}
            WHERE position_id = :id AND {self._is_due} ORDER BY due_ms, number LIMIT 1""",
            {"id": row_id},
        )
        rows = heads
        if heads and not heads[0][1] and (key_hash := heads[0][4]) is not None:
            of_key = f"FROM {self._parked} WHERE position_id = :id AND key_hash = :key_hash"
            rows = execute(
                f"""SELECT number, failures_count, record, error {of_key} AND number <= (
                    SELECT max(number) FROM (
                        SELECT number, sum(size) OVER (ORDER BY number) - size AS earlier_bytes FROM (
                            SELECT number, length(record) AS size {of_key} ORDER BY number LIMIT :count) AS sizes
                    ) AS sums WHERE earlier_bytes < :bytes_max)
                ORDER BY number""",
                {"id": row_id, "key_hash": key_hash, "count": count, "bytes_max": RETRY_BYTES_MAX},
            )
        return [ParkedRow(row[0], row[1], decode_record(row[2]), row[3]) for row in rows]

    def parked_records(self, execute: Execute, row_id: int, *, only_first: bool) -> Iterator[Record]:
        """Yield a position's parked records, or `only_first` of each key. Only a few are in memory at a time."""
        chosen = f"FROM {self._parked} WHERE position_id = :id"
        chosen += " AND status <> 'blocked' AND key_hash IS NOT NULL" if only_first else ""
        numbers: list[int] = []
        numbers_bytes = 0
        sizes = execute(f"SELECT number, length(record) {chosen}", {"id": row_id})
        for count, (number, size) in enumerate(sizes, 1):
            numbers.append(int(number))
            numbers_bytes += size
            if numbers_bytes >= RETRY_BYTES_MAX or count == len(sizes):
                rows = execute(f"SELECT record FROM {self._parked} WHERE number IN ({', '.join(map(str, numbers))})")
                yield from (decode_record(record) for (record,) in rows)
                numbers.clear()
                numbers_bytes = 0

    def save(self, execute: Execute, row: PositionRow, change: Change) -> tuple[PositionRow, bool]:
        """Lock the row and store a change, or raise MovedError. It never waits for a frozen instance's lock.

        Return the new row, and whether `change.applied` were the last of their key.
        """
        saved = row._replace(
            stamp=new_stamp(),
            position=change.position,
            parked_count=row.parked_count + len(change.parks) - len(change.applied),
            stop_reason=change.stop_reason,
            trial=change.trial,
        )
        columns = zip(_CHANGING_COLUMNS, row.changing_values(), saved.changing_values(), strict=True)
        changed = {column: new for column, old, new in columns if new != old}  # each parameter costs CPU time
        if not execute(
            f"""UPDATE {self._positions} SET {"".join(f"{column} = :{column}, " for column in changed)}stamp = :stamp
            WHERE id = (SELECT id FROM {self._positions} WHERE id = :id{self._no_wait})
            AND stamp = :former RETURNING 1""",
            {**changed, "id": row.id, "former": row.stamp, "stamp": saved.stamp},
        ):
            raise MovedError
        if change.facts is not None:
            self.facts.save(execute, {(row.topic, row.partition): StoredFacts(row.id, change.facts)})
        for key_hash, key in change.decoded_keys:
            self._replace_key(execute, row.id, key_hash, key)
        if change.parks:
            self._park(execute, row.id, change.parks)
        if change.failed_again is not None:
            parked, verdict = change.failed_again
            execute(
                f"""UPDATE {self._parked} SET status = :status, failures_count = :failures_count, error = :error,
                due_ms = {_DUE_MS} WHERE number = :number""",
                {**_columns_of(verdict), "number": parked.number},
            )
        return saved, bool(change.applied) and self._delete_applied(execute, row.id, change.applied)

    def _replace_key(self, execute: Execute, row_id: int, key_hash: str, key: bytes) -> None:
        """Give a key's records another key, which may have records already.

        A row's hash stays that of its record's key, because an instance deletes an applied record by the latter.
        """
        of_key = "position_id = :id AND key_hash = :key_hash"
        new_key = {"id": row_id, "key_hash": hash_of(key)}
        for (number,) in execute(
            f"SELECT number FROM {self._parked} WHERE {of_key}", {"id": row_id, "key_hash": key_hash}
        ):
            [(stored,)] = execute(f"SELECT record FROM {self._parked} WHERE number = :number", {"number": number})
            record = msgspec.structs.replace(decode_record(stored), key=key)
            execute(
                f"UPDATE {self._parked} SET key_hash = :key_hash, record = :record WHERE number = :number",
                {"key_hash": new_key["key_hash"], "record": _encoded(record), "number": number},
            )
        execute(
            f"""UPDATE {self._parked} SET status = 'blocked', due_ms = NULL WHERE {of_key} AND status <> 'blocked'
            AND number > (SELECT min(number) FROM {self._parked} WHERE {of_key})""",
            new_key,
        )

    def _park(self, execute: Execute, row_id: int, parks: Iterable[tuple[Record, Verdict | None]]) -> None:
        rows: list[Mapping[str, object]] = [
            {
                **_columns_of(verdict),
                "id": os.urandom(8).hex(),
                "position_id": row_id,
                "key_hash": hash_of(record.key),
                "record": _encoded(record),
            }
            for record, verdict in parks
        ]
        execute(
            f"""INSERT INTO {self._parked}
            (id, position_id, key_hash, record, status, failures_count, parked_ms, due_ms, error)
            VALUES (:id, :position_id, :key_hash, :record, :status, :failures_count, {{now}}, {_DUE_MS}, :error)""",
            rows,
        )

    def _delete_applied(self, execute: Execute, row_id: int, applied: Sequence[ParkedRow]) -> bool:
        last = applied[-1]
        if (key_hash := hash_of(last.record.key)) is None:
            execute(f"DELETE FROM {self._parked} WHERE number = :number", {"number": last.number})
            return False
        execute(
            f"DELETE FROM {self._parked} WHERE position_id = :id AND key_hash = :key_hash AND number <= :number",
            {"id": row_id, "key_hash": key_hash, "number": last.number},
        )
        return not self._unblock_next(execute, row_id, [key_hash])

    def _unblock_next(self, execute: Execute, row_id: int, key_hashes: Iterable[str]) -> int:
        """Make each key's first record due if it is blocked, and return the number of these records."""
        count = 0
        for names, parameters in parameter_lists(key_hashes):
            unblocked = execute(
                f"""UPDATE {self._parked} SET status = 'retrying', due_ms = {{now}}
                WHERE status = 'blocked' AND number IN (
                    SELECT (SELECT min(number) FROM {self._parked} WHERE position_id = :id AND key_hash = keys.column1)
                    FROM (VALUES ({"), (".join(names)})) AS keys)
                RETURNING 1""",
                {"id": row_id, **parameters},
            )
            count += len(unblocked)
        return count

    # ---- for a resume or a reset

    def lock_rows(self, execute: Execute, topic: str | None, partition: int | None) -> list[PositionRow]:
        """Wait for the running transactions of these positions, or of all, and return their rows."""
        conditions = "" if topic is None else " AND topic = :topic"
        conditions += "" if partition is None else " AND partition_id = :partition"
        locked = execute(
            f"UPDATE {self._positions} SET stamp = stamp WHERE inbox = :inbox{conditions} RETURNING id",
            {"inbox": self._name, "topic": topic, "partition": partition},
        )
        ids = {row_id for (row_id,) in locked}
        return [row for row in self.rows(execute) if row.id in ids]

    def take_parked(self, execute: Execute, row: PositionRow) -> Iterator[Record]:
        """Yield the parked records of a locked position, and then delete them."""
        if row.parked_count:
            yield from self.parked_records(execute, row.id, only_first=False)
            execute(f"DELETE FROM {self._parked} WHERE position_id = :id", {"id": row.id})
            execute(f"UPDATE {self._positions} SET parked_count = 0 WHERE id = :id", {"id": row.id})


def _encoded(record: Record) -> SecretBytes:
    return SecretBytes(msgspec.msgpack.encode(record))


def _position_row(columns: Sequence[Any]) -> PositionRow:
    row_id, topic, partition, stamp, parked_count, stop_reason, has_due_records, *rest = columns
    position = Position(*rest[: len(_POSITION_COLUMNS)])
    trial = Trial(*rest[len(_POSITION_COLUMNS) :]) if rest[-1] else None
    return PositionRow(
        row_id, topic, partition, stamp, parked_count, stop_reason, bool(has_due_records), position, trial
    )


def _columns_of(verdict: Verdict | None) -> dict[str, object]:
    if verdict is None:
        return {"status": "blocked", "failures_count": 0, "delay_ms": None, "error": None}
    return {
        "status": "failed" if verdict.delay_s is None else "retrying",
        "failures_count": verdict.failures_count,
        "delay_ms": None if verdict.delay_s is None else round(verdict.delay_s * 1000),
        "error": Secret(verdict.error),  # it may quote the record
    }
