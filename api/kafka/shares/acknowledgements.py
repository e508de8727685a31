"""What ShareFetch and ShareAcknowledge have in common: finding the share session, and applying acknowledgements.

The acknowledgements for one partition are applied all together or not at all. They take effect in memory at once, but
the client gets a success only when they are stored.
"""

from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from api.kafka.context import Caller
from api.kafka.leaders import NO_LEADER, NOT_LEADING, current_leader
from broker.groups.share.state import SharedPartition, Verdict
from broker.shares.sessions import OPEN_EPOCH, ShareSession
from metadata.group_configs import SHARE_LOCK_DURATION, SHARE_RENEW
from wire.errors import ErrorCode, RefusedError
from wire.messages.leaders import LeaderIdAndEpoch
from wire.messages.share_acknowledge import AcknowledgementBatch, ShareAcknowledgeRequest
from wire.messages.share_fetch import ShareFetchRequest

if TYPE_CHECKING:
    from broker.shares.queue import Queue

GAP: Final = 0
"""The acknowledge type with which a client says that it has found no record at an offset.

A leader gives out only real records. So if the member does hold a lock on that offset, the gap counts as a rejection.
"""
MEMBER_ID_LENGTH_MAX: Final = 256


class Stored(NamedTuple):
    """Acknowledgements that a queue has applied, with the number of that change. They are durable once `is_saved`."""

    queue: "Queue"
    sequence: int

    @property
    def is_saved(self) -> bool:
        return self.queue.is_saved(self.sequence)


Outcomes = dict[SharedPartition, Stored | RefusedError]


def session_of(caller: Caller, request: ShareFetchRequest | ShareAcknowledgeRequest) -> ShareSession:
    """Return the request's share session. Open it at epoch 0, or else check and advance its epoch.

    Raise RefusedError if the request is invalid or does not fit a session.
    """
    context = caller.listener.context
    group_id = request.group_id
    member_id = request.member_id
    if not group_id or not member_id or len(member_id) > MEMBER_ID_LENGTH_MAX:
        reason = f"the request needs a GroupId, and a MemberId of 1 to {MEMBER_ID_LENGTH_MAX} characters"
        raise RefusedError(ErrorCode.INVALID_REQUEST, reason)
    if request.share_session_epoch != OPEN_EPOCH:
        return context.share_sessions.resume(group_id, member_id, request.share_session_epoch, caller)
    if isinstance(request, ShareAcknowledgeRequest):
        raise RefusedError(ErrorCode.INVALID_SHARE_SESSION_EPOCH, "only a ShareFetch opens a share session")
    if any(partition.acknowledgement_batches for topic in request.topics for partition in topic.partitions):
        raise RefusedError(ErrorCode.INVALID_REQUEST, "the fetch that opens a share session can't acknowledge")
    return context.share_sessions.open(group_id, member_id, caller)


def queue_of(caller: Caller, session: ShareSession, partition: SharedPartition) -> "Queue":
    """Return the group's queue for the partition.

    Raise RefusedError if the client may not read the topic, or if this broker does not lead the partition.
    """
    context = caller.listener.context
    context.read_rights.check(caller.identity, partition.topic_id)
    return context.node.shares.leader.queue(session.group_id, partition)


def acknowledge(
    caller: Caller, session: ShareSession, request: ShareFetchRequest | ShareAcknowledgeRequest
) -> Outcomes:
    """Apply the request's acknowledgements, and return an outcome for each partition that has acknowledgements."""
    # A request may name a partition twice. Its entries are joined, so that they count all together or not at all.
    batches: dict[SharedPartition, list[AcknowledgementBatch]] = {}
    for topic in request.topics:
        for entry in topic.partitions:
            if entry.acknowledgement_batches:
                partition = SharedPartition(topic.topic_id, entry.partition_index)
                batches.setdefault(partition, []).extend(entry.acknowledgement_batches)
    outcomes: Outcomes = {}
    for partition, own_batches in batches.items():
        try:
            spans = _spans(own_batches, may_renew=request.is_renew_ack)
            queue = queue_of(caller, session, partition)
            with queue.guard:
                outcomes[partition] = _apply(queue, session.member_id, spans)
            if queue.is_dropped:
                outcomes[partition] = queue.unavailable_error()
        except RefusedError as refused:
            outcomes[partition] = refused
    return outcomes


