"""Handles the requests of members that send ConsumerGroupHeartbeat (KIP-848). Pure. Rules and error codes are Kafka's.

A function that raises RefusedError does so before it changes anything. Invariant (G1): an answer with a new epoch or
new partitions waits until a write is committed, which also proves that no other broker coordinates the group.
"""

from collections.abc import Callable
from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Final, NamedTuple

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Now
from broker.groups.assigning.assignors import ASSIGNORS
from broker.groups.assigning.subscriptions import Names, Partition, by_topic
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.consumer.members import NO_NAMES, ConsumerMember, Interest
from metadata.group_configs import CONSUMER_HEARTBEAT_INTERVAL
from wire.decoding import TEXT_BYTES_MAX
from wire.errors import ErrorCode, RefusedError
from wire.messages.consumer_group_heartbeat import (
    JOIN_EPOCH,
    LEAVE_EPOCH,
    STATIC_LEAVE_EPOCH,
    Assignment,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)

WAITING_INTERVAL_MS: Final = 500
"""The heartbeat interval of a member that has not reached its target yet. Kafka keeps the usual 5 s, so that each step
of a rebalance takes that long there."""
WAITING_MS_PER_MEMBER: Final = 3
"""In a large group, a member that has not reached its target gets an interval of this many ms for each member. With
`WAITING_INTERVAL_MS` alone, the heartbeats of a rebalance would take most of a core."""
UNCHANGED: Final = -1
"""The `rebalance_timeout_ms` of a heartbeat that leaves the timeout as it is."""

Answer = Callable[[ConsumerGroupHeartbeatResponse], None]


class Matches(NamedTuple):
    """The topics that match a pattern and that a client may describe."""

    pattern: str
    topics: Names
    version: int
    """A number that changes whenever the topics or the access rights change."""


class Heartbeat(NamedTuple):
    """A ConsumerGroupHeartbeat request with its client. The request always has a member id."""

    request: ConsumerGroupHeartbeatRequest
    client_id: str
    client_host: str
    matches: Matches | None = None
    """The topics that match the request's pattern, or the member's stored pattern if the request has none."""


def refusal_of(refused: RefusedError) -> ConsumerGroupHeartbeatResponse:
    return ConsumerGroupHeartbeatResponse(error_code=refused.code, error_message=refused.message)


def check_request(request: ConsumerGroupHeartbeatRequest, settings: GroupSettings) -> None:
    """Raise RefusedError if the request is invalid whatever the state of its group."""
    for name in ("group_id", "member_id", "instance_id", "rack_id"):
        text = getattr(request, name)
        if text is not None and (not text.strip() or len(text.encode()) > TEXT_BYTES_MAX):
            raise _invalid(f"{name} must have from 1 to {TEXT_BYTES_MAX} bytes")
    names = request.subscribed_topic_names
    epoch = request.member_epoch
    if epoch < STATIC_LEAVE_EPOCH or (epoch == STATIC_LEAVE_EPOCH and request.instance_id is None):
        raise _invalid(f"member_epoch can't be {epoch}: -1 leaves the group, and -2 needs an instance_id")
    if request.rebalance_timeout_ms < UNCHANGED:
        raise _invalid(f"rebalance_timeout_ms can't be {request.rebalance_timeout_ms}")
    if epoch == JOIN_EPOCH and request.rebalance_timeout_ms == UNCHANGED:
        # librdkafka sends this if it has left in the middle of a rebalance. Kafka answers INVALID_REQUEST, which stops
        # the client for good. After this error the client joins again instead.
        raise RefusedError(ErrorCode.FENCED_MEMBER_EPOCH, "a member joins with its rebalance_timeout_ms: join again")
    if epoch == JOIN_EPOCH and request.topic_partitions != []:
        raise _invalid("a member that joins owns nothing: topic_partitions must be empty")
    if epoch == JOIN_EPOCH and names is None and request.subscribed_topic_regex is None:
        raise _invalid("a member joins with subscribed_topic_names or subscribed_topic_regex")
    if names and sum(len(name.encode()) for name in names) > settings.member_metadata_bytes_max:
        raise _invalid(f"subscribed_topic_names may have {settings.member_metadata_bytes_max} bytes: use a pattern")
    if request.server_assignor is not None and request.server_assignor not in ASSIGNORS:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_ASSIGNOR,
            f"ServerAssignor {request.server_assignor[:100]} is not supported. "
            f"Supported assignors: {', '.join(ASSIGNORS)}.",
        )


def is_leave(request: ConsumerGroupHeartbeatRequest) -> bool:
    """Whether the heartbeat is a valid way to leave."""
    epoch = request.member_epoch
    return epoch == LEAVE_EPOCH or (epoch == STATIC_LEAVE_EPOCH and request.instance_id is not None)


def _invalid(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_REQUEST, message)


