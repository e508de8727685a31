"""Which commits are older than a cut of their partition's log, and what becomes of them (G4). Pure.

After a cut (`metadata/applying/cut_entries.py`) new records get the offsets of the lost ones. A group whose commit lies
beyond the cut would skip them. The log's end does not reveal such a commit: the log may have grown again, and a client
may commit beyond the end on purpose. So each commit stores the last cut that the coordinator knew when it was made.

A commit is *outdated* if the metadata has a later cut. The coordinator asks the partition's leader for the offset of
that cut (`cut_watch.py`), moves the commit back if it lies beyond, and stores it with that cut, so it moves only once.
"""

from collections import Counter
from collections.abc import Callable
from typing import Final, NamedTuple
from uuid import UUID

from broker.coordination.effects import Now
from broker.groups.offsets import CommittedOffset, TopicPartition
from metadata.image import Image
from wire.identifiers import NO_EPOCH

STALE_POSITIONS_MS: Final = 300_000
"""How long after a cut a consumer may commit a position that it had before: Kafka's `max.poll.interval.ms`.

There must be a limit, because some clients commit one leader epoch for ever, whatever they have read.
"""


class Cut(NamedTuple):
    topic_id: UUID
    partition: int
    leader_epoch: int
    """The first leader epoch after the cut."""


class Move(NamedTuple):
    """A commit that was moved back."""

    group_id: str
    partition: TopicPartition
    from_offset: int
    to_offset: int


class Cuts:
    """What one coordinator knows about cuts. Its driver sets the two callbacks."""

    def __init__(self, image: Callable[[], Image]) -> None:
        self._image = image
        self._recent: dict[Cut, tuple[int, float]] = {}
        """The offset of each cut that was found lately, and until when stale positions are expected."""
        self.due_topics: dict[str, None] = {}
        """The topics of which some group may have an outdated commit."""
        self.restarts: Counter[str] = Counter()
        """By group: how often its consumers had to give up their positions."""
        self.on_due: Callable[[], object] = lambda: None
        self.on_move: Callable[[Move], object] = lambda _: None

    def first_after(self, partition: TopicPartition, leader_epoch: int) -> Cut | None:
        """Return the partition's first cut after this leader epoch, if there is one."""
        topic = self._image().topic(partition.topic)
        if topic is not None:
            for cut_epoch in topic.cuts_of(partition.partition):
                if cut_epoch > leader_epoch:
                    return Cut(topic.topic_id, partition.partition, cut_epoch)
        return None

    def outdating(self, partition: TopicPartition, committed: CommittedOffset | None) -> Cut | None:
        """Return the cut that makes this commit outdated, if there is one."""
        return None if committed is None else self.first_after(partition, committed.cut_epoch)

    def must_wait(self, partition: TopicPartition, committed: CommittedOffset | None) -> bool:
        """Whether the commit is outdated and about to be checked, so that no consumer should start at it.

        That is not so while the partition has no leader. Kafka's clients ask for all their offsets at once, and one
        partition that waits for a lost node must not keep them from reading the others.
        """
        if (cut := self.outdating(partition, committed)) is None:
            return False
        image = self._image()
        return image.leader_of(image.topics[cut.topic_id], cut.partition) is not None

    def mark_due(self, topic: str) -> None:
        self.due_topics[topic] = None
        self.on_due()

    def dated(
        self, group_id: str, partition: TopicPartition, new: CommittedOffset, old: CommittedOffset | None, now: Now
    ) -> CommittedOffset:
        """Return the commit `new`, which replaces `old`, as it is to be stored."""
        topic = self._image().topic(partition.topic)
        if topic is None or not (cut_epochs := topic.cuts_of(partition.partition)):
            return new
        if old is not None and old.cut_epoch < cut_epochs[-1]:
            # The consumers have not given up their positions yet, so the new commit is as outdated as the old one.
            return new._replace(cut_epoch=old.cut_epoch)
        new = new._replace(cut_epoch=cut_epochs[-1])
        if topic.before_forks(partition.partition, new.leader_epoch, new.offset) < new.offset:
            # A take-over has put records with earlier leader epochs behind its cut. Their readers are up to date.
            return new
        # A consumer outside of a group's membership can't be made to give up its position. But if it names the leader
        # epoch of its last record, that shows whether the position is from before the cut.
        cut = None if new.leader_epoch < 0 else self.first_after(partition, new.leader_epoch)
        if cut is not None and cut in self._recent:
            cut_offset, until_ms = self._recent[cut]
            if now.monotonic_ms < until_ms:
                return self.at_most(cut_offset, group_id, partition, new)
        return new

    def learn(self, cut_offsets: dict[Cut, int], now: Now) -> None:
        """Remember the offsets of these cuts for as long as stale positions are expected."""
        recent = {cut: known for cut, known in self._recent.items() if now.monotonic_ms < known[1]}
        until_ms = now.monotonic_ms + STALE_POSITIONS_MS
        self._recent = recent | {cut: (cut_offset, until_ms) for cut, cut_offset in cut_offsets.items()}

    def at_most(
        self, cut_offset: int, group_id: str, partition: TopicPartition, committed: CommittedOffset
    ) -> CommittedOffset:
        """Return a commit from before a cut, moved back to the cut if it lies beyond."""
        if committed.offset <= cut_offset:
            return committed
        self.on_move(Move(group_id, partition, committed.offset, cut_offset))
        return committed._replace(offset=cut_offset, leader_epoch=NO_EPOCH)  # its epoch was that of a lost record
