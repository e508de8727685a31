"""The route that resets the offsets of a group without members, and the same work for the route of a queue.

Invariants: a reset changes all offsets or none, and is answered after all in-sync replicas have it (acks=all). It never
sets an offset outside of the log. A dry run is refused where the reset would be. A reset with the counts of its dry run
replays, skips and clears no more than that dry run has shown.
"""

import asyncio
import datetime as dt
from collections.abc import AsyncIterator, Iterable, Mapping
from functools import partial
from itertools import starmap
from typing import Annotated, Any, Final, Literal, NamedTuple

from msgspec import Meta, Struct

from api.http.access.needs import READ_IN_GROUP, on_topic
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest, at_coordinator, confirm_coordinator
from api.http.groups.consumer_groups import find_group
from api.http.groups.group_offsets import (
    OFFSETS_MAX,
    ConsumerGroupOffsetData,
    GroupPartition,
    OffsetField,
    check_offsets,
    commit,
    find_topic_partition,
    offset_resource,
    offsets_path,
    topic_by_name,
)
from api.http.protocol.answers import Listing
from api.http.protocol.errors import RETRIABLE, ApiError, Outcome, StaleRouteError, bad_request
from api.http.protocol.fields import TimestampField, timestamp_ms
from api.http.protocol.group_errors import (
    IF_HAS_MEMBERS,
    OFFSET_MOVED,
    group_not_empty,
    share_errors,
)
from api.http.protocol.long_lists import ListReply, list_reply
from api.http.routing.consequences import (
    CommitReplacement,
    Consequence,
    Proposal,
    ProposedRequest,
    Replaying,
    Seeking,
    Skipping,
    confirmed,
    loss_now,
    protection_ends,
    require_insight,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import GROUP
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from api.http.topics.partitions import offsets_at_leader
from broker.access.audit import REQUESTER
from broker.groups.group import GroupState, GroupType
from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.groups.share.resets import ResetEffect, effect_of
from broker.groups.share.state import NOT_STARTED, SharedPartition
from broker.steps import collect, gather, sort
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic
from metadata.integers import MAX_INT64
from metadata.retention_changes import counted
from wire.errors import ErrorCode, RefusedError

AT_ONCE: Final = 16
"""For how many partitions a reset asks the leaders at the same time."""
ShiftField = Annotated[int, Meta(ge=-MAX_INT64, le=MAX_INT64)]
CountField = Annotated[int, Meta(ge=0, le=MAX_INT64)]


class NewOffset(GroupPartition):
    offset: OffsetField
    """The next offset to read."""
    is_replay: bool | None = None
    """If true, a queue runs every record from `offset` on again. If false, the group does not move back.

    By default, only an offset before the group's present offset is a replay.
    """
    replayed_count: CountField | None = None
    """The count from the dry run. If this or one of the next three counts would now be higher, the response is 409."""
    skipped_count: CountField | None = None
    dead_count: CountField | None = None
    cancelled_count: CountField | None = None


class GroupOffsetReset(Struct, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    """Says what to reset, and to where. Give exactly one of `to`, `offset`, `timestamp`, `shift` and `offsets`.

    Without `topics` or `partitions`, all partitions of the group's topics are reset.
    """

    topics: Annotated[list[str], Meta(max_length=OFFSETS_MAX)] | None = None
    """Reset all partitions of these topics."""
    partitions: Annotated[list[GroupPartition], Meta(max_length=OFFSETS_MAX)] | None = None
    """Reset these partitions, each given by its `topic_name` and `partition_id`."""
    to: Literal["earliest", "latest"] | None = None
    """Reset to the beginning or the end of each partition."""
    offset: OffsetField | None = None
    """Reset to this offset."""
    timestamp: TimestampField | dt.datetime | None = None
    """Reset to the first record at or after this time, given in milliseconds since 1970 or as a date."""
    shift: ShiftField | None = None
    """Move each committed offset forward by this many offsets, or back if the number is negative."""
    offsets: Annotated[list[NewOffset], Meta(max_length=OFFSETS_MAX)] | None = None
    """The partitions, each with its own new offset. Send the `new_offset`, `is_replay` and counts of a dry run's rows.

    The reset then does no more than the dry run has shown, and is safe to retry.
    """
    is_replay: bool | None = None
    """If true, a queue runs every record from the new offset on again. If false, the group does not move back.

    By default, only a reset to `earliest`, or to before the group's present offset, is a replay.
    """
    dry_run: bool = False
    """If true, nothing is changed. The response shows the new offsets, or is the error that the reset would get."""


class ResetOffsetData(ConsumerGroupOffsetData, tag="KafkaConsumerGroupOffset"):
    old_offset: int | None
    new_offset: int
    is_replay: bool = False
    """Whether the group reads every record from `new_offset` on again. If not, a queue keeps its later jobs' states."""
    replayed_count: int = 0
    """How many records the group reads again, or how many finished jobs of a queue run again.

    This and the next count are of offsets, so they include the markers of transactions.
    """
    skipped_count: int = 0
    """How many unread records or unfinished jobs are skipped."""
    dead_count: int | None = None
    """How many dead letters stop waiting, because their jobs run again. Null if the group is not a queue."""
    cancelled_count: int = 0
    """At most how many of the replayed jobs were cancelled, but would run because the queue has forgotten that."""


class ResetOffsetDataList(Listing, tag="KafkaConsumerGroupOffsetList"):
    data: list[ResetOffsetData]
    dry_run: bool = False


class _Move(NamedTuple):
    """The new offset of one partition. `shown` is its entry in `offsets`, if the request has that field."""

    offset: int
    is_replay: bool
    shown: NewOffset | None
    earlier_count: int
    """How many offsets the log has before `offset`. A group whose start there is unknown skips them."""


async def reset_consequences(
    proposed: ProposedRequest, *, is_share: bool = False
) -> AsyncIterator[Consequence | Proposal]:
    """Word the counts of the dry run that the body has, which the reset itself does not exceed."""
    wanted = await proposed.body(GroupOffsetReset)
    _check_one_way(wanted)
    if wanted.dry_run:
        return
    rows = wanted.offsets or []
    if wanted.offsets is None or any(row.skipped_count is None or row.replayed_count is None for row in rows):
        yield loss_now("The reset may skip records, or have them read again. A dry run counts them.", records=None)
    is_queue = any(row.dead_count is not None for row in rows)
    if skipped_count := sum(row.skipped_count or 0 for row in rows):
        if is_queue:
            yield loss_now(
                f"This skips up to {counted(skipped_count, 'unfinished job')}.", unfinished_jobs=skipped_count
            )
        else:
            yield loss_now(f"This skips up to {counted(skipped_count, 'unread record')}.", unread_records=skipped_count)
    if replayed_count := sum(row.replayed_count or 0 for row in rows):
        verb, noun = ("runs", "finished job") if is_queue else ("reads", "record")
        sentence = f"This {verb} up to {counted(replayed_count, noun)} again."
        yield protection_ends(sentence, is_destructive=False, replayed_records=replayed_count)
    if dead_count := sum(row.dead_count or 0 for row in rows):
        sentence = f"This clears {counted(dead_count, 'dead letter')}, whose jobs run again."
        yield protection_ends(sentence, is_destructive=False, dead_letters=dead_count)
    if cancelled_count := sum(row.cancelled_count or 0 for row in rows):
        jobs = counted(cancelled_count, "cancelled job")
        sentence = f"This runs up to {jobs}, because the queue has forgotten its oldest cancels."
        yield confirmed(protection_ends(sentence, cancelled_jobs=cancelled_count))
    if not is_share and not is_queue and wanted.offsets != []:
        yield CommitReplacement(proposed.parameters["group"])
    if wanted.to != "earliest":
        seeking = _seeking(proposed, wanted, [row for row in rows if row.skipped_count != 0])
        yield Skipping(seeking.group_id, seeking.partitions, seeking.new_offset, creates_queue=is_share)
    uncounted = [row for row in rows if row.cancelled_count is None and row.replayed_count != 0]
    wishes = {wanted.is_replay if row.is_replay is None else row.is_replay for row in uncounted}
    if wanted.offsets is None and wanted.to != "latest":
        wishes.add(True if wanted.to == "earliest" and wanted.is_replay is None else wanted.is_replay)
    if wishes - {False}:
        seeking = _seeking(proposed, wanted, uncounted)
        yield Replaying(seeking.group_id, seeking.partitions, seeking.new_offset, is_forced=True in wishes)


def _seeking(proposed: ProposedRequest, wanted: GroupOffsetReset, rows: list[NewOffset]) -> Seeking:
    """Return the reset's moves, but of its `offsets` only these `rows`. The judge knows the group's present offsets."""
    given = {(row.topic_name, row.partition_id): row.offset for row in rows}
    named: list[tuple[str, int]] | None = None
    if wanted.offsets is not None:
        named = list(given)
    elif wanted.partitions is not None:
        named = [(entry.topic_name, entry.partition_id) for entry in wanted.partitions]
    for name in {*(wanted.topics or ()), *(name for name, _ in named or ())}:
        require_insight(on_topic(Operation.READ), name)
    if wanted.topics is not None:
        named = [*_all_partitions([topic_by_name(proposed.context, name) for name in dict.fromkeys(wanted.topics)])]
    context = proposed.context
    moment = None if wanted.timestamp is None else timestamp_ms(wanted.timestamp, 0)
    shift = wanted.shift
    offset = MAX_INT64 if wanted.to == "latest" else wanted.offset or 0

    async def new_offset(topic: Topic, partition: int, old_offset: int) -> int:
        if moment is not None:
            found, _ = await offsets_at_leader(context, topic, partition, moment)
            return int(found["offset"])
        return given.get((topic.name, partition), offset) if shift is None else old_offset + shift

    return Seeking(proposed.parameters["group"], named, new_offset)


@route(
    "POST",
    GROUP + "/offsets:reset",
    "resetKafkaConsumerGroupOffsets",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.RESOLVES_AGAIN,
    consequences=reset_consequences,
    via=partial(at_coordinator, makes_topic=True),
    example={"topics": ["orders"], "to": "earliest"},
    errors=IF_HAS_MEMBERS,
)
async def post_reset(received: GroupRequest, body: GroupOffsetReset) -> ListReply[ResetOffsetDataList]:
    """Reset the offsets of a group that has no members.

    Name the target with `to`, `offset`, `offsets`, `timestamp` or `shift`. A target outside a partition becomes its
    nearer end. Without `topics` and `partitions`, all partitions of the group's topics move.
    """
    return await reset_offsets(received, body)


async def reset_offsets(
    received: GroupRequest, wanted: GroupOffsetReset, *, is_share: bool = False
) -> ListReply[ResetOffsetDataList]:
    """Move the group's offsets as `wanted` says, and answer with the old and new offsets.

    Set `is_share` if the group is a share group, or is to be created as a share group.
    """
    _check_one_way(wanted)
    group = received.context.node.groups.group(received.group_id)
    is_share = is_share or (group is not None and group.type is GroupType.SHARE)
    present, skipped_to = await _present_offsets(received, is_share=is_share)
    targets = await _targets(received, wanted, present)
    if group is not None and group.state is not GroupState.EMPTY:
        # The commit checks this too, but checking here saves asking the leaders.
        raise group_not_empty(received.group_id, len(group.members))
    moves = await _moves(received.context, wanted, targets, present, skipped_to)
    effects = await _carry_out(received, moves, is_share=is_share, is_dry_run=wanted.dry_run) if moves else {}
    if wanted.dry_run:
        # The client may set these offsets next, so a replaced coordinator must not compute them (S23).
        await confirm_coordinator(received)
    links = Links(received.request)

    def resource(partition: TopicPartition, move: _Move) -> ResetOffsetData:
        old = present.get(partition)
        effect = effects[partition]
        return offset_resource(
            ResetOffsetData,
            links,
            received.group_id,
            partition,
            offset=old if wanted.dry_run else move.offset,
            old_offset=old,
            new_offset=move.offset,
            is_replay=move.is_replay,
            replayed_count=effect.replayed_count,
            skipped_count=effect.skipped_count,
            dead_count=effect.dead_count if is_share else None,
            cancelled_count=effect.cancelled_count,
        )

    answer = links.list_of(ResetOffsetDataList, offsets_path(received.group_id), ())
    answer.dry_run = wanted.dry_run
    return await list_reply(received.request, answer, starmap(resource, moves.items()))


async def _present_offsets(
    received: GroupRequest, *, is_share: bool
) -> tuple[dict[TopicPartition, int | None], dict[TopicPartition, int]]:
    """Return the committed offsets, or a queue's first unfinished offsets, which are None where it has not started.

    Also return the `skipped_to` of a queue's states.
    """
    node = received.context.node
    if (group := node.groups.group(received.group_id)) is None:
        return {}, {}
    if not is_share:
        return dict(await collect((partition, committed.offset) for partition, committed in list(group.offsets))), {}
    with share_errors(received.group_id, creates=True):
        views = await node.shares.coordinator.inspect(received.group_id)
    starts = await collect((view.named, view.start_offset if view.is_started else None) for view in views)
    return dict(starts), dict(await collect((view.named, view.state.skipped_to) for view in views))


async def _carry_out(
    received: GroupRequest, moves: Mapping[TopicPartition, _Move], *, is_share: bool, is_dry_run: bool
) -> dict[TopicPartition, ResetEffect]:
    """Make the moves, or only check them in a dry run. Return their effects on the state that they replace."""
    try:
        if is_share:
            return await _reset_share_group(received, moves, is_dry_run=is_dry_run)
        return await _reset_consumer_group(received, moves, is_dry_run=is_dry_run)
    except StaleRouteError as error:
        if is_dry_run:
            raise
        # The next coordinator may find this write in its log, so the reset must not be computed again there (P4).
        raise ApiError(503, RETRIABLE, error.message, outcome=Outcome.UNKNOWN) from None


async def _reset_consumer_group(
    received: GroupRequest, moves: Mapping[TopicPartition, _Move], *, is_dry_run: bool
) -> dict[TopicPartition, ResetEffect]:
    effects = dict[TopicPartition, ResetEffect]()

    def measure() -> None:
        group = received.context.node.groups.group(received.group_id)
        committed = {} if group is None else dict(group.offsets)
        standstills = received.context.node.coordinators.lag_watch.standstills_of(received.group_id)
        for partition, move in moves.items():
            distance = move.earlier_count
            if partition in committed:
                distance = move.offset - committed[partition].offset
            elif partition in standstills and (start := standstills[partition].start_offset) is not None:
                distance = min(distance, move.offset - start)
            effects[partition] = ResetEffect(replayed_count=max(0, -distance), skipped_count=max(0, distance))
        if problem := _excess(moves, effects):
            raise ApiError(409, OFFSET_MOVED, problem)

    if is_dry_run:
        measure()
    else:
        await commit(received, {partition: CommittedOffset(move.offset) for partition, move in moves.items()}, measure)
    return effects


async def _reset_share_group(
    received: GroupRequest, moves: Mapping[TopicPartition, _Move], *, is_dry_run: bool
) -> dict[TopicPartition, ResetEffect]:
    context = received.context
    group_id = received.group_id
    coordinator = context.node.shares.coordinator
    topic_ids = {name: topic_by_name(context, name).topic_id for name in {partition.topic for partition in moves}}
    shared = dict(await collect((SharedPartition(topic_ids[named.topic], named.partition), named) for named in moves))
    offsets = dict(await collect((partition, moves[named].offset) for partition, named in shared.items()))
    skipping = set(await collect(partition for partition, named in shared.items() if not moves[named].is_replay))
    effects = dict[TopicPartition, ResetEffect]()

    def measure() -> None:
        group = coordinator.group(group_id) if context.node.groups.is_share_group(group_id) else None
        for partition, named in shared.items():
            move = moves[named]
            state = None if group is None else group.state_of(partition)
            if state is None or state.next_offset == NOT_STARTED:
                effects[named] = ResetEffect(skipped_count=move.earlier_count)
            else:
                effects[named] = effect_of(state, move.offset, is_skip=not move.is_replay)
        if problem := _excess(moves, effects):
            raise RefusedError(ErrorCode.FENCED_STATE_EPOCH, problem)

    with share_errors(group_id, creates=True):
        try:
            if is_dry_run:
                await coordinator.check_reset(group_id, offsets, skipping=skipping)
                measure()
            else:
                await coordinator.reset(group_id, offsets, REQUESTER.get(), skipping=skipping, check=measure)
        except RefusedError as refused:
            if refused.code is ErrorCode.FENCED_STATE_EPOCH:
                raise ApiError(409, OFFSET_MOVED, refused.message) from None
            raise
    return effects


_COUNTED: Final = {
    "replayed_count": "records that are read again",
    "skipped_count": "skipped records",
    "dead_count": "cleared dead letters",
    "cancelled_count": "cancelled jobs that run again",
}
"""What each field of a `ResetEffect` counts."""


def _excess(moves: Mapping[TopicPartition, _Move], effects: Mapping[TopicPartition, ResetEffect]) -> str | None:
    """Return a message if a move would do more than its dry run has shown, or else None."""
    for partition, effect in effects.items():
        if (shown := moves[partition].shown) is None or not any(effect):
            continue
        for name, count in effect._asdict().items():
            count_max = getattr(shown, name)
            if count_max is not None and count > count_max:
                return (
                    f"the group has moved in {partition.topic}-{partition.partition}, so that the number of "
                    f"{_COUNTED[name]} would be {count} instead of {count_max}: nothing was changed; preview the "
                    "reset again"
                )
    return None


def _check_one_way(wanted: GroupOffsetReset) -> None:
    """Raise 400 unless the reset has exactly one destination, and at most one of `topics` and `partitions`."""
    ways = (wanted.to, wanted.offset, wanted.timestamp, wanted.shift, wanted.offsets)
    if sum(way is not None for way in ways) != 1:
        raise bad_request(
            'give exactly one target: "to" ("earliest" or "latest"), "offset", "timestamp", "shift" or "offsets"'
        )
    if wanted.offsets is not None and (wanted.topics is not None or wanted.partitions is not None):
        raise bad_request("offsets names its partitions itself: leave out topics and partitions")
    if wanted.topics is not None and wanted.partitions is not None:
        raise bad_request("topics and partitions exclude each other: give one, or none for all of the group's topics")


async def _targets(
    received: GroupRequest, wanted: GroupOffsetReset, known: Iterable[TopicPartition]
) -> list[TopicPartition]:
    """Return the partitions to reset, sorted: those that the body names, or else all of the group's topics."""
    context = received.context
    if wanted.offsets is not None:
        rows = ((entry.topic_name, entry.partition_id, CommittedOffset(entry.offset)) for entry in wanted.offsets)
        found = list(await check_offsets(received, rows))
    elif wanted.partitions is not None:
        found = await collect(
            find_topic_partition(context, entry.topic_name, entry.partition_id) for entry in wanted.partitions
        )
    elif wanted.topics is not None:
        topics = await collect(topic_by_name(context, name) for name in dict.fromkeys(wanted.topics))
        found = _all_partitions(topics)
    else:
        group = find_group(received)
        names = {partition.topic for partition in known}
        if group.type is not GroupType.SHARE:  # its consumers may have read a topic without a commit
            read = context.node.coordinators.lag_watch.partitions_of(group)
            names.update(await collect(partition.topic for partition in read))
        topics = list(filter(None, map(context.node.image.topic, names)))
        client_rights().check(ResourceType.TOPIC, [topic.name for topic in topics], are_named=False)
        found = _all_partitions(topics)
    _check_reset_count(len(found))
    return await sort(set(found))


def _all_partitions(topics: list[Topic]) -> list[TopicPartition]:
    _check_reset_count(sum(len(topic.partitions) for topic in topics))
    return [TopicPartition(topic.name, index) for topic in topics for index in range(len(topic.partitions))]


def _check_reset_count(count: int) -> None:
    if count > OFFSETS_MAX:
        raise bad_request(f"these are {count} partitions: reset at most {OFFSETS_MAX} at once")


async def _moves(
    context: Context,
    wanted: GroupOffsetReset,
    targets: list[TopicPartition],
    present: Mapping[TopicPartition, int | None],
    skipped_to: Mapping[TopicPartition, int],
) -> dict[TopicPartition, _Move]:
    """Return the new offset of each partition, within its log. A shift skips partitions without a committed offset."""
    moment = None if wanted.timestamp is None else timestamp_ms(wanted.timestamp, 0)
    slots = asyncio.Semaphore(AT_ONCE)
    given = {(entry.topic_name, entry.partition_id): entry for entry in wanted.offsets or ()}

    def new_offset(partition: TopicPartition, bounds: Mapping[str, Any]) -> int:
        earliest = bounds["earliest_offset"]
        latest = bounds["latest_offset"]
        if wanted.to is not None:
            return int(earliest if wanted.to == "earliest" else latest)
        if moment is not None:
            return int(bounds["offset"])
        if wanted.shift is not None:
            offset = (present[partition] or 0) + wanted.shift
        else:
            offset = given[partition].offset if wanted.offset is None else wanted.offset
        return int(max(earliest, min(latest, offset)))

    async def move(partition: TopicPartition) -> _Move:
        async with slots:
            topic = topic_by_name(context, partition.topic)
            bounds, _ = await offsets_at_leader(context, topic, partition.partition, moment)
        offset = new_offset(partition, bounds)
        old = present.get(partition)
        shown = given.get(partition)
        if shown is not None and shown.is_replay is not None:
            is_replay = shown.is_replay
        elif wanted.is_replay is not None:
            is_replay = wanted.is_replay
        else:
            repeats_skip = wanted.shift is None and offset == skipped_to.get(partition)
            is_replay = wanted.to == "earliest" or (old is not None and offset < old and not repeats_skip)
        offset = offset if is_replay else max(offset, old or 0)
        return _Move(offset, is_replay, shown, offset - bounds["earliest_offset"])

    moving = [partition for partition in targets if wanted.shift is None or present.get(partition) is not None]
    if wanted.partitions is not None and (left_out := set(targets).difference(moving)):
        name, index = min(left_out)
        raise bad_request(f"the group has no offset in {name}-{index} that could be shifted: name the new offset")
    return dict(zip(moving, await gather(map(move, moving)), strict=True))
