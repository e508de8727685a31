"""Builds and parses receipts, which identify the deliveries of records to HTTP workers.

Any node can use a receipt, because it has everything that is needed to find the record and its lock. A receipt is
`LOCK.OFFSET`. `LOCK` is the base64 of the topic id, the partition, the lock's epoch and number, and a checksum. The
checksum also covers the group id, so a damaged receipt or a receipt of another group is refused. A receipt is no
secret.
"""

import base64
import struct
import zlib
from typing import Final, NamedTuple
from uuid import UUID

from broker.groups.share.state import SharedPartition

_FIELDS: Final = struct.Struct(">16siqq")
_CHECKSUM_BYTES: Final = 3
LOCK_LENGTH: Final = (_FIELDS.size + _CHECKSUM_BYTES) // 3 * 4
OFFSET_DIGITS_MAX: Final = 18


class ReceiptLock(NamedTuple):
    partition: SharedPartition
    lock_id: tuple[int, int]


def receipt_prefix(group_id: str, lock: ReceiptLock) -> str:
    """Return the text with which all receipts of a lock begin. A receipt is this text followed by an offset."""
    (topic_id, partition), lock_id = lock
    fields = _FIELDS.pack(topic_id.bytes, partition, *lock_id)
    checksum = zlib.crc32(fields + group_id.encode()).to_bytes(4, "big")[:_CHECKSUM_BYTES]
    return base64.urlsafe_b64encode(fields + checksum).decode() + "."


def read_lock(group_id: str, prefix: str) -> ReceiptLock | None:
    """Return the lock that a `receipt_prefix` encodes, or None if the prefix is damaged or is of another group."""
    try:
        topic_id, partition, epoch, number = _FIELDS.unpack_from(base64.urlsafe_b64decode(prefix[:LOCK_LENGTH]))
    except (ValueError, struct.error):
        return None
    lock = ReceiptLock(SharedPartition(UUID(bytes=topic_id), partition), (epoch, number))
    # Building the prefix again verifies the checksum, and so the group.
    return lock if receipt_prefix(group_id, lock) == prefix else None


def split_receipt(receipt: str) -> tuple[str, int]:
    """Split a receipt into its prefix and its offset. Return ("", 0) if it does not end in a valid offset."""
    digits = receipt[LOCK_LENGTH + 1 :]
    is_offset = digits.isascii() and digits.isdigit() and len(digits) <= OFFSET_DIGITS_MAX
    return (receipt[: LOCK_LENGTH + 1], int(digits)) if is_offset else ("", 0)