def join(group: ConsumerGroup, beat: Heartbeat, answer: Answer, now: Now) -> None:
    """Handle a heartbeat with epoch 0: add the member, or let a known member that owns nothing begin again.

    A static member replaces the former member with its instance id.
    """
    request = beat.request
    member = group.members.get(request.member_id)
    former = None if request.instance_id is None else group.members.of_instance(request.instance_id)
    is_replaced = former is not None and former is not member
    if (
        former is not None
        and is_replaced
        and not former.is_classic
        and former.current_assignment.epoch != STATIC_LEAVE_EPOCH
    ):
        raise RefusedError(
            ErrorCode.UNRELEASED_INSTANCE_ID,
            f"member {former.member_id[:100]!r} has this group.instance.id: stop it, or wait until its session ends",
        )
    _check_size(group, request.subscribed_topic_names)
    if former is not None and is_replaced:
        if member is not None:
            group.remove(member, now)
        member = group.hand_over(former, request.member_id, now)
    group.joined_here.add(request.member_id)
    _answer_member(group, member, beat, answer, now)


def stay(group: ConsumerGroup, beat: Heartbeat, answer: Answer, now: Now) -> None:
    """Handle a heartbeat with a positive epoch, which comes from a member that is already in the group."""
    request = beat.request
    member = _find(group, request)
    current = member.current_assignment
    epoch = request.member_epoch
    # The member has received its epoch, so stop accepting the previous epoch. Otherwise a late copy of an earlier
    # request could seem to confirm that the member has given up partitions.
    if epoch == current.epoch != current.previous_epoch:
        member.current_assignment = current._replace(previous_epoch=epoch)
    elif epoch != current.epoch:
        owned = _owned(request)
        # The previous epoch is accepted in case an answer was lost, if the member owns only what it holds.
        has_lost_answer = epoch == current.previous_epoch and current.epoch != STATIC_LEAVE_EPOCH
        if not has_lost_answer or owned is None or not owned <= set(current.partitions()):
            raise RefusedError(
                ErrorCode.FENCED_MEMBER_EPOCH,
                f"the member has epoch {current.epoch}, not {epoch}: it must give up its partitions and join again",
            )
    _check_size(group, request.subscribed_topic_names)
    _answer_member(group, member, beat, answer, now)


def renew(group: ConsumerGroup, beat: Heartbeat, now: Now) -> ConsumerGroupHeartbeatResponse | None:
    """Answer a heartbeat that only renews the member's session. This is a fast path for `stay`.

    For any other heartbeat, return None and change nothing.
    """
    request = beat.request
    member = group.members.get(request.member_id)
    if member is None or member.protocols or member.interest.pattern or member.member_id in group.unsent:
        return None
    has_changes = (
        request.topic_partitions is not None
        or request.subscribed_topic_names is not None
        or request.subscribed_topic_regex is not None
        or request.server_assignor is not None
        or request.rack_id is not None
        or request.rebalance_timeout_ms != UNCHANGED
        or request.instance_id not in (None, member.instance_id)
        or (beat.client_id, beat.client_host) != (member.client_id, member.client_host)
    )
    has_epoch = request.member_epoch == member.current_assignment.epoch == member.current_assignment.previous_epoch
    if has_changes or not (has_epoch and group.is_settled(member) and group.is_up_to_date()):
        return None
    group.restart_session(member, now)
    return _response(group, member, has_assignment=False)


def leave(group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest, answer: Answer, now: Now) -> None:
    """Handle a heartbeat with a negative epoch: -1 removes the member, and -2 keeps a static member in the group."""
    member = _find(group, request)
    group.leave(member, now, keeps_place=request.member_epoch == STATIC_LEAVE_EPOCH)
    response = ConsumerGroupHeartbeatResponse(member_id=member.member_id, member_epoch=request.member_epoch)
    group.context.journal.when_committed(lambda code: answer(_not_stored(code) if code else response))


def _find(group: ConsumerGroup, request: ConsumerGroupHeartbeatRequest) -> ConsumerMember:
    member, code = group.find_member(request.member_id, request.instance_id)
    if code is ErrorCode.FENCED_INSTANCE_ID:
        raise RefusedError(code, "another member has this group.instance.id now: give each process its own")
    if member is None or member.is_classic:
        raise unknown_member()
    return member


def unknown_member() -> RefusedError:
    return RefusedError(ErrorCode.UNKNOWN_MEMBER_ID, "the group does not have this member: it must join again")


def _check_size(group: ConsumerGroup, names: list[str] | None) -> None:
    subscriptions = group.members.subscriptions
    limit = group.context.settings.group_metadata_bytes_max
    if names and subscriptions.names_bytes > limit and frozenset(names) not in subscriptions:
        raise RefusedError(
            ErrorCode.GROUP_MAX_SIZE_REACHED,
            f"the different subscriptions of the group have more than {limit} bytes: use several groups",
        )


def _owned(request: ConsumerGroupHeartbeatRequest) -> AbstractSet[Partition] | None:
    if request.topic_partitions is None:
        return None
    return {(topic.topic_id, index) for topic in request.topic_partitions for index in topic.partitions}


