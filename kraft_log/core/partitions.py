"""Chooses a key's partition as Kafka's Java client does (`Utils.murmur2`). A test checks that nodes choose the same."""

import struct
from typing import Final

_SEED: Final = 0x9747B28C
_MULTIPLIER: Final = 0x5BD1E995
_MASK: Final = 0xFFFFFFFF


def partition_for_key(key: bytes, partitions_count: int) -> int:
    """Return the partition for records with this key, from 0 to `partitions_count - 1`."""
    if partitions_count == 1:
        return 0
    value, whole = _SEED ^ len(key), len(key) & ~3
    for (word,) in struct.iter_unpack("<I", key[:whole]):
        mixed = (word * _MULTIPLIER) & _MASK
        value = ((value * _MULTIPLIER) ^ ((mixed ^ (mixed >> 24)) * _MULTIPLIER)) & _MASK
    if whole < len(key):
        value = ((value ^ int.from_bytes(key[whole:], "little")) * _MULTIPLIER) & _MASK
    value = ((value ^ (value >> 13)) * _MULTIPLIER) & _MASK
    return ((value ^ (value >> 15)) & 0x7FFFFFFF) % partitions_count
