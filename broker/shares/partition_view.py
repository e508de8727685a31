"""What the coordinator knows of a share group in one partition."""

from typing import NamedTuple

from broker.groups.offsets import TopicPartition
from broker.groups.share.state import NOT_STARTED, SharedPartition, ShareState
from broker.shares.calls import ShareProgress


class PartitionView(NamedTuple):
    """The coordinator's view of a share group in one partition: the stored state, and the leader's latest progress."""

    partition: SharedPartition
    state: ShareState
    progress: ShareProgress | None
    """The progress that the partition's leader has reported, or None if it was not asked or did not answer."""

    @property
    def named(self) -> TopicPartition:
        return TopicPartition(self.state.topic_name, self.partition.partition)

    @property
    def end_offset(self) -> int | None:
        return None if self.progress is None else self.progress.end_offset

    @property
    def is_started(self) -> bool:
        return self.start_offset != NOT_STARTED

    @property
    def start_offset(self) -> int:
        """The first unfinished offset; -1 before the group has started here."""
        return self.state.start_offset if self.progress is None else self.progress.start_offset
