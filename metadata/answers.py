"""Answers to proposals and requests, and the window of stored answers that makes a retry idempotent.

`index` is the log index at which a proposal was applied or refused. The node that sent the request applies the log up
to `index` before it answers its client.

Invariant: a window drops the answer with the lowest log index, so every node drops the same one.
"""

from collections.abc import Mapping
from typing import Annotated, TypeAlias
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType, structs

from metadata import bounds
from metadata.broker_reports import NO_TROUBLES, ClusterTroubles
from metadata.integers import MAX_INT64
from metadata.verdicts import Verdict
from wire.errors import ErrorCode, RefusedError


class Done(Struct, frozen=True, kw_only=True, tag="done"):
    """The request took effect, or its result existed already, at `index`."""

    index: bounds.LogIndexField


class TopicCreated(Struct, frozen=True, kw_only=True, tag="topic_created"):
    """The topic exists as of `index`. With `validate_only` nothing is created and `topic_id` is discarded."""

    index: bounds.LogIndexField
    topic_id: UUID
    name: bounds.TopicNameField
    partitions_count: bounds.CountField
    replication_factor: bounds.CountField


class RegistrationAnswer(Struct, frozen=True, kw_only=True, tag="registered"):
    """The broker is registered under `broker_epoch` and fenced; it may be unfenced once it has applied `index`."""

    index: bounds.LogIndexField
    broker_epoch: bounds.EpochField


class DirectoriesJudged(Struct, frozen=True, kw_only=True, tag="directories_judged"):
    """The broker is not registered yet: it must store these verdicts, one for each of its proofs, and ask again."""

    index: bounds.LogIndexField
    verdicts: Annotated[tuple[Verdict, ...], Meta(max_length=bounds.MAX_DIRECTORIES)]


class HeartbeatAnswer(Struct, frozen=True, kw_only=True, tag="heard"):
    """The broker's state at the controller. `should_shut_down`: the broker leads no partition and may stop."""

    index: bounds.LogIndexField
    is_caught_up: bool
    is_fenced: bool
    should_shut_down: bool
    is_certain: bool = True
    """A majority of voters followed this controller when it answered (S15). Only a false sign of death lets another
    controller be active at that time (S24)."""
    troubles: ClusterTroubles = NO_TROUBLES
    may_hand_over: bool = False
    """The broker's clients wait, so it must hand its leaderships over (`overload_handover`); True only once."""
    relieved_ms_ago: bounds.MillisecondsField | None = None
    """Time since any broker last got `may_hand_over`; None after `overload_handover.PAUSE_MS`."""
    applied_by_all: bounds.LogIndexField = 0
    """For a broker that delays its fence: the index that every broker in service has reported as applied."""
    majority_ms: bounds.WallTimeField | UnsetType = UNSET
    """For a heartbeat with a wall time: the time on which a majority of the brokers agrees, if there is one (S20)."""


class PartitionRefusal(Struct, frozen=True, kw_only=True):
    """Why one partition was not changed. `topic_id` is None if the request named an unknown topic."""

    topic_id: UUID | None
    partition: bounds.SignedInt32Field
    code: ErrorCode
    message: bounds.MessageField
    name: bounds.RequestedNameField | None = None
    """The topic as the request named it."""


class PartitionsChanged(Struct, frozen=True, kw_only=True, tag="partitions_changed"):
    """`changed` counts the changed partitions; `refusals` has one entry for each of the others."""

    index: bounds.LogIndexField
    changed: bounds.CountField
    refusals: Annotated[tuple[PartitionRefusal, ...], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)] = ()


class ProducerIdsAllocated(Struct, frozen=True, kw_only=True, tag="producer_ids_allocated"):
    """The broker owns the `count` producer ids from `first_producer_id` on; no other broker ever gets them."""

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
        """The answer for an exception; truncates long messages."""
        return cls(index=index, code=error.code, message=error.message[: bounds.MAX_MESSAGE_CHARACTERS])

    def error(self) -> RefusedError:
        """The exception for this answer."""
        return RefusedError(self.code, self.message)


class OutcomeUnknownAnswer(Struct, frozen=True, kw_only=True, tag="outcome_unknown"):
    """The proposal may have been applied; its answer is no longer stored."""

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
    """The last `ANSWERS_KEPT` answers to one broker's proposals in its current epoch, in log order."""

    broker_epoch: bounds.EpochField
    left_up_to: Annotated[int, Meta(ge=-1, le=MAX_INT64)] = -1
    """The highest sequence whose answer was dropped."""
    answers: Annotated[Mapping[bounds.SequenceField, Answer], Meta(max_length=bounds.ANSWERS_KEPT)] = {}

    def first_answer(self, *, broker_epoch: int, sequence: int) -> Answer | None:
        """The stored answer to this sequence, or None if the proposal was never applied."""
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
                message=f"sequence {sequence} is older than the {bounds.ANSWERS_KEPT} stored answers; "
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
