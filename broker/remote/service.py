"""All parts of a node that use the cluster's store: built, started and stopped together."""

import shlex
from collections.abc import Callable

from broker.remote.checkpoints import Checkpoints
from broker.remote.context import RemoteContext
from broker.remote.forgotten import ForgottenRecords
from broker.remote.index_files import IndexFiles
from broker.remote.leaders import Leaders
from broker.remote.ownership import Ownership
from broker.remote.reads import TieredReads
from broker.remote.searches import TieredSearches
from broker.remote.take_over import TakeOver, TakeOverPlan, marked_topics
from metadata.bounds import MAX_MESSAGE_CHARACTERS
from metadata.broker_reports import StoreReport
from metadata.delta import Delta
from metadata.image import Image
from metadata.remote.topic_rules import DAMAGED_SOURCE, TAKE_OVER_MARK


class StoreService:
    """Owns the parts of tiered storage on one node, and runs their background loops.

    The loops for ownership, uploads and checkpoints rest while `is_used` returns False. Used on the node's loop.
    """

    def __init__(self, context: RemoteContext, *, is_used: Callable[[], bool]) -> None:
        self._context = context
        self._is_used = is_used
        self._tasks = tasks = context.node.tasks.child()
        self.ownership = Ownership(context, on_owned=self._on_owned)
        index = IndexFiles(self.ownership, tasks, context.node.clock.wall_ms)
        self.reads = TieredReads(context, index, tasks)
        self.searches = TieredSearches(context, index, self.reads)
        self.leaders = Leaders(context, self.ownership, index, tasks)
        self.checkpoints = Checkpoints(context, self.ownership, self.leaders, tasks)
        self.forgotten = ForgottenRecords(context, self.ownership)
        self._checkpoint = context.image.remote.checkpoint
        self._was_used = False
        self._find_marked_topics(context.image)
        tasks.start(self.ownership.run(is_used), "ownership of the store")
        tasks.start(self.leaders.run(is_used), "stored partitions")
        tasks.start(self.leaders.commits.run(), "commits of manifests")
        tasks.start(self.checkpoints.run(is_used), "checkpoints")
        tasks.start(self.forgotten.run(), "search for forgotten records")

    def on_image_change(self, image: Image, delta: Delta) -> None:
        was_used, self._was_used = self._was_used, self._is_used()
        if self._was_used and not was_used:
            self.leaders.check_soon()
            self.checkpoints.check_soon()
            self.ownership.check_soon()
        if image.remote.checkpoint != self._checkpoint:
            self._checkpoint = image.remote.checkpoint
            self.checkpoints.on_checkpoint()
            self.ownership.check_soon()
        if delta.remote_changed or delta.changed_configs:
            self.forgotten.on_image_change()
        if delta.created_topics or delta.changed_configs or delta.deleted_topics:
            self._find_marked_topics(image)

    def _find_marked_topics(self, image: Image) -> None:
        self._unopened = marked_topics(image, TAKE_OVER_MARK)
        self._damaged = marked_topics(image, DAMAGED_SOURCE)

    def _on_owned(self) -> None:
        self.leaders.check_soon()

    def take_over(self, plan: TakeOverPlan) -> TakeOver:
        return TakeOver(self._context, self.ownership, plan)

    def report(self) -> StoreReport:
        """Return this broker's report on the store for health: waiting bytes, troubles and notices."""
        troubles = [*self.leaders.troubles(), *self.checkpoints.troubles.values()]
        if self._unopened and self.ownership.is_owner and self._context.controller.is_active:
            others = f" and {len(self._unopened) - 1} more topics" if len(self._unopened) > 1 else ""
            troubles.append(
                f"a take-over is not finished, so clients can't write to {self._unopened[0]}{others}: unless it still "
                f"runs, run `kraft restore {shlex.quote(self.ownership.store.url)} --take-over`"
            )
        if (forgotten := self.forgotten.trouble) is not None:
            troubles.append(forgotten)
        # If the node can't use the store at all, that explains the troubles above, so it replaces them.
        if self.ownership.trouble is not None:
            troubles = [f"nothing is uploaded and no disk is freed: {self.ownership.trouble}"]
        if self.reads.trouble is not None:
            troubles.append(self.reads.trouble)
        notices = []
        if self._damaged and self._context.controller.is_active:
            others = f" and of {len(self._damaged) - 1} more topics" if len(self._damaged) > 1 else ""
            notices.append(
                f"a take-over could not copy the records of {self._damaged[0]}{others}, because a file in remote "
                f"storage is damaged. Such a topic is read-only, and `kraft topic delete {self._damaged[0]}` removes it"
            )
        if count := self.checkpoints.foreign_count:
            notices.append(
                f"remote storage has {count} files that were written before a take-over or a recovery, after the last "
                "checkpoint of that time; no reader gets their records, and they are deleted only with their topic"
            )
        return StoreReport(
            broker_id=self._context.node.broker_id,
            waiting_bytes=self.leaders.waiting_bytes,
            troubles=tuple(map(_as_message, troubles)),
            notices=tuple(notices),
        )

    async def close(self) -> None:
        await self._tasks.close()
        self.leaders.uploads.close()


def _as_message(text: str) -> str:
    """Return the text as valid UTF-8 that is short enough for a heartbeat. A path in the text may not be UTF-8."""
    return text.encode(errors="replace").decode()[:MAX_MESSAGE_CHARACTERS]
