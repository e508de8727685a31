"""The last offset of each key, in a fixed amount of memory, like Kafka's SkimpyOffsetMap.

This is a hash table with open addressing. A slot has 16 bytes for the key's hash and 8 bytes for the offset plus one,
so that zero marks a free slot. Two keys with the same 128-bit hash would count as one key, and the older record would
be lost. That happens once in 10^25 cleanings of five million keys, which is less often than disks and memory fail. The
map refuses new keys above `LOAD_MAX`, because searches get slow there.
"""

from hashlib import blake2s
from struct import Struct
from typing import Final

from logstore.storage import aligned_buffer
from wire.identifiers import NO_OFFSET

SLOT_BYTES: Final = 24
LOAD_MAX: Final = 0.75
"""The share of the slots that may be used. It is lower than Kafka's 0.9, because a probe costs more in Python."""
SLOTS_MIN: Final = 8
HASH_BYTES: Final = 16

_hash_of = Struct("<QQ").unpack


class OffsetMap:
    """A map from each record key to its last offset, with a fixed capacity. It is not thread-safe."""

    __slots__ = ("_ends", "_first", "_keys_max", "_second", "_slots", "keys")

    def __init__(self, *, buffer_bytes: int, keys_max: int) -> None:
        """Allocate a table that is large enough for `keys_max` keys, but at most `buffer_bytes` large."""
        self._slots = max(SLOTS_MIN, min(buffer_bytes // SLOT_BYTES, int(keys_max / LOAD_MAX) + 1))
        self._keys_max = max(1, int(self._slots * LOAD_MAX))
        self.keys = 0
        # The kernel supplies these zeroed pages as they are used. Filling a large table would hold the interpreter.
        self._first, self._second, self._ends = (aligned_buffer(8 * self._slots).cast("Q") for _ in range(3))

    def put(self, key: bytes, offset: int) -> bool:
        """Set the last offset of `key`; returns False if the key is new and the map is full."""
        first, second = _hash_of(blake2s(key, digest_size=HASH_BYTES).digest())
        slot = first % self._slots
        ends, firsts, seconds = self._ends, self._first, self._second
        while ends[slot]:
            if firsts[slot] == first and seconds[slot] == second:
                ends[slot] = offset + 1
                return True
            slot += 1
            if slot == self._slots:
                slot = 0
        if self.keys >= self._keys_max:
            return False
        firsts[slot], seconds[slot], ends[slot] = first, second, offset + 1
        self.keys += 1
        return True

    def last_offset(self, key: bytes) -> int:
        """Return the last offset of `key`, or NO_OFFSET if the key is not in the map."""
        first, second = _hash_of(blake2s(key, digest_size=HASH_BYTES).digest())
        slot = first % self._slots
        ends, firsts, seconds = self._ends, self._first, self._second
        while ends[slot]:
            if firsts[slot] == first and seconds[slot] == second:
                found: int = ends[slot] - 1
                return found
            slot += 1
            if slot == self._slots:
                slot = 0
        return NO_OFFSET
