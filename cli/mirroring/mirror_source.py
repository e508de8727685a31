"""The value of `mirror.source` in a mirrored topic: `CLUSTER_ID:TOPIC_ID` of the source. A restore's has more parts."""

import re
from typing import Final

_OF_A_MIRROR: Final = re.compile(r"(.*):[\w-]{22}", re.DOTALL)


def mirror_source_text(cluster_id: str, topic_id: str) -> str:
    return f"{cluster_id}:{topic_id}"


def mirrored_cluster_id(mirror_source: str) -> str | None:
    """The id of the source; None if the value is not a mirror's."""
    found = _OF_A_MIRROR.fullmatch(mirror_source)
    return None if found is None else found[1]
