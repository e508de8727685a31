"""Lets a request wait for the leader's sync, if only that sync keeps acknowledged records from being readable.

With acks=1 a record is acknowledged when it is in the leader's log, but readable only when the leader has synced it and
all in-sync replicas have it (S2, S12). A request for the end of a partition waits for the sync, which takes
milliseconds, so that it includes acknowledged records, as in Kafka. Like Kafka it does not wait for followers.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from broker.async_purgatory import AsyncPurgatory
from broker.errors import OutcomeUnknownError
from broker.replication.replica import Replica

LEADER_SYNC_S_MAX: Final = 5.0
"""The longest wait for the leader's sync. A slower disk is about to fail, and the answer has only synced records."""


async def wait_for_leader_syncs(
    replicas: Iterable[Replica], purgatory: AsyncPurgatory, *, timeout_s: float = LEADER_SYNC_S_MAX
) -> None:
    """Wait at most `timeout_s` for the records that lack only the leader's sync to become readable.

    A partition that this broker no longer leads is not waited for.
    """
    due = [(replica, end) for replica in replicas if (end := replica.end_once_synced) > replica.high_watermark]
    until_s = asyncio.get_running_loop().time() + timeout_s
    for replica, end_offset in due:
        left_ms = (until_s - asyncio.get_running_loop().time()) * 1000
        if replica.high_watermark < end_offset:
            with suppress(OutcomeUnknownError):
                await purgatory.wait_for(replica.high_watermark_key, end_offset, timeout_ms=left_ms)
