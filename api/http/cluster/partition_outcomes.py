"""What the requests for many partitions share, in which each partition succeeds or fails by itself (status 207).

Such a request names partitions as `{"topic_name","partition_id"}`. Its answer has `successes` and `failures`, like that
of `records:batch`.
"""

from typing import Annotated, Final

from msgspec import Meta, Struct

from api.http.protocol.answers import Answer
from api.http.protocol.errors import ApiError, bad_request, from_refusal, partition_not_found, topic_not_found
from broker.controller.partition_admin import Refusals
from metadata.answers import PartitionRefusal
from metadata.image import Image
from metadata.integers import MAX_INT32
from metadata.topic_names import MAX_NAME_LENGTH
from wire.errors import ErrorCode, RefusedError

PARTITIONS_MAX: Final = 10_000

TopicNameField = Annotated[str, Meta(max_length=MAX_NAME_LENGTH)]
PartitionIdField = Annotated[int, Meta(ge=0, le=MAX_INT32)]
Key = tuple[str, int]


class NamedPartition(Struct, forbid_unknown_fields=True, omit_defaults=True, frozen=True):
    topic_name: TopicNameField
    partition_id: PartitionIdField


class PartitionFailure(Answer):
    topic_name: str
    partition_id: int
    error_code: int
    message: str


def check_no_duplicates(keys: list[Key]) -> None:
    seen: set[Key] = set()
    for topic, partition in keys:
        if (topic, partition) in seen:
            raise bad_request(f"partition {partition} of topic {topic!r} is named twice: name it once")
        seen.add((topic, partition))


def refusal_error(image: Image, refusal: PartitionRefusal) -> ApiError:
    """Translate the controller's refusal of one partition. An unknown topic and partition get different errors."""
    name = refusal.name or ""
    if refusal.code in (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID):
        topic = image.topic(name)
        return (
            topic_not_found(name)
            if topic is None
            else partition_not_found(name, refusal.partition, len(topic.partitions))
        )
    return from_refusal(RefusedError(refusal.code, refusal.message))


def failures_of(image: Image, refusals: Refusals) -> list[PartitionFailure]:
    failures = []
    for (topic, partition), refusal in refusals.items():
        error = refusal_error(image, refusal)
        failures.append(
            PartitionFailure(
                topic_name=topic, partition_id=partition, error_code=error.error_code, message=error.message
            )
        )
    return failures
