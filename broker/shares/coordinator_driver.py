"""Serves the requests of leaders, members and operators to the share groups that this broker coordinates.

It drives `ShareCoordinator`, and every few seconds asks the leaders of all partitions for their progress. That question
also makes new leaders open their queues, so that locks end and dead letters are copied while no worker runs. Methods
raise RefusedError or OutcomeUnknownError.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Final
from uuid import UUID

from broker.access.audit import REQUESTER
from broker.access.identity import Identity
from broker.calls.messages import Answer, BrokerCall
from broker.coordination.effects import Call, Now
from broker.coordination.shard import not_coordinator
from broker.errors import OutcomeUnknownError
from broker.groups.host import OFFSETS_TOPIC
from broker.groups.mirrored_offsets import PresentOffset, is_mirror, takes_copy
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.groups.shard import GroupShard
from broker.groups.share.coordinator import (
    Heartbeat,
    PlannedReset,
    Result,
    ShareAnswer,
    ShareCoordinator,
    check_not_trimmed,
)
from broker.groups.share.group import ShareGroup
from broker.groups.share.settings import Presets
from broker.groups.share.state import NOT_COPIED, NOT_STARTED, SET_HERE, Opened, SharedPartition, ShareState
from broker.now_or_later import NowOrLater, result_of, then
from broker.shares.admin.unread_topics import UnreadTopics
from broker.shares.admin.unwritten_letters import (
    LETTERS_POLL_S,
    LETTERS_WAIT_S,
    LostLetters,
    check_letters_written,
    dying_counts,
    has_dying_jobs,
)
from broker.shares.calls import (
    DropShares,
    EnlistWorkers,
    Grant,
    InspectedShare,
    InspectShares,
    OpenShare,
    SaveShares,
    ShareProgress,
    TakePermits,
    WorkerName,
)
from broker.shares.context import ShareContext
from broker.shares.partition_view import PartitionView
from broker.shares.rate_limit import PORTION_MS, PermitBucket
from broker.steps import Pace
from metadata.requests import AlterConfigsRequest, ConfigChange
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_GENERATION, NO_MEMBER
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatResponse

WATCH_S: Final = 5.0
WATCH_PAUSE_FACTOR: Final = 20
LEADER_S: Final = 3.0
"""How long the coordinator waits for a leader's answer. Without it, only the partitions' stored states are known."""
FORMER_SEGMENT_BYTES: Final = str(100 * 2**20)
"""The size that earlier releases gave the segments of the offsets topic."""


Change = Callable[[ShareCoordinator, Now], Result]


class ShareCoordinatorDriver:
    """Runs requests in the `ShareCoordinator` of the group's shard, and awaits their commit.

    Used on the node's loop.
    """

    def __init__(self, context: ShareContext) -> None:
        self.watched: list[tuple[GroupShard, ShareGroup, list[PartitionView]]] = []
        """Each share group with the views of its partitions, as of the last round of `watch`. The metrics read it."""
        self.lost_letters = LostLetters()
        self.unread_topics = UnreadTopics()
        self._context = context
        self._groups = context.groups
        self._starting: set[str] = set()
        self._buckets: dict[str, PermitBucket] = {}
        context.tasks.start(self._watch_regularly(), "watch of share groups")

    def group(self, group_id: str) -> ShareGroup:
        """Return the share group. Raises GROUP_ID_NOT_FOUND if there is none, and as `GroupHost.shard` does."""
        return self._groups.shard(group_id).core.shares.require(group_id)

    def _ask(self, group_id: str, change: Change[Result]) -> NowOrLater[ShareAnswer[Result]]:
        """Run `change` in the group's core; the answer comes when the log has committed it."""
        shard = self._groups.shard(group_id)
        shares = shard.core.shares
        call: Call[ShareAnswer[Result]] = Call()
        answer = shard.ask(group_id, call, lambda _, now: shares.answer_when_committed(call, change, now))
        while shares.unstarted and not shard.is_dropped:
            if (unstarted := shares.unstarted.popitem()[0]) not in self._starting:
                self._context.tasks.start(self._start(shard, unstarted), "start of queues")
                self._starting.add(unstarted)
        return answer

    def _position(self, group_id: str) -> int:
        """Return the end offset of the coordinator's log, from which new epochs are taken so that none repeats."""
        return self._groups.shard(group_id).replica.log.log_end_offset

    # ---- members

    def heartbeat(self, heartbeat: Heartbeat) -> NowOrLater[ShareGroupHeartbeatResponse]:
        """Handle a member's heartbeat. A refusal is returned as the error code of the response, and is not raised."""
        try:
            answer = self._ask(heartbeat.request.group_id, lambda core, now: core.heartbeat(heartbeat, now))
        except RefusedError as refused:
            return _heartbeat_response(refused)
        return then(answer, _heartbeat_response)

    async def _start(self, shard: GroupShard, group_id: str) -> None:
        """Have the leaders choose where the group starts in its new partitions."""
        try:
            if (group := shard.core.shares.groups.get(group_id)) is not None:
                await self._inspect([(shard, group)], is_wanted=lambda state: state.next_offset == NOT_STARTED)
        finally:
            self._starting.discard(group_id)

    # ---- calls of other brokers

    async def open(self, call: OpenShare) -> Opened:
        group_id = call.group_id
        leader = (call.quorum_id, call.leader_epoch)
        position = self._position(call.group_id)
        answer = self._ask(group_id, lambda core, _: core.open(group_id, call.partition, leader, position))
        return await _result(answer)

    async def save(self, call: SaveShares) -> list[bool]:
        answer = self._ask(call.group_id, lambda core, now: core.save(call.group_id, call.shares, call.bases, now))
        return await _result(answer)

    async def grant(self, call: TakePermits) -> Grant:
        """Give a leader permits, once the writes so far are committed.

        Deliveries wait for those writes. So permits that were given out during a stall would all be used at its end.
        """
        group_id = call.group_id
        presets = await _result(self._ask(group_id, lambda core, _: core.require(group_id).presets))
        if (rate_per_s := self._context.settings_of_group(group_id, presets).rate_per_s) is None:
            return Grant(0, PORTION_MS)  # one of the two nodes has yet to apply a change of the setting
        bucket = self._buckets.get(group_id) or self._buckets.setdefault(group_id, PermitBucket())
        now_ms = self._context.node.clock.monotonic_ms()
        return bucket.take(call.broker_id, call.count, rate_per_s=rate_per_s, now_ms=now_ms)

    async def enlist(self, call: EnlistWorkers) -> Presets | None:
        group_id = call.group_id
        topic_ids = call.topic_ids

        def step(core: ShareCoordinator, now: Now) -> tuple[Presets | None, bool]:
            return core.enlist(group_id, topic_ids, call.presets, now), core.is_enlisted(group_id, topic_ids)

        while True:
            presets, is_complete = await _result(self._ask(group_id, step))
            if presets is None or is_complete:
                return presets
            await asyncio.sleep(0)  # with relaxed flush settings, the step was committed without a pause

    # ---- operators

    async def inspect(self, group_id: str) -> list[PartitionView]:
        """Ask the leaders for the group's progress, and return a view of each partition whose topic exists.

        The views are ordered by topic and partition.
        """
        shard = self._groups.shard(group_id)
        (views,) = await self._inspect([(shard, group := self.group(group_id))])
        if shard.is_dropped:
            raise not_coordinator()
        await _note_progress(group, views, Pace())
        return views

    async def inspect_all(
        self, groups: list[tuple[GroupShard, ShareGroup]], *, asks_leaders: bool
    ) -> list[list[PartitionView]]:
        """Return the views of several groups, with one call to each leader, or from the stored states alone."""
        return await self._inspect(groups, lambda _: asks_leaders)

    async def check_unused(self, group_id: str) -> None:
        """Raise NON_EMPTY_GROUP if the group has members or HTTP workers."""
        shard = self._groups.shard(group_id)
        if (group := shard.core.shares.groups.get(group_id)) is not None and not len(group.members):
            await self._inspect([(shard, group)])
        if shard.is_dropped:
            raise not_coordinator()
        shard.core.shares.check_unused(group_id, shard.now())

    async def reset(
        self,
        group_id: str,
        offsets: Mapping[SharedPartition, int],
        requester: Identity | None,
        *,
        skipping: Collection[SharedPartition] = (),
        check: Callable[[], None] = lambda: None,
    ) -> None:
        """Make the group start again at these offsets. The group is created if it does not exist.

        The partitions in `skipping` only finish the jobs before their offsets. `check` is called in the same step of
        the loop as the change, and can refuse it with RefusedError.
        """
        image = self._context.node.image
        states = {}
        pace = Pace()
        for partition, offset in offsets.items():
            await pace.pause_if_due()
            topic = image.topics.get(partition.topic_id)
            is_own = topic is not None and is_mirror(image, topic.name)
            states[partition] = ShareState(next_offset=offset, copied_offset=SET_HERE if is_own else NOT_COPIED)
        await self.restore(group_id, states, requester, None, keeps_letters=True, skipping=skipping, check=check)

    async def check_reset(
        self, group_id: str, offsets: Mapping[SharedPartition, int], *, skipping: Collection[SharedPartition]
    ) -> None:
        """Raise as `reset` would, but change nothing."""
        await self._let_leaders_finish(group_id, offsets)
        shard = self._groups.shard(group_id)
        self._check_change(shard.core.shares, group_id, offsets, shard.now())
        if (group := shard.core.shares.groups.get(group_id)) is not None:
            for partition in offsets.keys() - skipping:
                check_not_trimmed(group.state_of(partition), partition.partition, offsets[partition])

    async def copy_starts(
        self,
        group_id: str,
        offsets: Mapping[SharedPartition, int],
        guesses: Collection[SharedPartition],
        requester: Identity | None,
    ) -> dict[SharedPartition, PresentOffset]:
        """Set the group's start offsets to the offsets that a mirror has copied, by the rules of `mirrored_offsets.py`.

        The offset of a partition in `guesses` is used only if the group has no offset there yet. Return the group's
        offsets afterwards.
        """

        def is_kept(group: ShareGroup, partition: SharedPartition) -> bool:
            return not takes_copy(_present_start(group, partition), offsets[partition], is_guess=partition in guesses)

        # With a sequence above 0 the group counts as having run, so records that are gone count as expired.
        states = {
            partition: ShareState(sequence=int(partition not in guesses), next_offset=offset, copied_offset=offset)
            for partition, offset in offsets.items()
        }
        await self.restore(group_id, states, requester, None, only_forward=True, is_kept=is_kept)
        group = self.group(group_id)
        return {partition: start for partition in offsets if (start := _present_start(group, partition)) is not None}

    async def copy_states(
        self, group_id: str, states: Mapping[SharedPartition, ShareState], requester: Identity | None
    ) -> None:
        """Give the group the whole states of a mirror's source, unless it has its own or is ahead of them (M4).

        A start may move back, to a job that is unfinished at the source again because its dead letter was retried.
        """

        def is_kept(group: ShareGroup, partition: SharedPartition) -> bool:
            present = _present_start(group, partition)
            return present is not None and (present.is_own or present.offset > states[partition].next_offset)

        await self.restore(group_id, states, requester, None, is_kept=is_kept)

    async def restore(
        self,
        group_id: str,
        states: Mapping[SharedPartition, ShareState],
        requester: Identity | None,
        presets: Presets | None,
        *,
        keeps_letters: bool = False,
        only_forward: bool = False,
        is_kept: Callable[[ShareGroup, SharedPartition], bool] | None = None,
        skipping: Collection[SharedPartition] = (),
        check: Callable[[], None] = lambda: None,
    ) -> None:
        """Replace the group's states in these partitions, as `ShareCoordinator.reset` describes.

        With `only_forward`, a partition keeps its state if the group has already reached the new start offset (M4).
        So does one for which `is_kept` returns True. With `keeps_letters`, the change waits for unwritten dead letters.
        `skipping` and `check` are those of `reset`.
        """
        topics = self._context.node.image.topics
        pace = Pace()
        named = await pace.collect(
            (TopicPartition(topics[key].name, index), CommittedOffset(state.start_offset))
            for (key, index), state in states.items()
            if key in topics
        )
        commit = OffsetsToCommit(group_id, NO_MEMBER, None, NO_GENERATION, dict(named))
        shares = self._groups.shard(group_id).core.shares
        position = self._position(group_id)
        plans = dict(
            await pace.collect(
                (partition, shares.plan_reset(group_id, partition, state, position, is_skip=partition in skipping))
                for partition, state in states.items()
            )
        )

        old = dict(await pace.collect(_start_offsets(shares.groups.get(group_id), states)))

        def reset(core: ShareCoordinator, now: Now) -> None:
            check()
            if core is not shares:  # another broker has coordinated meanwhile, and may have given out later epochs
                for partition, state in states.items():
                    is_skip = partition in skipping
                    plans[partition] = core.plan_reset(
                        group_id, partition, state, self._position(group_id), is_skip=is_skip
                    )
            chosen = plans
            group = core.groups.get(group_id)
            if only_forward and group is not None:
                chosen = _forward_plans(group, chosen)
            if is_kept is not None and group is not None:
                chosen = {partition: plan for partition, plan in chosen.items() if not is_kept(group, partition)}
            core.reset(group_id, chosen, presets, self._position(group_id), now)

        series = "only forward" if only_forward else None  # a mirror sends one every second
        await self._change(
            group_id,
            reset,
            lambda code: self._groups.audit.commit(code, commit, old, requester, series=series),
            replaced=states if keeps_letters else (),
        )
        # Have the leaders open the new states. If this broker has stopped coordinating, its successor does that.
        with suppress(RefusedError):
            await self.inspect(group_id)

    async def delete_topics(self, group_id: str, topic_ids: Collection[UUID], requester: Identity | None) -> None:
        """Delete the group's states in these topics, and have the leaders close those queues."""
        partitions = [
            partition for partition, _ in self.group(group_id).partitions() if partition.topic_id in topic_ids
        ]
        old = dict(_start_offsets(self.group(group_id), partitions))
        await self._change(
            group_id,
            lambda core, now: core.delete_topics(group_id, topic_ids, now),
            lambda code: self._groups.audit.delete_offsets(code, group_id, old.keys(), old, requester),
            replaced=partitions,
        )
        await self._drop(group_id, partitions)

    async def delete(self, group_id: str, requester: Identity | None) -> None:
        partitions = [partition for partition, _ in self.group(group_id).partitions()]
        old = dict(_start_offsets(self.group(group_id), partitions))
        await self._change(
            group_id,
            lambda core, now: core.delete(group_id, now),
            lambda code: self._groups.audit.delete_group(code, group_id, old, requester),
            replaced=partitions,
        )
        await self._drop(group_id, partitions)

    async def _change(
        self,
        group_id: str,
        change: Change[None],
        audit: Callable[[NowOrLater[ErrorCode]], None],
        *,
        replaced: Collection[SharedPartition],
    ) -> None:
        """Run and audit an operator's change, which the core refuses while the group has members or HTTP workers.

        It is also refused while jobs in the `replaced` partitions wait for their dead letters (Q2).
        """
        node = self._context.node

        def checked_change(core: ShareCoordinator, now: Now) -> None:
            self._check_change(core, group_id, replaced, now)
            if (group := core.groups.get(group_id)) is not None:
                self.lost_letters.note(group, node.image.topics, now.monotonic_ms)
            change(core, now)

        await self._let_leaders_finish(group_id, replaced)
        # A change of thousands of partitions gets an iteration of the loop to itself.
        await asyncio.sleep(0)
        shard = self._groups.shard(group_id)
        position = self._position(group_id)
        answer = self._ask(group_id, checked_change)
        has_written = shard.replica.log.log_end_offset > position
        audit(then(answer, _code_of))
        await _result(answer)
        # Without a write, nothing proves that this broker still coordinates the group. A successor may have the state
        # that the change was meant for (S23).
        if not has_written:
            await shard.confirm()

    def _check_change(
        self, core: ShareCoordinator, group_id: str, replaced: Collection[SharedPartition], now: Now
    ) -> None:
        core.check_unused(group_id, now)
        group = core.groups.get(group_id)
        if group is not None and self._has_dead_letters(group):
            check_letters_written(group, replaced, self._context.node.image)

    async def _let_leaders_finish(self, group_id: str, replaced: Collection[SharedPartition]) -> None:
        """Get the leaders' latest reports, and let them write their dead letters. `_check_change` then decides."""
        with suppress(RefusedError):
            await self.check_unused(group_id)
            await self._wait_for_letters(self.group(group_id), replaced)

    async def _wait_for_letters(self, group: ShareGroup, partitions: Iterable[SharedPartition]) -> None:
        """Wait until no job in these partitions waits for its dead letter, but at most for `LETTERS_WAIT_S`."""
        node = self._context.node
        dying = dying_counts(group, partitions, node.image)
        deadline_s = node.loop.time() + LETTERS_WAIT_S
        while dying and self._has_dead_letters(group) and node.loop.time() < deadline_s:
            await asyncio.sleep(LETTERS_POLL_S)
            # A new leader opens its queue, and so writes the letters, only when it is asked.
            await self._inspect([(self._groups.shard(group.group_id), group)], is_wanted=has_dying_jobs)
            dying = dying_counts(group, dying, node.image)

    def _has_dead_letters(self, group: ShareGroup) -> bool:
        return bool(self._context.settings_of_group(group.group_id, group.presets).dead_letter_topic)

    async def _drop(self, group_id: str, partitions: list[SharedPartition]) -> None:
        """Ask the leaders to close the queues of deleted states.

        A leader that misses the call is fenced when it writes.
        """
        with suppress(RefusedError):
            epoch = self._position(group_id)
            by_leader = dict[int, list[SharedPartition]]()
            for partition in partitions:
                if (leader_id := self._leader_of(partition)) is not None:
                    by_leader.setdefault(leader_id, []).append(partition)
            await asyncio.gather(*(self._call(at, DropShares(group_id, own, epoch)) for at, own in by_leader.items()))

    # ---- leaders

    def _leader_of(self, partition: SharedPartition) -> int | None:
        image = self._context.node.image
        if image.partition(*partition) is None:
            return None
        leader = image.leader_of(image.topics[partition.topic_id], partition.partition)
        return None if leader is None else leader.broker_id

    async def _call(self, broker_id: int, call: BrokerCall[Answer]) -> Answer | None:
        """Send a call to a leader and return its answer, or None if the call fails or takes longer than `LEADER_S`."""
        with suppress(RefusedError, OutcomeUnknownError, TimeoutError):
            async with asyncio.timeout(LEADER_S):
                return await self._context.calls.call(broker_id, call)
        return None

    async def _inspect(
        self, groups: list[tuple[GroupShard, ShareGroup]], is_wanted: Callable[[ShareState], bool] = lambda _: True
    ) -> list[list[PartitionView]]:
        """Return the views of each group's partitions, after asking every leader for its progress in one call.

        Only partitions whose state passes `is_wanted` are asked about.
        """
        pace = Pace()
        by_leader = dict[int, list[InspectedShare]]()
        for shard, group in groups:
            for partition, state in _partitions_of(shard, group):
                if pace.is_due:
                    await pace.pause_if_due()
                # Opening a queue chooses where the group starts, which depends on the presets. So a partition without a
                # start stays unopened until the group's first worker has brought the presets.
                may_open = group.presets is not None or state.next_offset != NOT_STARTED
                if may_open and is_wanted(state) and (leader_id := self._leader_of(partition)) is not None:
                    share = InspectedShare(group.group_id, partition, state.epoch, group.presets)
                    by_leader.setdefault(leader_id, []).append(share)
            await pace.pause_if_due()
        answers = await asyncio.gather(*(self._call(at, InspectShares(own)) for at, own in by_leader.items()))
        found: dict[tuple[str, SharedPartition], ShareProgress | None] = {}
        for shares, answer in zip(by_leader.values(), answers, strict=True):
            found.update(zip(((share.group_id, share.partition) for share in shares), answer or (), strict=False))
            await pace.pause_if_due()
        return [await self._views(shard, group, found) for shard, group in groups]

    async def _views(
        self, shard: GroupShard, group: ShareGroup, found: Mapping[tuple[str, SharedPartition], ShareProgress | None]
    ) -> list[PartitionView]:
        topics = self._context.node.image.topics
        now = shard.now()
        views = []
        pace = Pace()
        for partition, state in _partitions_of(shard, group):
            await pace.pause_if_due()
            progress = found.get((group.group_id, partition))
            if progress is not None:
                group.note_http_use(partition, progress.http_use, now)
            if partition.topic_id in topics:
                views.append(PartitionView(partition, state, progress))
        return views

    # ---- in the background

    async def _watch_regularly(self) -> None:
        REQUESTER.set(None)  # a client's request may have started this task
        now_s = self._context.node.loop.time
        while True:
            began_s = now_s()
            await self.watch()
            # A slow round lengthens the pause, to at most twice WATCH_S.
            await asyncio.sleep(WATCH_S + WATCH_PAUSE_FACTOR * min(now_s() - began_s, WATCH_S / WATCH_PAUSE_FACTOR))

    async def watch(self) -> None:
        """Update every coordinated share group for deleted topics and new partitions, and collect its progress."""
        shards = self._groups.loaded_shards()
        pace = Pace()
        groups = [(shard, group) for shard in shards for group in shard.core.shares.groups.values()]
        self._buckets = {key: self._buckets[key] for _, group in groups if (key := group.group_id) in self._buckets}
        for shard, group in groups:
            self.lost_letters.note(group, self._context.node.image.topics, shard.now().monotonic_ms)
            await _follow_topics(shard, group, pace)
        views = await self._inspect(groups)
        self.watched = [(shard, group, own) for (shard, group), own in zip(groups, views, strict=True)]
        for _, group, own in self.watched:
            await _note_progress(group, own, pace)
        node = self._context.node
        queues = ((group, own) for _, group, own in self.watched)
        await self.unread_topics.observe(queues, node.image, node.clock.monotonic_ms())
        if groups:
            await self._shorten_segments()

    async def _shorten_segments(self) -> None:
        """Change the offsets topic's `segment.bytes` from the value of earlier releases to the configured value.

        Smaller segments let compaction begin sooner, because only closed segments are compacted.
        """
        topic = self._context.node.image.topic(OFFSETS_TOPIC)
        wanted = str(self._groups.settings.topic_segment_bytes)
        if topic is not None and topic.configs.get("segment.bytes") == FORMER_SEGMENT_BYTES != wanted:
            change = ConfigChange(name="segment.bytes", value=wanted)
            with suppress(RefusedError, OutcomeUnknownError):  # the next round tries again
                await self._context.node.admin(
                    AlterConfigsRequest(name=OFFSETS_TOPIC, changes=(change,)), timeout_s=LEADER_S
                )


