"""The statements with which an operator lists, retries and drops an inbox's parked records.

Invariant (P9): they change a partition's parked records only while they have locked and stamped its position.
"""

# ruff: noqa: S608 - only the names of tables and constants are put into the statements

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from kraft_log.core.databases.parameter_lists import parameter_lists
from kraft_log.core.databases.selection import PAGE_ROWS
from kraft_log.core.inbox.store import Store, decode_record, hash_of, new_stamp

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kraft_log.core.databases.database import Execute
    from kraft_log.core.databases.selection import Item, Selection
    from kraft_log.core.inbox.store import Status


class ParkedStore(Store):
    @property
    def _own_rows(self) -> str:
        return f"SELECT id FROM {self._positions} WHERE inbox = :inbox"

    def counts(self, execute: Execute) -> Sequence[tuple[Status, int, int]]:
        """Return each status of parked records, with their number and the age of the oldest in ms."""
        return execute(
            f"""SELECT status, count(*), {{now}} - min(parked_ms) FROM {self._parked}
            WHERE position_id IN ({self._own_rows}) GROUP BY status""",
            {"inbox": self._name},
        )

    def select(self, execute: Execute, selection: Selection) -> Iterator[Item]:
        """Yield the records that match, the oldest first."""
        of_key = "" if selection.key is None else "AND key_hash = :key_hash"
        statement = f"""
            SELECT number, id, status, error, parked_ms FROM {self._parked}
            WHERE position_id IN ({self._own_rows}) AND status IN ({selection.status_list}) {of_key} AND number > :after
            ORDER BY number LIMIT {PAGE_ROWS}"""
        parameters = {"inbox": self._name, "key_hash": hash_of(selection.key)}
        return selection.items(lambda after: execute(statement, {**parameters, "after": after}))

    def load(self, execute: Execute, ids: Sequence[str]) -> list[Sequence[Any]]:
        """Return the id, status, failures, error, record and time of those records that are still parked."""
        found = {}
        for names, parameters in parameter_lists(ids):
            columns = "id, status, failures_count, error, record, parked_ms"
            for row in execute(f"SELECT {columns} FROM {self._parked} WHERE id IN ({', '.join(names)})", parameters):
                found[row[0]] = (*row[:4], decode_record(row[4]), row[5])
        return [found[parked_id] for parked_id in ids if parked_id in found]

    def retry(self, execute: Execute, ids: Sequence[str]) -> int:
        """Give these records their retries again, and return their number."""
        start = f"UPDATE {self._parked} SET status = 'retrying', failures_count = 0, due_ms = {{now}}"
        return len(self._change_parked(execute, f"{start} WHERE status <> 'blocked' AND", ids))

    def drop(self, execute: Execute, ids: Sequence[str]) -> int:
        """Delete these records, and return their number."""
        dropped = self._change_parked(execute, f"DELETE FROM {self._parked} WHERE", ids)
        keys_by_row: dict[int, list[str | None]] = {}
        for row_id, key_hash in dropped:
            keys_by_row.setdefault(row_id, []).append(key_hash)
        for row_id, key_hashes in keys_by_row.items():  # only these rows are sure to be locked
            self._unblock_next(execute, row_id, filter(None, key_hashes))
            execute(
                f"""UPDATE {self._positions}
                SET parked_count = (SELECT count(*) FROM {self._parked} WHERE position_id = :id) WHERE id = :id""",
                {"id": row_id},
            )
        return len(dropped)

    def _change_parked(self, execute: Execute, start: str, ids: Sequence[str]) -> list[tuple[int, str | None]]:
        if not ids:
            return []
        locked = execute(
            f"UPDATE {self._positions} SET stamp = :stamp WHERE inbox = :inbox AND parked_count > 0 RETURNING id",
            {"inbox": self._name, "stamp": new_stamp()},
        )
        if not locked:
            return []
        row_ids = ", ".join(str(int(row_id)) for (row_id,) in locked)
        # With the sum, no index of the positions' ids can be chosen, and read whole for each list.
        end = f"AND position_id + 0 IN ({row_ids}) RETURNING position_id, key_hash"
        rows: list[Any] = []
        for names, parameters in parameter_lists(ids):
            rows += execute(f"{start} id IN ({', '.join(names)}) {end}", parameters)
        return [(row[0], row[1]) for row in rows]
