"""Answers to proposals and requests, and the window of stored answers that makes a retry idempotent.

An answer's `index` is the log index at which the proposal was applied or refused. The node that sent the request
applies the log up to `index` before it answers its client.

Invariant: a full window drops the answer with the lowest log index, so that every node drops the same answer.
"""

from collections.abc import Mapping
from typing import Annotated, TypeAlias
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType, structs

from metadata import bounds
from metadata.broker_reports import NO_TROUBLES, ClusterTroubles
from metadata.directory_trust import DirectoryTrust
from metadata.integers import MAX_INT64
from wire.errors import ErrorCode, RefusedError


class Done(Struct, frozen=True, kw_only=True, tag="done"):
    """The request has succeeded: as of the log index `index`, it has taken effect or had nothing to change."""

    index: bounds.LogIndexField


class TopicCreated(Struct, frozen=True, kw_only=True, tag="topic_created"):
    """The topic exists as of `index`. With `validate_only` nothing is created and `topic_id` is discarded."""

    index: bounds.LogIndexField
    topic_id: UUID
    name: bounds.TopicNameField
    partitions_count: bounds.CountField
    replication_factor: bounds.CountField


class RegistrationAnswer(Struct, frozen=True, kw_only=True, tag="registered"):
    """The broker is registered under `broker_epoch`.

    It starts fenced, and may be unfenced once it has applied `index`.
    """

    index: bounds.LogIndexField
    broker_epoch: bounds.EpochField


class DirectoriesJudged(Struct, frozen=True, kw_only=True, tag="directories_judged"):
    """The controller's verdict on each log directory of a broker that has asked to be registered.

    The broker is not registered yet. It must store the verdicts, which are in the order of its proofs, and ask again.
    """

    index: bounds.LogIndexField
    verdicts: Annotated[tuple[DirectoryTrust, ...], Meta(max_length=bounds.MAX_DIRECTORIES)]


class HeartbeatAnswer(Struct, frozen=True, kw_only=True, tag="heard"):
    """The controller's answer to a heartbeat. With `should_shut_down`, the broker leads no partition and may stop."""

    index: bounds.LogIndexField
    is_caught_up: bool
    is_fenced: bool
    should_shut_down: bool
    is_certain: bool = True
    """Whether a majority of the voters followed this controller when it answered (S15).

    Another controller can be active at the same time only if voters have wrongly taken this controller for dead (S24).
    """
    troubles: ClusterTroubles = NO_TROUBLES
    may_hand_over: bool = False
    """Whether the broker must hand its leaderships over, because its clients wait too long (`overload_handover`).

    Only one answer for each handover has True.
    """
    relieved_ms_ago: bounds.MillisecondsField | None = None
    """The time since any broker last got `may_hand_over`, or None if none did within `overload_handover.PAUSE_MS`."""
    applied_by_all: bounds.LogIndexField = 0
    """The log index that every broker in service has applied. It is 0 unless the heartbeat had `delays_fence`."""
    majority_ms: bounds.WallTimeField | UnsetType = UNSET
    """The wall time on which a majority of the brokers agrees (S20).

    It is left out if no majority agrees, or if the heartbeat had no wall time.
    """


class PartitionRefusal(Struct, frozen=True, kw_only=True):
    """Why one partition was not changed. `topic_id` is None if the request named an unknown topic."""

    topic_id: UUID | None
    partition: bounds.SignedInt32Field
    code: ErrorCode
    message: bounds.MessageField
    name: bounds.RequestedNameField | None = None
    """The topic as the request named it."""


class PartitionsChanged(Struct, frozen=True, kw_only=True, tag="partitions_changed"):
    """The answer to a request for many partitions: how many were changed, and why each refused partition was not."""

    index: bounds.LogIndexField
    changed: bounds.CountField
    refusals: Annotated[tuple[PartitionRefusal, ...], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)] = ()


class ProducerIdsAllocated(Struct, frozen=True, kw_only=True, tag="producer_ids_allocated"):
    """A block of `count` producer ids from `first_producer_id` on, which no other broker will ever get."""

    index: bounds.LogIndexField
    first_producer_id: bounds.ProducerIdField
    count: bounds.CountField = bounds.PRODUCER_IDS_A_BLOCK


