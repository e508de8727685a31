"""The origin of a quorum: an id that it gets when it is formed, and that its copies and recoveries keep.

Two quorums can have the same cluster id, since that id is a setting. Their origins show whether one descends from the
other or both were formed separately, and which was formed first (V14).

The origin is the first 16 bytes of `Lineage.quorum_id`, so it reaches every log and every hello in a field that all
releases pass on unchanged. A new cluster has a dated origin: a UUID of version 7, which begins with the time
(RFC 9562). An undated origin is of a cluster that an earlier release has formed, so that cluster counts as older.

Pure: no disk, no clock, no network.
"""

from typing import Final
from uuid import UUID

from kraft.voter_set import ORIGIN_BYTES

_TIME_BYTES: Final = 6
_DATED_VERSION: Final = 7


def dated_origin(random_id: UUID, now_ms: int) -> UUID:
    """Return the origin of a quorum that is formed at this time of the wall clock."""
    time = (now_ms % 2 ** (8 * _TIME_BYTES)).to_bytes(_TIME_BYTES)
    return UUID(bytes=time + bytes([_DATED_VERSION << 4]) + random_id.bytes[_TIME_BYTES + 1 :])


def is_dated(origin: bytes) -> bool:
    """Whether the origin begins with the time at which its quorum was formed."""
    return len(origin) == ORIGIN_BYTES and origin[_TIME_BYTES] >> 4 == _DATED_VERSION


def is_formed_earlier(origin: bytes, *, than: bytes) -> bool:
    """Whether the quorum of `origin` was formed separately from the quorum of `than`, and before it.

    Returns False if the two origins do not show that.
    """
    if not origin or not is_dated(than):
        return False
    return not is_dated(origin) or origin[:_TIME_BYTES] < than[:_TIME_BYTES]