def _spans(batches: list[AcknowledgementBatch], *, may_renew: bool) -> list[tuple[int, int, int]]:
    """Return the acknowledgements as ranges of (first offset, offset after the last, acknowledge type).

    Raise RefusedError(INVALID_REQUEST) if the offsets do not rise or a type is invalid.
    """
    spans = []
    end = 0
    type_max = Verdict.RENEW if may_renew else Verdict.REJECT
    for batch in batches:
        first = batch.first_offset
        types = batch.acknowledge_types
        if not end <= first <= batch.last_offset:
            raise RefusedError(ErrorCode.INVALID_REQUEST, "the offsets of acknowledgements must rise")
        end = batch.last_offset + 1
        if len(types) not in (1, end - first) or min(types) < GAP or max(types) > type_max:
            reason = (
                f"acknowledgements need one type, or one for each offset: 0 to 3, or {Verdict.RENEW} with IsRenewAck"
            )
            raise RefusedError(ErrorCode.INVALID_REQUEST, reason)
        if len(types) == 1:
            spans.append((first, end, types[0]))
            continue
        for kind, equal in groupby(types):
            count = len(list(equal))
            spans.append((first, first + count, kind))
            first += count
    return spans


def _apply(queue: "Queue", member_id: str, spans: list[tuple[int, int, int]]) -> Stored:
    if not queue.is_open:
        raise RefusedError(ErrorCode.INVALID_RECORD_STATE, "the locks of members have ended with the former leader")
    now_ms = queue.end_due_locks()
    core = queue.core
    # Everything is checked before the first change, so that a refusal leaves the queue as it was.
    spans_by_kind: dict[int, list[tuple[int, int]]] = {}  # one call for each kind, however scattered its offsets are
    for first, end, kind in spans:
        if kind != GAP and not core.is_held_by(member_id, first, end):
            reason = f"the member does not hold the locks of offsets {first} to {end - 1}: they may have expired"
            raise RefusedError(ErrorCode.INVALID_RECORD_STATE, reason)
        spans_by_kind.setdefault(kind, []).append((first, end))
    for span in spans_by_kind.get(Verdict.RENEW, ()):
        if not queue.settings.may_renew:
            raise RefusedError(ErrorCode.INVALID_RECORD_STATE, f"the group has {SHARE_RENEW}=false")
        core.set_lock_duration(member_id, span, queue.settings.lock_ms)  # the answer names the group's duration
    for kind, own_spans in spans_by_kind.items():
        core.settle(member_id, own_spans, Verdict(kind or Verdict.REJECT), now_ms)
    return Stored(queue, queue.changed())


def error_of(outcome: Stored | RefusedError | None) -> RefusedError | None:
    """Return the error to report for a partition's acknowledgements, or None if there is none.

    Call this after the wait for the state writer, because acknowledgements that are still unsaved count as failed.
    """
    if isinstance(outcome, Stored):
        return None if outcome.is_saved else outcome.queue.unavailable_error()
    return outcome


def unsaved_queue(outcomes: Outcomes) -> "Queue | None":
    """Return a queue whose acknowledgements are not stored yet, or None if all are stored.

    It is enough to wait for the writer of this one queue, because all queues of a group share a writer.
    """
    return next(
        (outcome.queue for outcome in outcomes.values() if isinstance(outcome, Stored) and not outcome.is_saved), None
    )


def leader_for(caller: Caller, partition: SharedPartition, *errors: RefusedError | None) -> LeaderIdAndEpoch:
    """Return the partition's current leader if an error says that this broker does not lead, or else NO_LEADER."""
    if any(error is not None and error.code in NOT_LEADING for error in errors):
        return current_leader(caller.listener.context.node, *partition)
    return NO_LEADER


def lock_ms_of(caller: Caller, group_id: str) -> int:
    node = caller.listener.context.node
    configs = node.image.group_configs.get(group_id)
    default = node.config.groups.share_lock_duration_ms
    return default if configs is None else int(configs.get(SHARE_LOCK_DURATION, default))
