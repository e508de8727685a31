"""The pure core of an acquire request: decides which leaders to ask for jobs, and where and how long to wait.

A request runs in rounds. Each round has up to three steps, and skips the later ones once it has jobs for the
worker: it takes the urgent jobs that are ready, it takes any jobs that are ready, and it waits for jobs. The driver
(`acquire.py`) makes the calls, and reports their results here.

A request that names both urgent and other topics first asks all leaders for urgent jobs, and takes other jobs only if
it gets none. That is a preference and no invariant: a leader that is slow to respond is passed over.
"""

from bisect import bisect_right
from collections.abc import Collection, Mapping
from enum import Enum, Flag, auto
from itertools import accumulate
from typing import Final, NamedTuple
from uuid import UUID

from broker.errors import OutcomeUnknownError
from broker.groups.share.state import SharedPartition
from wire.errors import ErrorCode, RefusedError

WAIT_S: Final = 10.0
"""The longest wait for records before the leaders are looked up again.

`MISSING_WAIT_S` applies instead if a partition has no leader or a leader has failed.
"""
MISSING_WAIT_S: Final = 0.5
URGENT_WAIT_S: Final = 0.25
"""How long a request waits for a permit for an urgent job."""

Failure = RefusedError | OutcomeUnknownError
Leaders = Mapping[int, list[SharedPartition]]
"""Partitions by the broker id of their leader."""


class State(Enum):
    """Where a round is. It only moves forward, and ends in one of the last three states.

    TAKING_URGENT ── on_urgent_taken ──▶ TAKING_ANY ── next_wait ──▶ WAITING, LACKS_GROUP or ENDED
    """

    TAKING_URGENT = auto()
    """The round takes the urgent jobs that are ready. A round without urgent topics skips this state."""
    TAKING_ANY = auto()
    """The round takes any jobs that are ready, unless it has urgent ones."""
    WAITING = auto()
    """The round waits once, and takes what arrives. If the group turns out to be missing, the next round sets it up."""
    LACKS_GROUP = auto()
    """The round does not wait, because a leader has said that the group must be set up for one of the topics."""
    ENDED = auto()
    """The round does not wait, because it has a result, its time is up, or all leaders have failed."""


class Found(Flag):
    """What the leaders have had for the worker. Different leaders may contribute one finding each."""

    NOTHING = 0
    JOBS = auto()
    WAITING_LAST_DELIVERY = auto()
    """A job waits for an idle worker, because its last delivery must run alone."""


class Wait(NamedTuple):
    leaders: Leaders
    timeout_ms: int


