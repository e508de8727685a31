"""Lists the kinds of groups other than the classic kind, and decodes their records. Pure."""

from typing import Final

from broker.coordination.versioned import decode_versioned, version_of
from broker.groups.consumer.loading import CONSUMER_KIND
from broker.groups.kind import Kind, KindRecord
from broker.groups.share.group import SHARE_KIND

KINDS: Final[tuple[Kind, ...]] = (CONSUMER_KIND, SHARE_KIND)
"""The kinds in order of precedence. If the log has records of several kinds for one group id, a classic group wins, and
otherwise the first kind in this list."""


def read_kind_record(key: bytes, value: bytes | None) -> tuple[int, KindRecord] | None:
    """Decode a record, and return the position of its kind in `KINDS` together with the record.

    Returns None for a record of an unknown type. Raises DecodeError.
    """
    known = _TYPES.get(version_of(key))
    if known is None:
        return None
    position, key_class, value_class = known
    decoded = None if value is None else decode_versioned(value_class, value)
    return position, KindRecord(decode_versioned(key_class, key), decoded)


_TYPES: Final = {
    key.wire_versions.last: (position, key, value)
    for position, kind in enumerate(KINDS)
    for key, value in kind.values.items()
}
