"""Keeps the `FetchSet` of a consumer without a fetch session for the next request of its connection.

Such a consumer (librdkafka, for one) names the same partitions in request after request. Each request still reads all
its partitions, in its own order. A kept set saves only the checks of ACLs, the look-ups of replicas, and registering
the watchers again. Invariants:

- A set serves only requests with the same `conditions`, which cover all that those checks and look-ups depend on.
- The kept sets of a node have at most `KEPT_PARTITIONS_MAX` partitions. Beyond that, each request gets a new set.
- A set is dropped within two seconds after its last response, because it costs time at every append to its partitions.
"""

from typing import Final

from broker.access.identity import Identity
from broker.async_purgatory import AsyncPurgatory
from broker.fetches.fetch_set import FetchSet

KEPT_PARTITIONS_MAX: Final = 50_000
"""Each topic of a set counts as one more partition. A partition takes about half a KiB."""


class KeptPartitions:
    """Counts the partitions in all kept sets of a node."""

    __slots__ = ("count", "count_max")

    def __init__(self) -> None:
        self.count = 0
        self.count_max = KEPT_PARTITIONS_MAX


class KeptFetchSet:
    """The kept set of one connection, which must handle one fetch at a time."""

    __slots__ = ("_conditions", "_count", "_fetched", "_is_used", "_purgatory", "_total")

    def __init__(self, purgatory: AsyncPurgatory, total: KeptPartitions) -> None:
        self._purgatory = purgatory
        self._total = total
        self._fetched: FetchSet | None = None
        self._conditions: object = None
        self._count = 0
        self._is_used = False

    def take(self, identity: Identity, conditions: object, count: int) -> FetchSet | None:
        """Return the set for a request with `count` partitions, or None if the node may not keep that many more.

        No partition of the set is marked as unread. The caller must add the request's partitions, call
        `drop_all_but_unread`, and begin the fetch before the loop runs anything that could change the `conditions`.
        """
        fetched = self._fetched
        total = self._total
        if total.count - self._count + count > total.count_max:
            self.drop()
            return None
        if fetched is None or fetched.identity is not identity or conditions != self._conditions:
            self.drop()
            fetched = self._fetched = FetchSet(self._purgatory, follower=None, identity=identity)
            self._conditions = conditions
        assert fetched.waiting is None
        fetched.unread.clear()
        total.count += count - self._count
        self._count = count
        self._is_used = True
        return fetched

    def drop_if_idle(self) -> None:
        """Drop the set if no fetch has used it since the last call. Call this once a second."""
        if self._fetched is not None and self._fetched.waiting is None:
            if not self._is_used:
                self.drop()
            self._is_used = False

    def drop(self) -> None:
        if self._fetched is not None:
            self._fetched.close()
            self._total.count -= self._count
            self._fetched = None
            self._conditions = None
            self._count = 0