class Round:
    """One attempt to get jobs from the leaders that the partitions had when the attempt began."""

    def __init__(
        self,
        partitions: list[tuple[SharedPartition, int | None]],
        *,
        rotation: float,
        urgent_ids: Collection[UUID] = (),
        has_rate_limit: bool = False,
    ) -> None:
        """`partitions` has each partition with the broker id of its leader, or with None if it has no leader.

        `rotation`, from 0 to 1, chooses which partition and which leader come first. `urgent_ids` are the topics that
        go before the request's other topics.
        """
        self.leaders: dict[int, list[SharedPartition]] = {}
        """The partitions with which the round continues, by the broker id of their leader."""
        self.state = State.TAKING_URGENT if urgent_ids else State.TAKING_ANY
        self.found = Found.NOTHING
        self._urgent_ids: Final = urgent_ids
        self._rotation: Final = rotation
        self._has_rate_limit: Final = has_rate_limit
        self._failures: dict[int, Failure] = {}
        self._silent: set[int] = set()
        """The leaders that have not said in time whether they have jobs."""
        self._leaderless: list[SharedPartition] = []
        self._urgent: dict[int, list[SharedPartition]] = {}
        self._wait_s_max = WAIT_S
        first = int(rotation * len(partitions))
        for partition, broker_id in partitions[first:] + partitions[:first]:
            if broker_id is None:
                self._leaderless.append(partition)
            else:
                self.leaders.setdefault(broker_id, []).append(partition)

    # ---- the steps

    def on_urgent_probed(self, ready_counts: Mapping[int, int], silent: Collection[int]) -> Leaders:
        """Like `on_probed`, for the question about urgent jobs. Only urgent partitions are returned."""
        for broker_id, partitions in self.on_probed(ready_counts, silent).items():
            if urgent := [partition for partition in partitions if partition.topic_id in self._urgent_ids]:
                self._urgent[broker_id] = urgent
        return self._urgent

    def on_urgent_taken(self) -> None:
        """Keep the rest of the round to the urgent partitions, if their jobs wait for permits.

        A leader asks for permits only where a worker waits. So the rate goes to the urgent jobs if the request waits
        only at their partitions. A wait at all partitions is short, so that the next round sees new urgent jobs.
        """
        assert self.state is State.TAKING_URGENT
        self.state = State.TAKING_ANY
        if not self._has_rate_limit or Found.WAITING_LAST_DELIVERY in self.found:
            return
        if self._urgent and self._failures.keys().isdisjoint(self._urgent):
            self.leaders = self._urgent
            self._wait_s_max = URGENT_WAIT_S
        else:
            self._wait_s_max = MISSING_WAIT_S

    def on_probed(self, ready_counts: Mapping[int, int], silent: Collection[int]) -> Leaders:
        """Note the leaders that have not responded in time, and return where to acquire, as `in_rotation` does."""
        self._silent.update(silent)
        return self.in_rotation(ready_counts)

    def in_rotation(self, ready_counts: Mapping[int, int]) -> Leaders:
        """Return the leaders that have jobs, in the order in which to acquire from them.

        `ready_counts` has each leader's number of partitions with jobs. Over many requests, each leader comes first in
        proportion to that number.
        """
        ready = sorted(ready_counts)
        ends = list(accumulate(map(ready_counts.__getitem__, ready)))
        first = bisect_right(ends, self._rotation * sum(ready_counts.values()))
        return {broker_id: self.leaders[broker_id] for broker_id in ready[first:] + ready[:first]}

    def on_taken(self, *, has_jobs: bool, last_delivery_waits: bool) -> None:
        """Note one leader's response to an acquire."""
        if has_jobs:
            self.found |= Found.JOBS
        if last_delivery_waits:
            self.found |= Found.WAITING_LAST_DELIVERY

    def on_failed(self, broker_id: int, failure: Failure) -> None:
        """Note that a call to a leader has failed. The round does not wait at that leader."""
        self._failures[broker_id] = failure

    def next_wait(self, remaining_s: float) -> Wait | None:
        """Return where and how long to wait for jobs, or None if the round is over.

        A request whose time is up still asks once more if a leader was silent, or the queue would look empty.
        """
        assert self.state is State.TAKING_ANY
        if self.must_enlist:
            self.state = State.LACKS_GROUP
            return None
        if self.has_result or (remaining_s <= 0 and not self._silent) or self._failures.keys() >= self.leaders.keys():
            self.state = State.ENDED
            return None
        self.state = State.WAITING
        usable = {broker_id: led for broker_id, led in self.leaders.items() if broker_id not in self._failures}
        wait_s = min(remaining_s, MISSING_WAIT_S if self._leaderless or self._failures else self._wait_s_max)
        return Wait(usable, max(0, int(wait_s * 1000) + 1))

    # ---- the outcome

    @property
    def has_result(self) -> bool:
        """Whether the request ends now, with jobs or with the news that a job waits for an idle worker."""
        return self.found is not Found.NOTHING

    @property
    def must_enlist(self) -> bool:
        """Whether a leader has said that the group must be set up for one of the topics."""
        return any(failure.code is ErrorCode.GROUP_ID_NOT_FOUND for failure in self._failures.values())

    @property
    def may_miss_topics(self) -> bool:
        """Whether the request ends although the group may not read all of its topics yet.

        A leader has said so, or may still be asking the coordinator. The driver must then add the topics, or a busy
        topic would keep the group from a new topic (Q2).
        """
        return self.has_result and (self.state is State.LACKS_GROUP or bool(self._silent))

    @property
    def offline_topic_ids(self) -> set[UUID]:
        """The topics with a partition that has no leader."""
        return {partition.topic_id for partition in self._leaderless}

    @property
    def failures(self) -> list[Failure]:
        """The last failure of each leader that has had one."""
        return list(self._failures.values())

    def failure(self) -> Failure | None:
        """Return a failure if no leader has responded or if the group must be set up first, and otherwise None."""
        if not self.leaders:
            return RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, "no partition of these topics has a leader now")
        if self.state is State.LACKS_GROUP or self._failures.keys() >= self.leaders.keys():
            return next(iter(self._failures.values()))
        return None
