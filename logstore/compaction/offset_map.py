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
_SLOT_WORDS: Final = 3

_split_digest: Final = Struct("<qqI12x").unpack
"""Returns the two words of a key's hash, and a number that selects the first slot to try."""


class OffsetMap:
    """A map from each record key to its last offset, with a fixed capacity. It is not thread-safe."""

    __slots__ = ("_keys_max", "_slots", "_words", "keys")

    def __init__(self, *, buffer_bytes: int, keys_max: int) -> None:
        """Allocate a table that is large enough for `keys_max` keys, but at most `buffer_bytes` large."""
        self._slots = max(SLOTS_MIN, min(buffer_bytes // SLOT_BYTES, int(keys_max / LOAD_MAX) + 1))
        self._keys_max = max(1, int(self._slots * LOAD_MAX))
        self.keys = 0
        # The kernel supplies these zeroed pages as they are used. Filling a large table would hold the interpreter.
        self._words = aligned_buffer(SLOT_BYTES * self._slots).cast("q")
        """For each slot, the offset plus one and then the hash. As neighbours, they mostly share a cache line."""

    def put(self, key: bytes, offset: int) -> bool:
        """Set the last offset of `key`; returns False if the key is new and the map is full."""
        first, second, start = _split_digest(blake2s(key).digest())
        at, last_offset = self._find(first, second, start)
        if last_offset == NO_OFFSET:
            if self.keys >= self._keys_max:
                return False
            self._words[at + 1] = first
            self._words[at + 2] = second
            self.keys += 1
        self._words[at] = offset + 1
        return True

    def last_offset(self, key: bytes) -> int:
        """Return the last offset of `key`, or NO_OFFSET if the key is not in the map."""
        first, second, start = _split_digest(blake2s(key).digest())
        _, last_offset = self._find(first, second, start)
        return last_offset

    def _find(self, first: int, second: int, start: int) -> tuple[int, int]:
        """Return the position and the offset of the slot with this hash, or a free slot's position and NO_OFFSET."""
        words = self._words
        at = start % self._slots * _SLOT_WORDS
        while next_offset := words[at]:
            if words[at + 1] == first and words[at + 2] == second:
                return at, next_offset - 1
            at += _SLOT_WORDS
            if at == self._slots * _SLOT_WORDS:
                at = 0
        return at, NO_OFFSET
