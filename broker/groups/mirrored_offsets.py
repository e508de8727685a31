"""The rules for a group's offsets in mirrored topics. Pure.

A mirror keeps no state. So it can't know whether an offset in this cluster is its own earlier copy, which it should
move forward, or was set here on purpose, for example for a replay. The coordinator therefore marks the offsets that
consumers, workers and operators set in a mirrored topic as the group's *own*. A copied offset never replaces such an
offset, and never moves a group back (M4).
"""

from typing import NamedTuple

from metadata.image import Image
from metadata.topic_configs import MIRROR_SOURCE


class PresentOffset(NamedTuple):
    """A group's current offset in a partition of this cluster. `is_own` is true if it was set here, not by a mirror."""

    offset: int
    is_own: bool


def is_mirror(image: Image, topic_name: str) -> bool:
    topic = image.topic(topic_name)
    return topic is not None and MIRROR_SOURCE in topic.configs


def takes_copy(present: PresentOffset | None, offset: int, *, is_guess: bool) -> bool:
    """Whether the `offset` that a mirror has copied may replace the group's `present` offset (M4).

    A group without an offset takes any copy. Otherwise the copy must move the group forward, must not be a guess, and
    must not replace an offset that was set in this cluster.
    """
    return present is None or (present.offset < offset and not present.is_own and not is_guess)
