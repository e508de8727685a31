"""Receipts: the names of deliveries. Any node can read one, since it has all that finds the record and its lock.

A receipt is `LOCK.OFFSET`. The lock has topic id, partition, and the lock's epoch and number in base64, with a checksum
that also covers the group id: so a receipt that is damaged, or is of another group, is refused. It is no secret.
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
    """What all receipts of a lock begin with; the offset follows."""
    (topic_id, partition), lock_id = lock
    fields = _FIELDS.pack(topic_id.bytes, partition, *lock_id)
    checksum = zlib.crc32(fields + group_id.encode()).to_bytes(4, "big")[:_CHECKSUM_BYTES]
    return base64.urlsafe_b64encode(fields + checksum).decode() + "."


def read_lock(group_id: str, prefix: str) -> ReceiptLock | None:
    """The lock of a `receipt_prefix`; None if it is none of this group."""
    try:
        topic_id, partition, epoch, number = _FIELDS.unpack_from(base64.urlsafe_b64decode(prefix[:LOCK_LENGTH]))
    except (ValueError, struct.error):
        return None
    lock = ReceiptLock(SharedPartition(UUID(bytes=topic_id), partition), (epoch, number))
    return lock if receipt_prefix(group_id, lock) == prefix else None


def split_receipt(receipt: str) -> tuple[str, int]:
    """The prefix and the offset; the prefix is empty if there is no offset."""
    digits = receipt[LOCK_LENGTH + 1 :]
    is_offset = digits.isascii() and digits.isdigit() and len(digits) <= OFFSET_DIGITS_MAX
    return (receipt[: LOCK_LENGTH + 1], int(digits)) if is_offset else ("", 0)
