"""Validate topic names, and know the names of internal topics.

Kafka's rules (`org.apache.kafka.common.internals.Topic`): 1 to 249 of `[a-zA-Z0-9._-]`, not `.` or `..`, and no two
names that differ only in `.` and `_`, since metrics write both as `_`. So a name is safe as part of a path.
"""

import re
from itertools import count
from typing import Final
from uuid import UUID

from metadata.image import Image, Topic
from wire.errors import ErrorCode, RefusedError

MAX_NAME_LENGTH: Final = 249
OFFSETS_TOPIC: Final = "__consumer_offsets"
INTERNAL_TOPICS: Final = frozenset({OFFSETS_TOPIC, "__transaction_state"})
"""The topics that brokers write. Clients may read and configure them, but not create, extend or delete them."""
RESERVED_TOPICS: Final = frozenset({"__cluster_metadata"})
SCHEMAS_TOPIC: Final = "__schemas"
"""The usual name of the schema registry's internal topic.

A user's topic may have this name too, so the registry's topic is recognised by its id (`is_schema_log`).
"""
SCHEDULES_TOPIC: Final = "__schedules"
"""The usual name of the internal topic of schedules, which is recognised by its id too (`is_schedule_log`)."""
SCHEDULE_SHARDS: Final = 6
"""The number of that topic's partitions, which can never change, because it decides where a schedule is.

Six coordinators spread evenly over two, three or six nodes, and a list has to ask each of them.
"""
ID_MARKS: Final = {SCHEMAS_TOPIC: 0x736368656D618000, SCHEDULES_TOPIC: 0x7363686564758000}
"""The upper 64 bits of the ids of these topics. They have UUID version 8, unlike any random id (RFC 9562)."""
_MARKS: Final = frozenset(ID_MARKS.values())
_LEGAL: Final = re.compile(r"[a-zA-Z0-9._-]+")


def check_name(name: str) -> None:
    """Raise RefusedError(INVALID_TOPIC_EXCEPTION) for an invalid name."""
    problem = _problem(name)
    if problem is not None:
        shown = name if len(name) <= MAX_NAME_LENGTH else name[:40] + "..."
        raise RefusedError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"topic name {shown!r} {problem}")


def _problem(name: str) -> str | None:
    if not name:
        return "is empty: give it 1 to 249 characters of a-z, A-Z, 0-9, '.', '_' and '-'"
    if name in (".", ".."):
        return "is not allowed: use more than dots"
    if len(name) > MAX_NAME_LENGTH:
        return f"has {len(name)} characters: at most {MAX_NAME_LENGTH} are allowed"
    if _LEGAL.fullmatch(name) is None:
        return "contains other characters than a-z, A-Z, 0-9, '.', '_' and '-'"
    if name in RESERVED_TOPICS:
        return "is reserved for the cluster's own metadata"
    return None


def is_schema_log(topic_id: UUID) -> bool:
    return topic_id.int >> 64 == ID_MARKS[SCHEMAS_TOPIC]


def is_schedule_log(topic_id: UUID) -> bool:
    return topic_id.int >> 64 == ID_MARKS[SCHEDULES_TOPIC]


def has_internal_id(topic_id: UUID) -> bool:
    """Whether this is the id of an internal topic that is recognised by its id, and not by its name."""
    return topic_id.int >> 64 in _MARKS


def schema_log_in(image: Image) -> Topic | None:
    return next((topic for topic_id, topic in image.topics.items() if is_schema_log(topic_id)), None)


def new_marked_topic(image: Image, usual_name: str, random_id: UUID) -> tuple[UUID, str]:
    """Return the id and the first free name for the internal topic that has this usual name in `ID_MARKS`.

    Raises RefusedError(TOPIC_ALREADY_EXISTS) if the cluster has that internal topic already.
    """
    mark = ID_MARKS[usual_name]
    if existing := next((topic for topic_id, topic in image.topics.items() if topic_id.int >> 64 == mark), None):
        raise RefusedError(ErrorCode.TOPIC_ALREADY_EXISTS, f"the internal topic exists already, as {existing.name!r}")
    names = (usual_name if number == 1 else f"{usual_name}_{number}" for number in count(1))
    name = next(name for name in names if name not in image.topic_ids and name not in image.dotted_names)
    return UUID(int=mark << 64 | random_id.int & (1 << 64) - 1), name


def is_internal(topic: Topic) -> bool:
    return topic.name in INTERNAL_TOPICS or has_internal_id(topic.topic_id)


def check_not_internal(name: str, action: str, topic_id: UUID | None = None) -> None:
    """Raise RefusedError(INVALID_TOPIC_EXCEPTION) for an internal topic; `action` is a verb for the message."""
    if name in INTERNAL_TOPICS or name in RESERVED_TOPICS or (topic_id is not None and has_internal_id(topic_id)):
        raise RefusedError(
            ErrorCode.INVALID_TOPIC_EXCEPTION,
            f"topic {name!r} is an internal topic, which a client may not {action}",
        )


def check_name_is_free(image: Image, name: str) -> None:
    """Raise RefusedError if the name exists (TOPIC_ALREADY_EXISTS) or collides (INVALID_TOPIC_EXCEPTION)."""
    if name in image.topic_ids:
        raise RefusedError(ErrorCode.TOPIC_ALREADY_EXISTS, f"topic {name!r} already exists")
    metric_name = name.replace(".", "_")
    other = image.dotted_names.get(metric_name)
    if other is None and metric_name in image.topic_ids:
        other = metric_name
    if other is not None:
        raise RefusedError(
            ErrorCode.INVALID_TOPIC_EXCEPTION,
            f"topic name {name!r} collides with {other!r}: names that differ only in '.' and '_' look the same in "
            "metrics; choose another name",
        )
