"""The rules for the topic that a share group names for its dead letters (pure, KIP-1191).

Brokers write dead letters, and may create their topic, without a client. So the prefix and the client's permissions are
checked once, when the name is set. A stored name keeps working whatever changes later.
"""

import hashlib
import re
from typing import Final

from metadata.broker_settings import CLUSTER_WIDE
from metadata.file_defaults import most_cautious
from metadata.group_configs import (
    CREATE_DEAD_LETTER_TOPICS,
    DEAD_LETTER_NAME_PREFIX,
    DEAD_LETTER_PREFIX,
    DEAD_LETTER_TOPIC,
)
from metadata.image import Image, Topic
from metadata.topic_configs import TAKES_DEAD_LETTERS
from metadata.topic_names import MAX_NAME_LENGTH, check_name
from wire.errors import ErrorCode, RefusedError

INTERNAL_PREFIX: Final = "__"
"""As in Kafka, dead letters go to no topic whose name begins like that of an internal topic."""
_HASH_LENGTH: Final = 16


def preset_name(group_id: str) -> str:
    """Return `dlq.GROUP`. If that is no valid name of a topic, return a similar name that ends with the group's hash.

    Kafka allows any text as a group's name, and such a group needs its dead letters too.
    """
    name = DEAD_LETTER_PREFIX + group_id
    valid = re.sub(r"[^A-Za-z0-9._-]", "-", name)
    if valid == name and len(name) <= MAX_NAME_LENGTH:
        return name
    digest = hashlib.sha256(group_id.encode(errors="surrogatepass")).hexdigest()[:_HASH_LENGTH]
    return f"{valid[: MAX_NAME_LENGTH - _HASH_LENGTH - 1]}-{digest}"


def newly_named(image: Image, group_id: str, setting: str, text: str | None) -> str | None:
    """Return the topic that this value of a group's setting names for dead letters, if that name must be checked.

    `dlq.GROUP` needs no check under any prefix, because it belongs to the group. Nor does the topic that the group has
    already, because tools send all settings again to change one.
    """
    if setting != DEAD_LETTER_TOPIC or text is None:
        return None
    name = text.strip()  # as it is stored
    stored = image.group_configs.get(group_id, {}).get(DEAD_LETTER_TOPIC)
    return None if name in ("", preset_name(group_id), stored) else name


def dead_letter_topics(image: Image) -> list[Topic]:
    """Return the topics that take dead letters, or that a group's own setting names for them.

    The image lacks the groups' presets, so any topic that takes dead letters may be some group's.
    """
    named = {own.get(DEAD_LETTER_TOPIC) for own in image.group_configs.values()}
    topics = image.topics.values()
    return [topic for topic in topics if topic.name in named or topic.configs.get(TAKES_DEAD_LETTERS) == "true"]


def prefix_in_force(image: Image, of_file: str) -> str:
    """Return the prefix that new names need: the dynamic value, or else the value in this node's file."""
    return image.broker_configs.get(CLUSTER_WIDE, {}).get(DEAD_LETTER_NAME_PREFIX, of_file)


def check_new_name(name: str, *, prefix: str) -> None:
    """Raise RefusedError unless a group may send its dead letters to a topic with this name."""
    refusal = f"config {DEAD_LETTER_TOPIC!r} can't be {name!r}"
    if not name.startswith(prefix):
        raise RefusedError(
            ErrorCode.INVALID_CONFIG,
            f"{refusal}: it must be the name of a topic that begins with {prefix!r}, or empty; to allow other names, "
            f"change the brokers' {DEAD_LETTER_NAME_PREFIX}, in the nodes' files or with "
            "PUT /v3/clusters/-/broker-configs/NAME",
        )
    if name.startswith(INTERNAL_PREFIX):
        reason = f"names that begin with {INTERNAL_PREFIX!r} are for internal topics"
        raise RefusedError(ErrorCode.INVALID_CONFIG, f"{refusal}: {reason}")
    try:
        check_name(name)
    except RefusedError as invalid:
        raise RefusedError(ErrorCode.INVALID_CONFIG, f"{refusal}: {invalid.message}") from None


def would_be_created(image: Image, name: str) -> bool:
    """Whether a dead letter for this topic would create it now.

    Only the image decides, so that the node which checks a client's permission agrees with the node which creates.
    """
    if image.topic(name) is not None:
        return False
    value = image.broker_configs.get(CLUSTER_WIDE, {}).get(CREATE_DEAD_LETTER_TOPICS)
    if value is None and image.file_defaults:
        value = most_cautious(CREATE_DEAD_LETTER_TOPICS, image.file_defaults.values())
    return value == "true"
