"""Choose the partition of a keyed record as Kafka's Java client does by default.

Source: org.apache.kafka.common.utils.Utils.murmur2 and BuiltInPartitioner.

For speed, many keys of the same length are hashed at once. One large integer holds the state of all their hashes side
by side, each in a *lane* of 64 bits. The lower half of a lane holds the 32-bit state. The upper half takes the overflow
of a multiplication, so that the overflow does not reach the next lane.
"""

import struct
from collections.abc import Sequence
from typing import Final

_SEED: Final = 0x9747B28C
_MULTIPLIER: Final = 0x5BD1E995
_MASK: Final = 0xFFFFFFFF
_LANE_BYTES: Final = 8
TOGETHER_MIN: Final = 16
"""The fewest keys of the same length that are hashed at once. For fewer keys, hashing each key alone is faster."""


def murmur2(data: bytes) -> int:
    """Return Kafka's murmur2 hash of `data`, as an unsigned 32-bit integer."""
    length = len(data)
    value = _SEED ^ (length & _MASK)
    whole = length & ~3
    for (word,) in struct.iter_unpack("<I", data[:whole]):
        mixed = (word * _MULTIPLIER) & _MASK
        mixed = ((mixed ^ (mixed >> 24)) * _MULTIPLIER) & _MASK
        value = ((value * _MULTIPLIER) & _MASK) ^ mixed
    rest = length - whole
    if rest:
        value = ((value ^ int.from_bytes(data[whole:], "little")) * _MULTIPLIER) & _MASK
    value = ((value ^ (value >> 13)) * _MULTIPLIER) & _MASK
    return value ^ (value >> 15)


def partition_for_key(key: bytes, partitions: int) -> int:
    """Return the partition for a key, which is `(murmur2(key) & 0x7fffffff) % partitions`."""
    assert partitions > 0, partitions
    return (murmur2(key) & 0x7FFFFFFF) % partitions


def partitions_for_keys(keys: Sequence[bytes], partitions: int) -> list[int]:
    """Return the partition for each key, like `partition_for_key` but faster for many keys."""
    if partitions == 1:
        return [0] * len(keys)
    if len(keys) < TOGETHER_MIN:
        return [partition_for_key(key, partitions) for key in keys]
    lengths = list(map(len, keys))
    by_length: dict[int, list[bytes]] = {length: [] for length in set(lengths)}
    if len(by_length) == 1:
        return _partitions_for_alike(keys, partitions)
    for key in keys:
        by_length[len(key)].append(key)
    found = {length: iter(_partitions_for_alike(alike, partitions)) for length, alike in by_length.items()}
    return [next(found[length]) for length in lengths]


def _partitions_for_alike(keys: Sequence[bytes], partitions: int) -> list[int]:
    """Return the partitions for keys that all have the same length."""
    if len(keys) < TOGETHER_MIN:
        return [partition_for_key(key, partitions) for key in keys]
    return [value % partitions for value in _murmur2_of_many(keys)]


def _murmur2_of_many(keys: Sequence[bytes]) -> Sequence[int]:
    """Return the lower 31 bits of each key's `murmur2`, for keys that all have the same length."""
    count = len(keys)
    length = len(keys[0])
    joined = b"".join(keys)
    ones = int.from_bytes(b"\1".ljust(_LANE_BYTES, b"\0") * count, "little")
    mask = ones * _MASK

    def lanes_of(start: int, width: int) -> int:
        """Return one large integer whose lanes hold the `width` bytes at `start` of each key, as little-endian."""
        lanes = bytearray(_LANE_BYTES * count)
        for byte in range(width):
            lanes[byte::_LANE_BYTES] = joined[start + byte :: length]
        return int.from_bytes(lanes, "little")

    whole = length & ~3
    values = ones * (_SEED ^ length)
    for start in range(0, whole, 4):
        mixed = (lanes_of(start, 4) * _MULTIPLIER) & mask
        mixed = (((mixed ^ (mixed >> 24)) & mask) * _MULTIPLIER) & mask
        values = ((values * _MULTIPLIER) & mask) ^ mixed
    if whole < length:
        values = ((values ^ lanes_of(whole, length - whole)) * _MULTIPLIER) & mask
    values = (((values ^ (values >> 13)) & mask) * _MULTIPLIER) & mask
    values = (values ^ (values >> 15)) & (ones * 0x7FFFFFFF)
    return struct.unpack(f"<{count}Q", values.to_bytes(_LANE_BYTES * count, "little"))