def _partitions_of(shard: GroupShard, group: ShareGroup) -> list[tuple[SharedPartition, ShareState]]:
    """Return the group's partitions, or none if a bug has ended the shard during a pause of the caller (L11)."""
    return [] if shard.is_dropped else group.partitions()


async def _note_progress(group: ShareGroup, views: list[PartitionView], pace: Pace) -> None:
    """Keep the figures that the list of groups shows, so that a listing needs no call to a leader."""
    names = set[WorkerName]()
    held_up_counts = Counter[str]()
    for view in views:
        if (progress := view.progress) is not None:
            names.update(worker.name for worker in progress.http_workers)
            waiting_count = progress.lag - progress.acquired_count - progress.delayed_count - progress.dying_count
            held_up_counts[view.state.topic_name] += waiting_count if progress.reached_limit else progress.blocked_count
        await pace.pause_if_due()
    group.http_workers_count = len(names)
    group.held_up_counts = +held_up_counts


def _forward_plans(
    group: ShareGroup, plans: Mapping[SharedPartition, PlannedReset]
) -> dict[SharedPartition, PlannedReset]:
    """Return the plans whose start offset the group has not reached yet (M4)."""
    starts = {partition: state.start_offset for partition, state in group.partitions()}
    forward = {}
    for partition, plan in plans.items():
        is_reached = partition in starts and starts[partition] >= plan.wanted.start_offset
        if not is_reached:
            forward[partition] = plan
    return forward


