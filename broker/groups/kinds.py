"""The kinds of groups beside the classic one, and the decoding of their records. Pure."""

from typing import Final

from broker.coordination.versioned import decode_versioned, version_of
from broker.groups.consumer.loading import CONSUMER_KIND
from broker.groups.kind import Kind, KindRecord
from broker.groups.share.group import SHARE_KIND

KINDS: Final[tuple[Kind, ...]] = (CONSUMER_KIND, SHARE_KIND)
"""Where the log has several kinds under one id, a classic group counts, else the first of these."""


def read_kind_record(key: bytes, value: bytes | None) -> tuple[int, KindRecord] | None:
    """The position of a record's kind in `KINDS`, and the record; None for an unknown type. Raises DecodeError."""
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
