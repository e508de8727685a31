"""Find the topics and partitions of a request, by name, by id, or by both if they agree (S17).

Also collects the changes and refusals of a request for many partitions.
"""

from collections.abc import Callable, Iterable
from typing import TypeVar
from uuid import UUID

from metadata.answers import PartitionRefusal
from metadata.applying.partition_entries import partition_of
from metadata.bounds import MAX_MESSAGE_CHARACTERS
from metadata.commands import PartitionChange
from metadata.image import Image, Partition, Topic
from metadata.requests import InSyncReplicasChange, PartitionName, PartitionReassignment
from metadata.topic_names import check_name
from wire.errors import ErrorCode, RefusedError

PartitionRequest = PartitionName | PartitionReassignment | InSyncReplicasChange
_R = TypeVar("_R", bound=PartitionRequest)


def find_topic(image: Image, *, name: str | None, topic_id: UUID | None) -> Topic:
    """Return the topic with this name or id. If both are given, they must belong to the same topic.

    Raises RefusedError(UNKNOWN_TOPIC_ID | UNKNOWN_TOPIC_OR_PARTITION | INCONSISTENT_TOPIC_ID).
    """
    if topic_id is None:
        if name is None:
            raise RefusedError(ErrorCode.INVALID_REQUEST, "name the topic by topic_name or topic_id")
        return find_topic_by_name(image, name)
    topic = image.topics.get(topic_id)
    if topic is None:
        raise RefusedError(ErrorCode.UNKNOWN_TOPIC_ID, f"topic_id {topic_id} does not exist")
    if name not in (None, topic.name):
        raise RefusedError(
            ErrorCode.INCONSISTENT_TOPIC_ID, f"topic_id {topic_id} is that of {topic.name!r}, not of {name!r}"
        )
    return topic


def find_topic_by_name(image: Image, name: str) -> Topic:
    topic = image.topic(name)
    if topic is None:
        check_name(name)
        raise RefusedError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name!r} does not exist")
    return topic


def find_partition(image: Image, requested: PartitionName | PartitionReassignment) -> tuple[Topic, Partition]:
    """The topic and partition that the request names; raises RefusedError."""
    topic = find_topic(image, name=requested.name, topic_id=requested.topic_id)
    return topic, partition_of(image, topic.topic_id, requested.partition)


def collect_changes(
    image: Image, requests: Iterable[_R], decide: Callable[[_R], PartitionChange | None]
) -> tuple[list[PartitionChange], list[PartitionRefusal]]:
    """Call `decide` for each requested partition, and return the changes and the refusals.

    `decide` raises RefusedError to refuse a partition, and returns None if the partition needs no change. A second
    change of the same partition is refused.
    """
    changes: dict[tuple[UUID, int], PartitionChange] = {}
    refusals = []
    for requested in requests:
        try:
            change = decide(requested)
        except RefusedError as error:
            refusals.append(_refusal(image, requested, error))
            continue
        if change is None:
            continue
        key = (change.topic_id, change.partition)
        if key in changes:
            twice = f"partition {requested.partition} is named twice: name it once"
            refusals.append(_refusal(image, requested, RefusedError(ErrorCode.INVALID_REQUEST, twice)))
        else:
            changes[key] = change
    return list(changes.values()), refusals


def _refusal(image: Image, requested: PartitionRequest, error: RefusedError) -> PartitionRefusal:
    name = None if isinstance(requested, InSyncReplicasChange) else requested.name
    topic_id = requested.topic_id
    if topic_id is None and name is not None:
        topic_id = image.topic_ids.get(name)
    message = error.message[:MAX_MESSAGE_CHARACTERS]
    return PartitionRefusal(
        topic_id=topic_id, partition=requested.partition, code=error.code, message=message, name=name
    )