async def _follow_topics(shard: GroupShard, group: ShareGroup, pace: Pace) -> None:
    """Update the group for deleted topics and new partitions, in steps. A refused write is left to the next round."""
    has_more = True
    log = shard.replica.log
    while has_more and shard.leads:
        position = log.log_end_offset
        is_unfinished = shard.execute(lambda core, _: core.shares.follow_topics(group))
        has_written = log.log_end_offset > position
        has_more = bool(is_unfinished) and has_written
        await pace.pause_if_due()


def _present_start(group: ShareGroup, partition: SharedPartition) -> PresentOffset | None:
    """Return the group's start offset in the partition as a mirror needs it, or None if the group has no start.

    Once the group has had a worker in this cluster, all its offsets count as its own, so the mirror leaves them alone.
    """
    state = group.state_of(partition)
    if state is None or state.start_offset == NOT_STARTED:
        return None
    if group.presets is not None or state.copied_offset == SET_HERE:
        return PresentOffset(state.start_offset, is_own=True)
    is_copied = 0 <= state.copied_offset <= state.start_offset
    return PresentOffset(state.copied_offset if is_copied else state.start_offset, is_own=False)


def _code_of(answer: ShareAnswer[None]) -> ErrorCode:
    return answer.code if isinstance(answer, RefusedError) else answer or ErrorCode.NONE


async def _result(pending: NowOrLater[ShareAnswer[Result]]) -> Result:
    """Return the result in an answer of `ShareCoordinator`, or raise its error."""
    answer: ShareAnswer[Result] = await result_of(pending)
    if isinstance(answer, ErrorCode):
        raise OutcomeUnknownError(answer, "the group's coordinator has changed, or its replicas do not take the write")
    if isinstance(answer, RefusedError):
        raise answer
    return answer


def _heartbeat_response(answer: ShareAnswer[ShareGroupHeartbeatResponse]) -> ShareGroupHeartbeatResponse:
    if isinstance(answer, ErrorCode):
        return ShareGroupHeartbeatResponse(error_code=answer)
    if isinstance(answer, RefusedError):
        return ShareGroupHeartbeatResponse(error_code=answer.code, error_message=answer.message)
    return answer


def _start_offsets(
    group: ShareGroup | None, partitions: Iterable[SharedPartition]
) -> Iterator[tuple[TopicPartition, int]]:
    """Yield the group's first unfinished offset in each of these partitions that it has begun, for the audit log."""
    for partition in partitions:
        if group is not None and (state := group.state_of(partition)) is not None and state.start_offset >= 0:
            yield TopicPartition(state.topic_name, partition.partition), state.start_offset
