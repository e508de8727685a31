"""Builds and parses the setting `mirror.source` of a mirrored topic, which is the source's `CLUSTER_ID:TOPIC_ID`.

A topic that is being restored has the same setting, with values that `cli/backups/topic_restore.py` builds.
"""

import re
from typing import Final

_OF_A_MIRROR: Final = re.compile(r"(?!store:|take-over:)(.*):[\w-]{22}", re.DOTALL)
"""The value of a restore from a cluster's store also ends with a topic's id, so its prefixes are excluded."""


def mirror_source_text(cluster_id: str, topic_id: str) -> str:
    return f"{cluster_id}:{topic_id}"


def mirrored_cluster_id(mirror_source: str) -> str | None:
    """Return the source cluster's id from a value of `mirror.source`, or None if the value has another form."""
    found = _OF_A_MIRROR.fullmatch(mirror_source)
    return None if found is None else found[1]
