"""The controller's part in repairing lost files: it asks the leaders to check the partitions that a sweep has named.

A leader uploads again what its disk still has, and reports the rest in health (`repairs.py`). The controller only
remembers the partitions that are not repaired, so that it can mark them as incomplete in its checkpoints.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection
from typing import Final
from uuid import UUID

from archive.checkpoints import CheckpointGap, GapCause, TopicCopy
from archive.completeness import with_gaps
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.remote.context import Key, RemoteContext
from broker.remote.leaders import Leaders
from wire.errors import RefusedError

CHECK_TIMEOUT_S: Final = 20.0
CALL_GRACE_S: Final = 5.0


class CheckStoredFiles(BrokerCall[list[tuple[UUID, int]]], frozen=True):
    """Ask a leader to check and repair the files of these partitions.

    The answer lists the whole partitions. See `Leaders.check_files`.
    """

    partitions: list[tuple[UUID, int]]


class Losses:
    def __init__(self, context: RemoteContext, leaders: Leaders) -> None:
        self._context = context
        self._unmended: set[Key] = set()
        incoming = context.coordinators.calls.incoming
        incoming.serve(CheckStoredFiles, lambda call: leaders.check_files(call.partitions, CHECK_TIMEOUT_S))

    async def on_sweep(self, lacking: Collection[Key]) -> None:
        self._unmended = set(lacking)
        await self.ask_leaders()

    async def ask_leaders(self) -> None:
        """Ask the leaders to repair the partitions that lack files, and forget those that are whole or deleted.

        If no partition lacks a file, this makes no call.
        """

        async def ask(leader_id: int, keys: list[Key]) -> None:
            try:
                whole = await calls.call(leader_id, CheckStoredFiles(keys), timeout_s=CHECK_TIMEOUT_S + CALL_GRACE_S)
            except (RefusedError, OutcomeUnknownError):
                return  # the next checkpoint asks again
            self._unmended.difference_update(whole)

        calls = self._context.coordinators.calls
        image = self._context.image
        self._unmended = {key for key in self._unmended if image.remote.partition(*key).has_records}
        by_leader: defaultdict[int, list[Key]] = defaultdict(list)
        for key in sorted(self._unmended):
            if (state := image.partition(*key)) is not None and state.leader in image.brokers:
                by_leader[state.leader].append(key)
        await asyncio.gather(*(ask(leader_id, keys) for leader_id, keys in by_leader.items()))

    def noted_in(self, topic: TopicCopy) -> TopicCopy:
        """Return a checkpoint's topic with a gap added for each of its partitions that still lacks a file."""
        if not self._unmended:
            return topic
        lost = [index for index in range(len(topic.partitions)) if (topic.topic_id, index) in self._unmended]
        return (
            with_gaps(topic, [CheckpointGap(partition=index, cause=GapCause.LOST) for index in lost]) if lost else topic
        )
