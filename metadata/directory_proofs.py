"""What a log directory can prove about its place in the cluster's history, and the controller's verdict on it (S22).

A directory keeps its id when it is put back from a backup, and so does the metadata. So each directory stores the
registrations that it took part in, and the last metadata that its broker has seen. An index alone does not identify
that metadata, since a restored quorum uses the same indexes again: the position names its timeline too. Before metadata
version 4 there are no timelines, and only registrations and indexes are compared.

Pure.
"""

from collections.abc import Sequence
from typing import Annotated, Final
from uuid import UUID

from msgspec import Meta, Struct

from metadata import bounds
from metadata.image import OPERATIONS_METADATA_VERSION, TIMELINES_MAX, Broker, Image
from metadata.verdicts import Verdict

RECOVERING_INCARNATION: Final = UUID(int=1 << 127)
"""The incarnation of every broker during `kraft quorum recover`: an interrupted one leaves the cluster held."""
RECOVERED_INCARNATION: Final = UUID(int=0)
"""The incarnation of every broker after `kraft quorum recover`, until it registers again."""
INCARNATIONS_MAX: Final = 16


class Position(Struct, frozen=True, kw_only=True, array_like=True):
    """An image, by its last command."""

    index: bounds.LogIndexField = 0
    timeline_id: UUID | None = None
    next_producer_id: bounds.ProducerIdField = 0
    first_timeline_id: UUID | None = None
    """The timeline with which the cluster began; None if it had metadata before that, or has forgotten it."""


class DirectoryProof(Struct, frozen=True, kw_only=True, array_like=True):
    """The content of a log directory's file `registration`. Add fields at the end only."""

    incarnation_ids: Annotated[tuple[UUID, ...], Meta(max_length=INCARNATIONS_MAX)] = ()
    """The last registration known to be committed, if any, and all later starts: one of them may have registered."""
    broker_epoch: bounds.EpochField = -1
    """Of that registration."""
    position: Position = Position()
    verdict: Verdict = Verdict.FITS
    """A verdict whose consequences the broker has not finished; it outlasts the registration."""
    is_given_up: bool = False
    """The node has given up the quorum of these logs (V14), and sets them aside when it opens the directory again."""


def position_of(image: Image) -> Position:
    """The position that a directory stores while its broker acts on this image."""
    timeline_id = image.timelines[-1].timeline_id if image.timelines else None
    return Position(
        index=image.applied_index,
        timeline_id=timeline_id,
        next_producer_id=image.next_producer_id,
        first_timeline_id=_first_timeline_id(image) if image.first_voters_count else None,
    )


def _first_timeline_id(image: Image) -> UUID | None:
    return image.timelines[0].timeline_id if 0 < len(image.timelines) < TIMELINES_MAX else None


def is_of_another_quorum(image: Image, broker: Broker, directory_id: UUID, proof: DirectoryProof) -> bool:
    """Whether the directory proves that it comes from a quorum that was formed separately (V14).

    Such a directory says nothing about the age of this metadata, so it must not hold the cluster. An unknown timeline
    alone is no such proof: it is also what metadata from a backup sees in every directory that is newer.
    """
    first_ids = {proof.position.first_timeline_id, _first_timeline_id(image)}
    return None not in first_ids and len(first_ids) == 2 and directory_id not in broker.directory_ids


def has_passed(image: Image, position: Position) -> bool:
    """Whether the position is in the image's history. One that is older than all remembered timelines counts as so."""
    timeline_ids = [None, *(timeline.timeline_id for timeline in image.timelines)]
    last_indexes = [*(timeline.after_index for timeline in image.timelines), image.applied_index]
    if position.timeline_id in timeline_ids:
        return position.index <= last_indexes[timeline_ids.index(position.timeline_id)]
    return len(image.timelines) == TIMELINES_MAX and position.index <= last_indexes[0]


def is_ended_by_recovery(broker: Broker) -> bool:
    """Whether a recovery has ended this registration."""
    return broker.incarnation_id in (RECOVERING_INCARNATION, RECOVERED_INCARNATION)


def judge(image: Image, broker: Broker, directory_id: UUID, proof: DirectoryProof) -> Verdict:
    """The verdict on one directory of a starting broker. AHEAD is right only for the latest committed image."""
    if is_ended_by_recovery(broker):
        return Verdict.RECOVERED if broker.incarnation_id == RECOVERED_INCARNATION else Verdict.AHEAD
    if not has_passed(image, proof.position) or broker.epoch < proof.broker_epoch:
        return Verdict.AHEAD
    if broker.incarnation_id in proof.incarnation_ids:
        return Verdict.FITS
    if broker.epoch == proof.broker_epoch:
        return Verdict.AHEAD  # another history has given this epoch to another start
    if directory_id in broker.directory_ids and broker.metadata_version_max >= OPERATIONS_METADATA_VERSION:
        return Verdict.STALE
    # A timeline that the image has forgotten looks like one of another quorum.
    is_known = any(timeline.timeline_id == proof.position.timeline_id for timeline in image.timelines)
    return Verdict.FITS if is_known else Verdict.UNPROVEN


def is_of_removed_broker(image: Image, proofs: Sequence[DirectoryProof]) -> bool:
    """Whether the directories of a broker that the image lacks prove that this cluster has removed it.

    They do if the image descends from the metadata that they last saw. Metadata that is new, or older than they are,
    lacks the broker too, but then the records in them may be the only ones.
    """
    timeline_ids = {timeline.timeline_id for timeline in image.timelines}
    is_known = any(proof.position.timeline_id in timeline_ids for proof in proofs)
    return is_known and all(has_passed(image, proof.position) for proof in proofs)
