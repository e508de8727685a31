"""Decides which records a leader checks (CRC) before it sends them to a follower (S18).

The check costs as much as the rest of a fetch, and the follower repeats it. Records of the current leader epoch were
checked at their append and are still in memory; older ones come from the disk. A follower that fetches the same offset
twice may have received broken records, so the leader checks them, and its log finds the damage.
"""


class DiskSuspicion:
    """The last offset that each follower of a partition fetched."""

    __slots__ = ("_given",)

    def __init__(self) -> None:
        self._given: dict[int, int] = {}

    def clear(self) -> None:
        """Forget all followers: a new leader epoch begins."""
        self._given.clear()

    def should_check(self, broker_id: int, fetch_offset: int, *, epoch_start_offset: int) -> bool:
        """Whether to check the records from `fetch_offset` on before they go to follower `broker_id`."""
        is_repeated = self._given.get(broker_id) == fetch_offset
        self._given[broker_id] = fetch_offset
        return is_repeated or fetch_offset < epoch_start_offset
