"""Moves the commits of this broker's groups back after a log loss (G4). This is the driver of `log_losses.py`.

The watch sleeps until a coordinator has an outdated commit. Then it asks the partition's leader for the offset of the
loss, and has the coordinator move the commit. It repeats the question until a leader answers. Each move is logged, and
health names the group.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from msgspec import structs

from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.groups.log_losses import LogLoss, Move
from broker.replication.epoch_search import find_epoch_end
from broker.steps import Pace, gather
from metadata.broker_reports import MOVED_NAMED_MAX, MovedGroup
from runtime.background.backoff import Backoff, wait_for_event
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from broker.calls.broker_calls import BrokerCalls
    from broker.coordination.effects import Now
    from broker.groups.coordinator import GroupCoordinator
    from broker.groups.host import GroupHost
    from broker.groups.shard import GroupShard
    from broker.node_context import NodeContext
    from metadata.image import Image

FIRST_PAUSE_S: Final = 0.05
LONGEST_PAUSE_S: Final = 2.0
SEARCH_S: Final = 4.0
"""How long a leader searches the store for log losses before it answers. It is well below the timeout of a call."""
GROUP_ID_SHOWN_MAX: Final = 255
NOTICE_MS: Final = 3_600_000
"""How long health names a group after a commit of that group was last moved back."""


class FindCuts(BrokerCall[list[int | None]], frozen=True):
    """Asks a broker for the offset of each log loss.

    The answer has None for a loss whose partition the broker does not lead.
    """

    cuts: list[LogLoss]


async def ask_for_loss_offsets(image: Image, calls: BrokerCalls, losses: Iterable[LogLoss]) -> dict[LogLoss, int]:
    """Ask the partitions' leaders for the offsets of these log losses. The result lacks the unanswered ones."""
    by_leader = dict[int, list[LogLoss]]()
    loss_offsets = dict[LogLoss, int]()
    for loss in losses:
        topic = image.topics.get(loss.topic_id)
        if topic is not None and (leader := image.leader_of(topic, loss.partition)) is not None:
            by_leader.setdefault(leader.broker_id, []).append(loss)

    async def ask(broker_id: int) -> None:
        with suppress(RefusedError, OutcomeUnknownError):
            answers = zip(
                by_leader[broker_id], await calls.call(broker_id, FindCuts(by_leader[broker_id])), strict=True
            )
            loss_offsets.update((loss, offset) for loss, offset in answers if offset is not None)

    await gather(map(ask, by_leader))
    return loss_offsets


class LogLossWatch:
    """Checks the outdated commits of this broker's coordinators, and answers `FindCuts` for the logs that it leads."""

    def __init__(self, node: NodeContext, groups: GroupHost, calls: BrokerCalls) -> None:
        self._node = node
        self._groups = groups
        self._calls = calls
        self._is_due = asyncio.Event()
        self._moved: dict[str, tuple[MovedGroup, float]] = {}
        """For each group whose commits were moved back: its report for health, and the time of the last move."""
        groups.on_loss_due = self._is_due.set
        groups.on_move = self._on_move
        calls.incoming.serve(FindCuts, self._find_loss_offsets)

    async def run(self) -> None:
        """Check outdated commits until cancelled."""
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        while True:
            if self._due_shards():
                await wait_for_event(self._is_due, backoff.take_s())
            else:
                backoff.reset()
                await wait_for_event(self._is_due, None)
            await gather(map(self._check, self._due_shards()))

    def _due_shards(self) -> list[GroupShard]:
        return [shard for shard in self._groups.loaded_shards() if shard.offsets.log_losses.due_topics]

    async def _check(self, shard: GroupShard) -> None:
        """Find the outdated commits of one coordinator, ask the leaders for the losses, and move the commits back.

        A topic stays in `due_topics` until a pass finds no outdated commit in it, so that a failed attempt is repeated.
        """
        pace = Pace()
        losses = shard.offsets.log_losses
        topics, losses.due_topics = losses.due_topics, {}
        outdated: dict[str, dict[LogLoss, None]] = {}
        for topic in topics:
            for group_id in shard.offsets.groups_of(topic):
                for loss in shard.offsets.outdated(group_id, [topic]).values():
                    outdated.setdefault(group_id, {})[loss] = losses.due_topics[topic] = None
                await pace.pause_if_due()
        wanted = {loss: None for of_group in outdated.values() for loss in of_group}
        loss_offsets = await ask_for_loss_offsets(self._node.image, self._calls, wanted)
        losses.learn(loss_offsets, shard.now())
        for group_id, of_group in outdated.items():
            group = shard.groups.get(group_id)
            if not shard.leads or group is None or loss_offsets.keys().isdisjoint(of_group):
                continue
            # A group with members waits until its log accepts writes. If the log refused the members' removal, a group
            # of KIP-848 would take them back, and they could commit their positions from before the loss.
            if not group.members or shard.can_write():
                shard.execute(partial(_move_to_losses, group_id, loss_offsets))
            await pace.pause_if_due()

    async def _find_loss_offsets(self, call: FindCuts) -> list[int | None]:
        pace = Pace()
        offsets = list[int | None]()
        # The caller asks again for the losses that get no answer, and a download from the store goes on meanwhile.
        with suppress(TimeoutError):
            async with asyncio.timeout(SEARCH_S):
                for loss in call.cuts:
                    offsets.append(await self._offset_of(loss))
                    await pace.pause_if_due()
        return offsets + [None] * (len(call.cuts) - len(offsets))

    async def _offset_of(self, loss: LogLoss) -> int | None:
        """Return the offset of the loss in this broker's log, or None if this broker can't answer as the leader.

        From that offset on, the log has only records that no group had read before the loss.
        """
        try:
            replica = self._node.replica(loss.topic_id, loss.partition)
            if replica.leader_epoch < loss.leader_epoch:  # it does not lead, or its image lacks the loss
                return None
            end_offset = await find_epoch_end(replica, loss.leader_epoch - 1)
        except RefusedError:
            return None
        topic = self._node.image.topics.get(loss.topic_id)
        return None if topic is None else topic.before_forks(loss.partition, loss.leader_epoch - 1, end_offset)

    def _on_move(self, move: Move) -> None:
        """Log that a commit was moved back, and note the group for health."""
        group_id = move.group_id
        partition = f"{move.partition.topic}-{move.partition.partition}"
        logger().warning(
            "commit moved back to a cut",
            group=group_id,
            partition=partition,
            from_offset=move.from_offset,
            to_offset=move.to_offset,
        )
        if (known := self._moved.get(group_id)) is None:
            report = MovedGroup(group_id[:GROUP_ID_SHOWN_MAX], partition, move.from_offset, move.to_offset)
        else:
            report = structs.replace(known[0], has_more=known[0].has_more or partition != known[0].partition)
        self._moved[group_id] = report, self._node.clock.monotonic_ms()

    def moved_groups(self) -> tuple[MovedGroup, ...]:
        """Return the groups whose commits were moved within the last hour, for this broker's heartbeat."""
        since_ms = self._node.clock.monotonic_ms() - NOTICE_MS
        self._moved = {group_id: known for group_id, known in self._moved.items() if known[1] > since_ms}
        return tuple(report for report, _ in islice(self._moved.values(), MOVED_NAMED_MAX))


def _move_to_losses(group_id: str, loss_offsets: dict[LogLoss, int], core: GroupCoordinator, now: Now) -> None:
    core.move_to_losses(group_id, loss_offsets, now)
