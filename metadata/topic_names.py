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
_SCHEMA_LOG_MARK: Final = 0x736368656D618000
"""The upper 64 bits of the id of the registry's topic. They have UUID version 8, unlike any random id (RFC 9562)."""
_LEGAL: Final = re.compile(r"[a-zA-Z0-9._-]+")


def check_name(name: str) -> None:
    """Raise RefusedError(INVALID_TOPIC_EXCEPTION) for an invalid name."""
    problem = _problem(name)
    if problem is not None:
        shown = name if len(name) <= MAX_NAME_LENGTH else name[:40] + "..."
        raise RefusedError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"topic_name {shown!r} {problem}")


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
    return topic_id.int >> 64 == _SCHEMA_LOG_MARK


def schema_log_in(image: Image) -> Topic | None:
    return next((topic for topic_id, topic in image.topics.items() if is_schema_log(topic_id)), None)


def new_schema_log(image: Image, random_id: UUID) -> tuple[UUID, str]:
    """Return the id and the first free name for the schema registry's topic.

    Raises RefusedError(TOPIC_ALREADY_EXISTS) if the registry has a topic already.
    """
    if (existing := schema_log_in(image)) is not None:
        raise RefusedError(ErrorCode.TOPIC_ALREADY_EXISTS, f"the schema registry has its log, {existing.name!r}")
    names = (SCHEMAS_TOPIC if number == 1 else f"{SCHEMAS_TOPIC}_{number}" for number in count(1))
    name = next(name for name in names if name not in image.topic_ids and name not in image.dotted_names)
    return UUID(int=_SCHEMA_LOG_MARK << 64 | random_id.int & (1 << 64) - 1), name


def is_internal(topic: Topic) -> bool:
    return topic.name in INTERNAL_TOPICS or is_schema_log(topic.topic_id)


def check_not_internal(name: str, action: str, topic_id: UUID | None = None) -> None:
    """Raise RefusedError(INVALID_TOPIC_EXCEPTION) for an internal topic; `action` is a verb for the message."""
    if name in INTERNAL_TOPICS or name in RESERVED_TOPICS or (topic_id is not None and is_schema_log(topic_id)):
        raise RefusedError(
            ErrorCode.INVALID_TOPIC_EXCEPTION,
            f"topic_name {name!r} is an internal topic, which a client may not {action}",
        )


def check_name_is_free(image: Image, name: str) -> None:
    """Raise RefusedError if the name exists (TOPIC_ALREADY_EXISTS) or collides (INVALID_TOPIC_EXCEPTION)."""
    if name in image.topic_ids:
        raise RefusedError(ErrorCode.TOPIC_ALREADY_EXISTS, f"topic_name {name!r} already exists")
    metric_name = name.replace(".", "_")
    other = image.dotted_names.get(metric_name)
    if other is None and metric_name in image.topic_ids:
        other = metric_name
    if other is not None:
        raise RefusedError(
            ErrorCode.INVALID_TOPIC_EXCEPTION,
            f"topic_name {name!r} collides with {other!r}: names that differ only in '.' and '_' look the same in "
            "metrics; choose another name",
        )
