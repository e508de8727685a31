"""What the Python clients and `kraft produce` decide alike: partitions, the size of runs, and what is written.

A *run* is the records that a bulk write gathers and sends together. It ends before the next begins.
The module has no I/O and no clock.

Invariant (P2): a record gets its partition once, before it is sent. What is learned later affects only later records.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from kraft_log.core.links.sizes import RUN_TARGET_S, TransferSize
from kraft_log.core.partitioner import partitions_for_keys
from kraft_log.errors import Progress

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence
    from collections.abc import Set as AbstractSet

RUN_BYTES: Final = 512 * 1024
"""The usual size of a run, which is well below the 1 MiB that topics and proxies take by default."""
RUN_BYTES_MAX: Final = 16 * 2**20
FAR_RUN_BYTES_MIN: Final = 128 * 1024
PARTITION_BYTES_MIN: Final = 16 * 1024
"""A run does not shrink below this size for each of its partitions, because the batches' heads would fill the link."""
PARTITION_BYTES_MAX: Final = 256 * 1024
"""For a near cluster, a run grows to this size for each of its partitions. A larger batch would save little."""
GATHERING_S: Final = 0.1
GATHERING_S_MAX: Final = 1.0


# ---- partitions


class Layout(NamedTuple):
    """A topic's partitions, as a producer knows them."""

    partitions_count: int
    writable: Sequence[int]
    """The partitions for records without a key. It is never empty."""


def layout_of(partitions_count: int, *flawed: Iterable[int]) -> Layout:
    """Return the layout that avoids each set of `flawed` partitions, the worst first, as long as others remain."""
    writable: Sequence[int] = range(partitions_count)
    for avoided in filter(None, map(set, flawed)):
        writable = [partition for partition in writable if partition not in avoided] or writable
    return Layout(partitions_count, writable)


class PartitionChoice:
    """Chooses the partitions of one producer's records for one topic."""

    def __init__(self, rotation: int, is_stalled: Callable[[int], bool] = lambda _: False) -> None:
        """`rotation` should be random, so that short programs do not all write to partition 0."""
        self._rotation = rotation
        self._is_stalled = is_stalled

    def present(self, layout: Layout) -> int:
        """Return the partition whose turn it is."""
        return layout.writable[self._rotation % len(layout.writable)]

    def advance(self, layout: Layout) -> int:
        """Return the next partition for records without a key. It is a stalled one only if all are."""
        for _ in layout.writable:
            self._rotation += 1
            if not self._is_stalled(partition := self.present(layout)):
                return partition
        self._rotation += 1
        return self.present(layout)

    def divide(
        self, layout: Layout, keys: Sequence[bytes | None], named: Mapping[int, int], fullness: float
    ) -> Mapping[int, Sequence[int]]:
        """Return the indexes of each partition's records, in their order.

        `named` has the partition of each record that names its own, by the record's index. Records with neither get
        one partition for each usual run's worth, which is what `fullness` counts.
        """
        if not named and layout.partitions_count == 1:
            return {0: range(len(keys))}
        present_keys = [key for key in keys if key is not None]
        if not named and not present_keys and fullness < 2:
            return {self.advance(layout): range(len(keys))}
        partitions = partitions_for_keys(present_keys, layout.partitions_count)
        if len(present_keys) < len(keys):
            by_key = iter(partitions)
            in_turn = [self.advance(layout) for _ in range(min(max(1, int(fullness)), len(layout.writable)))]
            share = -(-len(keys) // len(in_turn))
            partitions = [in_turn[index // share] if key is None else next(by_key) for index, key in enumerate(keys)]
        for index, partition in named.items():
            partitions[index] = partition
        indexes: defaultdict[int, list[int]] = defaultdict(list)
        for index, partition in enumerate(partitions):
            indexes[partition].append(index)
        return indexes


# ---- sizes


class Link(Protocol):
    """What a session has learned about the way to its cluster."""

    timeout_s: float

    @property
    def is_far(self) -> bool: ...
    @property
    def needs_small_writes(self) -> bool: ...


class RunSize:
    """The size of a bulk write's next run.

    Each partition of a run costs a batch, and each run to a far cluster costs a round trip. So a run grows with its
    partitions or with the distance, but only to what the link has carried in `RUN_TARGET_S`.
    """

    def __init__(self) -> None:
        self._size = TransferSize(least=FAR_RUN_BYTES_MIN, first=RUN_BYTES, most=RUN_BYTES_MAX)

    @property
    def scale(self) -> float:
        """How many usual runs' worth the next run may have."""
        return self._size.bytes / RUN_BYTES

    def note(self, link: Link, *, fullness: float, partitions_count: int, seconds: float) -> None:
        """Adapt to a run that was written to so many partitions in this time.

        `fullness` is its size in usual runs. A run that is full of tiny records counts like any other full run.
        """
        size = self._size
        size.note(int(fullness * RUN_BYTES), seconds, min(RUN_TARGET_S, link.timeout_s / 8))
        if link.needs_small_writes:
            size.bytes = min(size.bytes, RUN_BYTES)
        if link.is_far:
            size.bytes = max(size.bytes, min(RUN_BYTES, partitions_count * PARTITION_BYTES_MIN))
        else:
            size.bytes = max(RUN_BYTES, min(size.bytes, partitions_count * PARTITION_BYTES_MAX))


def gathering_s(fullness: float) -> float:
    """Return for how long a run of this many usual runs' worth waits for more records."""
    return min(GATHERING_S * (1 + int(fullness)), max(GATHERING_S, GATHERING_S_MAX))


# ---- outcomes


def progress_of(numbers: Sequence[int], written: AbstractSet[int], doubtful: Iterable[int] = ()) -> Progress:
    """Return what is written after a run whose records have these ascending numbers. All earlier runs are written.

    The result's `written_count` is the number of the first record that is missing.
    """
    missing = next((number for number in numbers if number not in written), numbers[-1] + 1)
    return Progress(missing, tuple(sorted(number for number in written if number > missing)), tuple(sorted(doubtful)))
