"""Decides what an HTTP reader sees of transactions (T1): never their markers, and by default only committed records.

The leader removes everything else from a fetch, so the formats and the other nodes deal only with plain batches.
"""

from typing import Final, Literal, TypeAlias

from api.http.protocol.query import Query
from broker.replication.fetched import Fetched, visible_batches
from broker.transactions.batch_stamps import without_transaction
from logstore.log_answers import LogSlice

Isolation: TypeAlias = Literal["read_committed", "read_uncommitted"]
READ_COMMITTED: Final = "read_committed"
READ_UNCOMMITTED: Final = "read_uncommitted"


class IsolationQuery(Query):
    isolation: Isolation = READ_COMMITTED
    """Which records to return. `read_uncommitted` also returns the records of open and of aborted transactions."""


def forwarded_isolation(isolation: Isolation) -> dict[str, str]:
    """Return the `isolation` query parameter for a request that is forwarded to a leader, unless it is the default."""
    return {"isolation": isolation} if isolation != READ_COMMITTED else {}


def visible_slice(fetched: Fetched, *, start_offset: int, max_bytes: int, max_records: int) -> tuple[LogSlice, bool]:
    """Return a fetch's batches without markers and aborted records, and whether they exceed the reader's limits.

    The batches end at `max_bytes` or `max_records`, but the first visible batch is always included. A transactional
    batch loses its producer's fields, so that a client can write the batch to another topic.
    """
    kept: list[bytearray | memoryview] = []
    for batch in visible_batches(fetched):
        max_bytes -= batch.size_bytes
        if kept and (max_bytes < 0 or max_records <= 0):
            return LogSlice(b"".join(kept), fetched.slice.base_offset, batch.base_offset), True
        max_records -= batch.records_at_least(start_offset)
        kept.append(without_transaction(batch) if batch.is_transactional else batch.buffer)
    return LogSlice(b"".join(kept), fetched.slice.base_offset, fetched.slice.next_offset), max_records < 0
