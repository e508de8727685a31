"""The rules for a group's offsets in topics that are mirrors. Pure.

A mirror keeps no state, so it can't know whether an offset here is its own earlier copy, which it should move forward,
or was set here, as for a replay. The coordinator therefore marks the offsets that consumers, workers and operators set
in a mirrored topic as the group's *own*. M4: a copy never replaces such an offset, and never moves a group back.
"""

from typing import NamedTuple

from metadata.image import SAFEGUARDS_METADATA_VERSION, Image
from metadata.topic_configs import MIRROR_SOURCE


class PresentOffset(NamedTuple):
    """Where a group is in a partition here."""

    offset: int
    is_own: bool


def is_mirror(image: Image, topic_name: str) -> bool:
    topic = image.topic(topic_name)
    return topic is not None and MIRROR_SOURCE in topic.configs


def marks_own_offsets(image: Image, topic_name: str) -> bool:
    """Whether an offset that is set in this topic gets the mark. Older nodes would lose it, so it waits for them."""
    return image.cluster_metadata_version >= SAFEGUARDS_METADATA_VERSION and is_mirror(image, topic_name)


def takes_copy(present: PresentOffset | None, offset: int, *, is_guess: bool) -> bool:
    """Whether a mirror's offset replaces the present one. A guess counts only while the group has none."""
    return present is None or (present.offset < offset and not present.is_own and not is_guess)
