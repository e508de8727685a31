"""What a log directory can prove about its position in the cluster's history, and the verdict on the proof (pure, S22).

A log directory keeps its id when it is put back from a backup, and so does the metadata. So each directory stores a
*proof*: the registrations that it took part in, and the position of the last metadata that its broker has seen.

An index alone does not identify that metadata, because a restored quorum uses the same indexes again. The position
therefore names its timeline too. Before metadata version 4 there are no timelines, and only registrations and indexes
are compared.
"""

from collections.abc import Sequence
from typing import Annotated, Final
from uuid import UUID

from msgspec import Meta, Struct

from metadata import bounds, features
from metadata.directory_trust import DirectoryTrust
from metadata.image import TIMELINES_MAX, Broker, Image

RECOVERING_INCARNATION: Final = UUID(int=1 << 127)
"""The incarnation id of every broker during `kraft quorum recover`. If that is interrupted, the cluster stays held."""
RECOVERED_INCARNATION: Final = UUID(int=0)
"""The incarnation of every broker after `kraft quorum recover`, until it registers again."""
INCARNATIONS_MAX: Final = 16


class Position(Struct, frozen=True, kw_only=True, array_like=True):
    """Identifies an image in the cluster's history, by the index and the timeline of its last command."""

    index: bounds.LogIndexField = 0
    timeline_id: UUID | None = None
    next_producer_id: bounds.ProducerIdField = 0
    first_timeline_id: UUID | None = None
    """The timeline with which the cluster began, which distinguishes quorums that were formed separately.

    It is None if the cluster had metadata before its first timeline, or has forgotten that timeline.
    """


class DirectoryProof(Struct, frozen=True, kw_only=True, array_like=True):
    """What a log directory stores, in its file `registration`, about how recent it is.

    The proof is stored as an array, so add fields only at the end.
    """

    incarnation_ids: Annotated[tuple[UUID, ...], Meta(max_length=INCARNATIONS_MAX)] = ()
    """The id of the last start whose registration is known to be committed, if any, and the ids of all later starts.

    A later start is listed because it may have been registered without learning of it.
    """
    broker_epoch: bounds.EpochField = -1
    """The broker epoch of the last registration that is known to be committed, or -1."""
    position: Position = Position()
    verdict: DirectoryTrust = DirectoryTrust.FITS
    """The controller's verdict, kept until the broker has finished acting on it, even beyond the registration."""
    is_given_up: bool = False
    """Whether the node has given up the quorum that these logs belong to (V14).

    If so, the node sets the logs aside when it next opens the directory.
    """


def position_of(image: Image) -> Position:
    """Return the position that a log directory stores while its broker acts on this image."""
    timeline_id = image.timelines[-1].timeline_id if image.timelines else None
    return Position(
        index=image.applied_index,
        timeline_id=timeline_id,
        next_producer_id=image.next_producer_id,
        first_timeline_id=_first_timeline_id(image) if image.first_voters_count else None,
    )


def _first_timeline_id(image: Image) -> UUID | None:
    """Return the id of the image's first timeline, or None if the list is empty, or full and may have dropped it."""
    return image.timelines[0].timeline_id if 0 < len(image.timelines) < TIMELINES_MAX else None


def is_of_another_quorum(image: Image, broker: Broker, directory_id: UUID, proof: DirectoryProof) -> bool:
    """Whether the directory proves that it comes from a quorum that was formed separately (V14).

    Such a directory says nothing about the age of this metadata, so it must not put the cluster on hold. An unknown
    timeline alone is no such proof, because metadata from a backup finds one in every newer directory too.
    """
    first_ids = {proof.position.first_timeline_id, _first_timeline_id(image)}
    return None not in first_ids and len(first_ids) == 2 and directory_id not in broker.directory_ids


def has_passed(image: Image, position: Position) -> bool:
    """Whether `image` is at or after `position`, in the same history.

    If the image has dropped old timelines, a position from before all remembered timelines counts as passed.
    """
    timeline_ids = [None, *(timeline.timeline_id for timeline in image.timelines)]
    last_indexes = [*(timeline.after_index for timeline in image.timelines), image.applied_index]
    if position.timeline_id in timeline_ids:
        return position.index <= last_indexes[timeline_ids.index(position.timeline_id)]
    return len(image.timelines) == TIMELINES_MAX and position.index <= last_indexes[0]


def is_ended_by_recovery(broker: Broker) -> bool:
    """Whether `kraft quorum recover` has ended the broker's registration, and the broker has not registered again."""
    return broker.incarnation_id in (RECOVERING_INCARNATION, RECOVERED_INCARNATION)


def judge(image: Image, broker: Broker, directory_id: UUID, proof: DirectoryProof) -> DirectoryTrust:
    """Return the verdict on one log directory of a starting broker.

    Trust the verdict AHEAD only if `image` is the latest committed image, because any older image may seem behind.
    """
    if is_ended_by_recovery(broker):
        return DirectoryTrust.RECOVERED if broker.incarnation_id == RECOVERED_INCARNATION else DirectoryTrust.AHEAD
    if not has_passed(image, proof.position) or broker.epoch < proof.broker_epoch:
        return DirectoryTrust.AHEAD
    if broker.incarnation_id in proof.incarnation_ids:
        return DirectoryTrust.FITS
    if broker.epoch == proof.broker_epoch:
        return DirectoryTrust.AHEAD  # another history has given this epoch to another start
    # The last registration had this directory and ran a release that writes proofs. The proof lacks that registration,
    # so the directory is an older copy.
    if directory_id in broker.directory_ids and broker.metadata_version_max >= features.TIMELINES:
        return DirectoryTrust.STALE
    # A timeline that the image has forgotten looks like one of another quorum.
    is_known = any(timeline.timeline_id == proof.position.timeline_id for timeline in image.timelines)
    return DirectoryTrust.FITS if is_known else DirectoryTrust.UNPROVEN


def is_of_removed_broker(image: Image, proofs: Sequence[DirectoryProof]) -> bool:
    """Whether the proofs of a broker that the image lacks show that this cluster has removed the broker.

    They do if the image descends from the metadata that the directories last saw. A new cluster, or metadata that is
    older than the directories, lacks the broker too, but then the directories may have the only copy of their records.
    """
    timeline_ids = {timeline.timeline_id for timeline in image.timelines}
    is_known = any(proof.position.timeline_id in timeline_ids for proof in proofs)
    return is_known and all(has_passed(image, proof.position) for proof in proofs)