class Refused(Struct, frozen=True, kw_only=True, tag="refused"):
    """The request was refused and changed nothing."""

    index: bounds.LogIndexField
    code: ErrorCode
    message: bounds.MessageField

    @classmethod
    def of(cls, error: RefusedError, *, index: int) -> "Refused":
        """Return the answer that carries this error to the requester. A long message is truncated."""
        return cls(index=index, code=error.code, message=error.message[: bounds.MAX_MESSAGE_CHARACTERS])

    def error(self) -> RefusedError:
        """The exception for this answer."""
        return RefusedError(self.code, self.message)


class OutcomeUnknownAnswer(Struct, frozen=True, kw_only=True, tag="outcome_unknown"):
    """The proposal may or may not have been applied: the cluster does not have its answer any more."""

    index: bounds.LogIndexField
    message: bounds.MessageField


class NotControllerAnswer(Struct, frozen=True, kw_only=True, tag="not_controller"):
    """This node is not the active controller and proposed nothing. `leader_id` is -1 if it knows no leader."""

    index: bounds.LogIndexField
    leader_id: bounds.OptionalBrokerIdField


Answer: TypeAlias = (
    Done | TopicCreated | RegistrationAnswer | PartitionsChanged | ProducerIdsAllocated | Refused | OutcomeUnknownAnswer
)
"""Answers of `apply` to a proposal."""

AdminAnswer: TypeAlias = (
    Done
    | TopicCreated
    | RegistrationAnswer
    | DirectoriesJudged
    | HeartbeatAnswer
    | PartitionsChanged
    | ProducerIdsAllocated
    | Refused
    | OutcomeUnknownAnswer
    | NotControllerAnswer
)
"""Answers of a node to an `AdminRequest` over the peer link."""


class AnswerWindow(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The last `ANSWERS_KEPT` answers to one broker's proposals in its current epoch, by sequence and in log order.

    A proposal that is repeated gets its answer from here, instead of being applied again.
    """

    broker_epoch: bounds.EpochField
    left_up_to: Annotated[int, Meta(ge=-1, le=MAX_INT64)] = -1
    """The highest sequence whose answer was dropped from the window, or -1."""
    answers: Annotated[Mapping[bounds.SequenceField, Answer], Meta(max_length=bounds.ANSWERS_KEPT)] = {}

    def first_answer(self, *, broker_epoch: int, sequence: int) -> Answer | None:
        """Return the stored answer to the proposal with this sequence, or None if it was never applied.

        Return `OutcomeUnknownAnswer` if the window can't know, because the answer may have been dropped or
        `broker_epoch` has ended. Return `Refused` if `broker_epoch` is newer than the broker's registration.
        """
        if broker_epoch > self.broker_epoch:
            return Refused(
                index=0,
                code=ErrorCode.STALE_BROKER_EPOCH,
                message=f"broker_epoch {broker_epoch} of the command id is not registered; register the broker again",
            )
        if broker_epoch != self.broker_epoch:
            return OutcomeUnknownAnswer(
                index=0,
                message=f"broker_epoch {broker_epoch} of the proposer has ended; check the cluster for the outcome",
            )
        answer = self.answers.get(sequence)
        if answer is None and sequence <= self.left_up_to:
            return OutcomeUnknownAnswer(
                index=0,
                message=f"sequence {sequence} is older than the {bounds.ANSWERS_KEPT} stored responses; "
                "check the cluster for the outcome",
            )
        return answer

    def with_answer(self, sequence: int, answer: Answer) -> "AnswerWindow":
        """The window with one more answer; a full window drops its oldest answer."""
        assert sequence not in self.answers
        kept = dict(self.answers)
        left_up_to = self.left_up_to
        if len(kept) >= bounds.ANSWERS_KEPT:
            oldest = next(iter(kept))
            del kept[oldest]
            left_up_to = max(left_up_to, oldest)
        kept[sequence] = answer
        return structs.replace(self, left_up_to=left_up_to, answers=kept)
