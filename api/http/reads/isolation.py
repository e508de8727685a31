"""What an HTTP reader sees of transactions (T1): never markers, and by default only committed records.

The leader removes the rest, so all formats and all other nodes get plain batches.
"""

from typing import Final, Literal, TypeAlias

from api.http.protocol.query import Query
from broker.replication.fetched import Fetched, visible_batches
from broker.transactions.batch_stamps import without_transaction
from logstore.log_answers import LogSlice
from metadata.image import Image

Isolation: TypeAlias = Literal["read_committed", "read_uncommitted"]
READ_COMMITTED: Final = "read_committed"
READ_UNCOMMITTED: Final = "read_uncommitted"


class IsolationQuery(Query):
    isolation: Isolation = READ_COMMITTED
    """`read_uncommitted` includes the records of open and of aborted transactions."""


def forwarded_isolation(image: Image, isolation: Isolation) -> dict[str, str]:
    """Return the query parameter for the leader; none while the cluster may have older nodes, which refuse it."""
    return {"isolation": isolation} if image.has_transactions and isolation != READ_COMMITTED else {}


def visible_slice(fetched: Fetched, *, start_offset: int, max_bytes: int, max_records: int) -> tuple[LogSlice, bool]:
    """Return the batches for a reader, at least one if there is one, and whether the fetch has more than it takes.

    Those of transactions lose their producer, so that a client can write them to another topic.
    """
    kept: list[bytearray | memoryview] = []
    for batch in visible_batches(fetched):
        max_bytes -= batch.size_bytes
        if kept and (max_bytes < 0 or max_records <= 0):
            return LogSlice(b"".join(kept), fetched.slice.base_offset, batch.base_offset), True
        max_records -= batch.records_at_least(start_offset)
        kept.append(without_transaction(batch) if batch.is_transactional else batch.buffer)
    return LogSlice(b"".join(kept), fetched.slice.base_offset, fetched.slice.next_offset), max_records < 0
