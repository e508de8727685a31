"""Decides which commits are older than a log loss in their partition, and how they move back (G4). Pure.

A *log loss* is an event in which a log may have lost committed records (`metadata/applying/log_loss_entries.py`). New
records then get the offsets of the lost records, so a group whose commit lies beyond the loss would skip the new
records. The log's end does not reveal such a commit, because the log may have grown again, and a client may commit
beyond the end on purpose. So each commit stores the last loss that the coordinator knew when the commit was made.

A commit is *outdated* if the metadata has a later loss. The coordinator asks the partition's leader for the offset of
that loss (`log_loss_watch.py`), and moves the commit back if it lies beyond that offset. The commit is then stored with
the later loss, so that it moves only once.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple
from uuid import UUID

from broker.coordination.effects import Now
from broker.groups.offsets import CommittedOffset, TopicPartition
from metadata.image import Image
from wire.identifiers import NO_EPOCH

STALE_POSITIONS_MS: Final = 300_000
"""How long after finding a log loss the coordinator moves back new commits whose leader epoch is from before it.

The value is Kafka's default `max.poll.interval.ms`. There must be a limit, because some clients commit the same leader
epoch for ever, whatever they have read.
"""


class LogLoss(NamedTuple):
    """Names one event in which a partition's log may have lost committed records."""

    topic_id: UUID
    partition: int
    leader_epoch: int
    """The first leader epoch after the loss."""


class Move(NamedTuple):
    """A commit that was moved back."""

    group_id: str
    partition: TopicPartition
    from_offset: int
    to_offset: int


class LogLosses:
    """Finds the outdated commits of one coordinator. The driver sets the callbacks `on_due` and `on_move`."""

    def __init__(self, image: Callable[[], Image]) -> None:
        self._image = image
        self._recent: dict[LogLoss, tuple[int, float]] = {}
        """For each loss that was found lately: its offset, and the time at which `STALE_POSITIONS_MS` ends."""
        self.due_topics: dict[str, None] = {}
        """The topics in which some group may have an outdated commit, and which the driver must check."""
        self.restarts: Counter[str] = Counter()
        """For each group, how often a loss has made its consumers give up their positions. HTTP consumers watch it."""
        self.on_due: Callable[[], object] = lambda: None
        self.on_move: Callable[[Move], object] = lambda _: None

    def first_after(self, partition: TopicPartition, leader_epoch: int) -> LogLoss | None:
        """Return the partition's first log loss after this leader epoch, if there is one."""
        topic = self._image().topic(partition.topic)
        if topic is not None:
            for loss_epoch in topic.loss_epochs_of(partition.partition):
                if loss_epoch > leader_epoch:
                    return LogLoss(topic.topic_id, partition.partition, loss_epoch)
        return None

    def has_any(self, partitions: Iterable[TopicPartition]) -> bool:
        """Whether any topic of these partitions has a log loss. That is rare, and cheaper to ask than `outdating`."""
        topics = map(self._image().topic, {partition.topic for partition in partitions})
        return any(topic is not None and topic.cut_epochs for topic in topics)

    def outdating(self, partition: TopicPartition, committed: CommittedOffset | None) -> LogLoss | None:
        """Return the log loss that makes this commit outdated, if there is one."""
        return None if committed is None else self.first_after(partition, committed.cut_epoch)

    def must_wait(self, partition: TopicPartition, committed: CommittedOffset | None) -> bool:
        """Whether a consumer must wait before it starts at this commit, because the commit may be about to move back.

        That is the case if the commit is outdated and its partition has a leader. Without a leader the consumer does
        not wait: Kafka's clients ask for all their offsets at once, and one partition that waits for a lost node must
        not keep them from reading the other partitions.
        """
        if (loss := self.outdating(partition, committed)) is None:
            return False
        image = self._image()
        return image.leader_of(image.topics[loss.topic_id], loss.partition) is not None

    def mark_due(self, topic: str) -> None:
        self.due_topics[topic] = None
        self.on_due()

    def dated(
        self, group_id: str, partition: TopicPartition, new: CommittedOffset, old: CommittedOffset | None, now: Now
    ) -> CommittedOffset:
        """Return the commit `new` as it must be stored, with the last loss that it accounts for (`cut_epoch`).

        `old` is the commit that `new` replaces. If the leader epoch of `new` shows that its position is from before a
        recent log loss, the offset is also moved back to that loss.
        """
        topic = self._image().topic(partition.topic)
        if topic is None or not (loss_epochs := topic.loss_epochs_of(partition.partition)):
            return new
        if old is not None and old.cut_epoch < loss_epochs[-1]:
            # The consumers have not given up their positions yet, so the new commit is as outdated as the old one.
            return new._replace(cut_epoch=old.cut_epoch)
        new = new._replace(cut_epoch=loss_epochs[-1])
        if topic.before_forks(partition.partition, new.leader_epoch, new.offset) < new.offset:
            # A take-over has put records with earlier leader epochs after its loss. A reader of those records commits
            # such an epoch although its position is up to date, so the check below must not move it back.
            return new
        # A consumer outside of a group's membership can't be made to give up its position. But if it names the leader
        # epoch of its last record, that shows whether the position is from before the loss.
        loss = None if new.leader_epoch < 0 else self.first_after(partition, new.leader_epoch)
        if loss is not None and loss in self._recent:
            loss_offset, until_ms = self._recent[loss]
            if now.monotonic_ms < until_ms:
                return self.at_most(loss_offset, group_id, partition, new)
        return new

    def learn(self, loss_offsets: dict[LogLoss, int], now: Now) -> None:
        """Remember the offsets of these losses for `STALE_POSITIONS_MS`, so that `dated` can move late commits back."""
        recent = {loss: known for loss, known in self._recent.items() if now.monotonic_ms < known[1]}
        until_ms = now.monotonic_ms + STALE_POSITIONS_MS
        self._recent = recent | {loss: (loss_offset, until_ms) for loss, loss_offset in loss_offsets.items()}

    def at_most(
        self, loss_offset: int, group_id: str, partition: TopicPartition, committed: CommittedOffset
    ) -> CommittedOffset:
        """Return the commit with its offset limited to `loss_offset`, and call `on_move` if that moves it back."""
        if committed.offset <= loss_offset:
            return committed
        self.on_move(Move(group_id, partition, committed.offset, loss_offset))
        return committed._replace(offset=loss_offset, leader_epoch=NO_EPOCH)  # its epoch was that of a lost record
