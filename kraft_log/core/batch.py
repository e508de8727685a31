"""Implements `atomic`: gathers records in memory, and writes them in one request when the `with` block ends."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from kraft_log._hidden_locals import methods_hide_locals
from kraft_log.core.producing.writers import to_entry
from kraft_log.core.runtimes.runtime import Background
from kraft_log.records import Job, Message, Receipt, check_write_schema

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kraft_log.api_types import AtomicBatchRequestEntry
    from kraft_log.core.consuming.member import ClientMember
    from kraft_log.core.producing.writers import Writers


def check_commit(commit: object, consumer_type: type) -> None:
    """Raise TypeError unless the argument `commit` of `atomic` is None or a consumer of the client's kind."""
    if isinstance(commit, Job):
        raise TypeError(
            "a batch can't commit a job, which is done when its function returns: leave out commit. The job may run "
            "twice, so give the jobs that it creates a deduplication_id, or use consume for exactly-once processing."
        )
    if commit is not None and not isinstance(commit, consumer_type):
        raise TypeError(f"commit takes the {consumer_type.__name__} from consume, not this {type(commit).__name__}")


@methods_hide_locals
class OpenBatch:
    """The base of `Batch` and `AsyncBatch`, which gathers the records of an atomic batch."""

    def __init__(self, writers: Writers, member: ClientMember | None) -> None:
        self.is_written: bool = False
        """Whether the batch was written when its block ended.

        It stays False if the block has raised, or if the records of the consumer in `commit` will be delivered again.
        """
        self.receipts: list[Receipt] = []
        """The receipt of each record, in the order of the calls of `send`. It is empty until the batch is written."""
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
        schema: bool | str = False,
    ) -> None:
        """Add a record to the batch, with the arguments of `Client.send`.

            with kraft.atomic() as batch:
                batch.send("mails", "Welcome!", key="alice")
            print(batch.receipts[0].offset)  # 0

        The call sends nothing, so it needs no `await`.
        """
        if self._entries is None:
            raise RuntimeError("a batch takes records only inside its `with` block")
        check_write_schema(schema)
        message = Message(value, key, headers, partition, timestamp)
        self._entries.append(to_entry(topic, message, schema=schema, is_traced=True))

    def _begin(self) -> None:
        if self._member is not None:
            self._member.begin_batch()
        self._entries = []
        self.is_written = False
        self.receipts = []

    async def _end(self, *, is_clean: bool) -> None:
        """Write the gathered records if the block has ended without an exception, and otherwise drop them."""
        entries = self._entries if is_clean else None
        self._entries = None
        if os.getpid() != self._pid:  # a forked child leaves the block too, and the batch is its parent's
            if entries is not None:
                raise RuntimeError("a forked child can't write its parent's batch: create the batch after the fork")
            return
        if self._member is not None:
            answer = await Background(self._member.runtime, self._member.end_batch(entries)).result()
        else:
            answer = None if entries is None else await self._writers.write(entries)
        if answer is not None:
            self.is_written = True
            self.receipts = [
                Receipt(entry["topic_name"], entry["partition_id"], entry["offset"]) for entry in answer["successes"]
            ]
