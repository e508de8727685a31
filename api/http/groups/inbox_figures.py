"""What the lag routes show of an inbox: the parked records and stopped partitions that its commits report."""

from collections.abc import Iterable

from msgspec import UNSET, UnsetType

from api.http.protocol.answers import Answer
from broker.groups.group import Group
from broker.groups.lag.inboxes import age_ms, total_trouble, trouble_of
from broker.groups.lag.watched_group import commit_of
from broker.groups.offsets import TopicPartition
from broker.node import Node
from broker.steps import Pace
from kraft_log.core.inbox.marks import StopCode


class InboxFigures(Answer):
    """What an inbox has said in its last commits. They leave out the partitions whose commit is not the inbox's."""

    parked_count: int
    """How many records wait in the inbox's database. The lag does not count them."""
    failed_count: int
    """How many of the parked records wait for a person."""
    parked_age_ms: int | None
    """The age of the oldest parked record, by the database's clock. Null if there is none, or if it is unknown."""
    stopped_count: int
    """How many partitions have stopped."""
    stop: StopCode | None
    """Why the first of them has stopped, or null.

    `full` means too many parked records, and `recreated` a recreated or restored topic. `deleted` means that unread
    records were deleted. With `lost` and `shortened`, the log has lost records that the inbox had read.
    """
    stopped_age_ms: int | None
    """How long ago it has stopped, by the clock of an instance. Null if none has, or if that is unknown."""
    is_overdue: bool
    """Whether a parked record or a stop has lasted for the group's `consumer.stuck.timeout.ms`."""


async def inbox_figures(
    node: Node, group: Group, partitions: Iterable[TopicPartition], pace: Pace
) -> InboxFigures | UnsetType:
    """Return the figures of these partitions together, or UNSET if no commit has any."""
    if not group.offsets.metadata_length:
        return UNSET
    found = await pace.collect((partition, trouble_of(commit_of(group, partition))) for partition in partitions)
    troubles = {partition: trouble for partition, trouble in found if trouble is not None}
    if not troubles:
        return UNSET
    total = total_trouble(troubles.values())
    wall_ms = node.clock_check.certain_ms()
    overdue = node.coordinators.lag_watch.overdue_inbox_partitions(group.group_id)
    return InboxFigures(
        parked_count=total.parked_count,
        failed_count=total.failed_count,
        parked_age_ms=age_ms(total.parked_since_ms, wall_ms),
        stopped_count=total.stopped_count,
        stop=total.stop,
        stopped_age_ms=age_ms(total.stopped_since_ms, wall_ms),
        is_overdue=any(key in overdue and bool(at.parked_count or at.stop) for key, at in troubles.items()),
    )
