"""Choose the partition of a keyed record as Kafka's default partitioner does.

Source: org.apache.kafka.common.utils.Utils.murmur2 and BuiltInPartitioner.

Many keys of one length are hashed together: they lie side by side in one large integer, each in a lane of 64 bits, of
which the lower half holds its value and the upper half what a multiplication carries.
"""

import struct
from collections.abc import Sequence
from typing import Final

_SEED: Final = 0x9747B28C
_MULTIPLIER: Final = 0x5BD1E995
_MASK: Final = 0xFFFFFFFF
_LANE_BYTES: Final = 8
TOGETHER_MIN: Final = 16
"""For fewer keys of one length, each by itself is quicker."""


def murmur2(data: bytes) -> int:
    """Kafka's murmur2 of `data` as an unsigned 32-bit integer."""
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
    """The partition (0 <= p < `partitions`) of a key: `(murmur2(key) & 0x7fffffff) % partitions`."""
    assert partitions > 0, partitions
    return (murmur2(key) & 0x7FFFFFFF) % partitions


def partitions_for_keys(keys: Sequence[bytes], partitions: int) -> list[int]:
    """`partition_for_key` of each key."""
    if partitions == 1:
        return [0] * len(keys)
    by_length: dict[int, list[bytes]] = {}
    for key in keys:
        by_length.setdefault(len(key), []).append(key)
    hashes = {
        length: iter(_murmur2_of_many(alike) if len(alike) >= TOGETHER_MIN else map(murmur2, alike))
        for length, alike in by_length.items()
    }
    return [(next(hashes[len(key)]) & 0x7FFFFFFF) % partitions for key in keys]


def _murmur2_of_many(keys: Sequence[bytes]) -> Sequence[int]:
    """Return `murmur2` of keys of one length, in the lower 32 bits of each number."""
    count, length = len(keys), len(keys[0])
    joined = b"".join(keys)
    ones = int.from_bytes(b"\1".ljust(_LANE_BYTES, b"\0") * count, "little")
    mask = ones * _MASK

    def lanes_of(start: int, width: int) -> int:
        """Return the number that begins at `start` in each key."""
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
    values ^= values >> 15
    return struct.unpack(f"<{count}Q", values.to_bytes(_LANE_BYTES * count, "little"))
