"""`atomic`: gathers records in memory, and writes them when the block ends."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from kraft_log.core.runtime import Background
from kraft_log.core.writers import to_entry
from kraft_log.records import Message, Receipt

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kraft_log.api_types import AtomicBatchRequestEntry
    from kraft_log.core.member import Member
    from kraft_log.core.writers import Writers


class OpenBatch:
    """What `Batch` and `AsyncBatch` share."""

    def __init__(self, writers: Writers, member: Member | None) -> None:
        self.is_written = False
        """True after the block, unless it has raised or the consumer's records have gone to another member."""
        self.receipts: list[Receipt] = []
        """After the block: one for each record, in their order."""
        self._writers = writers
        self._member = member
        self._pid = os.getpid()
        self._entries: list[AtomicBatchRequestEntry] | None = None

    def send(
        self,
        topic: str,
        value: object,
        *,
        key: object = None,
        headers: Mapping[str, object] | None = None,
        partition: int | None = None,
        timestamp: int | None = None,
        schema: bool = False,
    ) -> None:
        """Add a record, with the arguments of `Client.send`. It waits for nothing, so it needs no `await`."""
        if self._entries is None:
            raise RuntimeError("a batch takes records only inside its `with` block")
        self._entries.append(to_entry(topic, Message(value, key, headers, partition, timestamp), schema=schema))

    def _begin(self) -> None:
        if self._member is not None:
            self._member.begin_batch()
        self._entries, self.is_written, self.receipts = [], False, []

    async def _end(self, *, is_clean: bool) -> None:
        entries, self._entries = self._entries if is_clean else None, None
        if os.getpid() != self._pid:  # a forked child leaves the block too, and the batch is its parent's
            if entries is not None:
                raise RuntimeError("a batch is written by the process that has made it, and not by a forked child")
            return
        if self._member is not None:
            answer = await Background(self._member.session.runtime, self._member.end_batch(entries)).result()
        else:
            answer = None if entries is None else await self._writers.write(entries)
        if answer is not None:
            self.is_written = True
            self.receipts = [
                Receipt(entry["topic_name"], entry["partition_id"], entry["offset"]) for entry in answer["successes"]
            ]