def _answer_member(
    group: ConsumerGroup, before: ConsumerMember | None, beat: Heartbeat, answer: Answer, now: Now
) -> None:
    """Apply a heartbeat to its member, move the member toward its target, and answer. `before` is None if it is new."""
    request = beat.request
    member_id = beat.request.member_id
    member = _update(group, before, beat, now)
    group.restart_session(member, now)
    if member.current_assignment.epoch == STATIC_LEAVE_EPOCH:  # the same process has come back
        member = replace(member, current_assignment=member.current_assignment._replace(epoch=JOIN_EPOCH))
        group.store_current_assignment(member, now)
    group.assign_if_due(now)
    owned = _owned(request)
    if not group.is_settled(member) or member_id in group.unsent:
        member = group.reconcile(member, owned, request.member_epoch, now)
    has_subscription = request.subscribed_topic_names is not None or request.subscribed_topic_regex is not None
    # A client sends all fields when it joins or after an error, and then needs its assignment again.
    is_full = has_subscription and owned is not None and request.rebalance_timeout_ms != UNCHANGED
    has_assignment = is_full or member_id in group.unsent
    response = _response(group, member, has_assignment=has_assignment)
    is_unchanged = member is before and request.member_epoch == member.current_assignment.epoch
    if is_unchanged and (not has_assignment or owned == member.current_assignment.assigned.keys()):
        group.unsent.discard(member_id)
        answer(response)
        return
    # Write the unchanged record again, because only a commit proves that no other broker is the coordinator (G1).
    if member is before:
        group.store_current_assignment(member, now)

    def on_outcome(code: ErrorCode) -> None:
        if not code and group.members.get(member_id) is member:
            group.unsent.discard(member_id)
        answer(_not_stored(code) if code else response)

    group.context.journal.when_committed(on_outcome)


def _update(group: ConsumerGroup, old: ConsumerMember | None, beat: Heartbeat, now: Now) -> ConsumerMember:
    """Create or update the member with the fields of the heartbeat, and return the member."""
    request = beat.request
    matches = beat.matches
    before = Interest() if old is None else old.interest
    interest = _interest(Interest() if request.member_epoch == JOIN_EPOCH else before, beat)
    timeout_ms = request.rebalance_timeout_ms
    if old is None or request.member_epoch == JOIN_EPOCH:
        instance_id = request.instance_id
        rack_id = request.rack_id
    else:
        instance_id = old.instance_id
        rack_id = request.rack_id or old.rack_id
        timeout_ms = old.rebalance_timeout_ms if timeout_ms == UNCHANGED else timeout_ms
    new = ConsumerMember(
        member_id=request.member_id,
        instance_id=instance_id,
        client_id=beat.client_id,
        client_host=beat.client_host,
        session_timeout_ms=0,
        rebalance_timeout_ms=timeout_ms,
        rack_id=rack_id,
        interest=before if interest == before else interest,
    )
    if old is not None:
        new.current_assignment = old.current_assignment
    member = group.put(new, now)
    if matches is not None and matches.pattern == interest.pattern:
        group.matched_at[member.member_id] = matches.version
        if before.pattern == interest.pattern and interest != before and interest.matches != before.matches:
            group.store_matches(member, before.matches, matches.version, now)
        elif before.pattern != interest.pattern and group.members.patterns[interest.pattern] == 1:
            group.store_matches(member, NO_NAMES, matches.version, now)
    return member


def _interest(before: Interest, beat: Heartbeat) -> Interest:
    request = beat.request
    matches = beat.matches
    names = request.subscribed_topic_names
    pattern = request.subscribed_topic_regex
    pattern = before.pattern if pattern is None else pattern
    if matches is not None and matches.pattern == pattern:
        matching = matches.topics
    else:
        matching = before.matches if pattern == before.pattern else NO_NAMES
    assignor = request.server_assignor or before.assignor
    return Interest(before.names if names is None else frozenset(names), pattern, matching, assignor)


def _response(group: ConsumerGroup, member: ConsumerMember, *, has_assignment: bool) -> ConsumerGroupHeartbeatResponse:
    default_ms = group.context.settings.consumer_heartbeat_interval_ms
    interval_ms = group.context.number(group.group_id, CONSUMER_HEARTBEAT_INTERVAL, default_ms)
    interval_ms = min(interval_ms, member.session_timeout_ms // 2)
    if not group.is_settled(member):
        interval_ms = min(interval_ms, max(WAITING_INTERVAL_MS, WAITING_MS_PER_MEMBER * len(group.members)))
    assignment = None
    if has_assignment:
        assigned_by_topic = by_topic(member.current_assignment.assigned)
        assignment = Assignment([TopicPartitions(topic_id, indexes) for topic_id, indexes in assigned_by_topic.items()])
    return ConsumerGroupHeartbeatResponse(
        member_id=member.member_id,
        member_epoch=member.current_assignment.epoch,
        heartbeat_interval_ms=interval_ms,
        assignment=assignment,
    )


def _not_stored(code: ErrorCode) -> ConsumerGroupHeartbeatResponse:
    return ConsumerGroupHeartbeatResponse(error_code=code, error_message="the coordinator could not store the change")
