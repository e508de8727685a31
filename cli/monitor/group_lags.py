"""The lag of consumer groups, and whether it grows.

Each group's lag costs one request. So if there are many groups, a reading asks only for the groups that are furthest
behind, and for the groups whose lag is most out of date.
"""

import time
from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple

from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode
from kraft_log.api_types import ConsumerGroupData, InboxFigures, QueueCounts

ASKED_MAX: Final = 40
WINDOW_S: Final = 30.0


class GroupTimes(NamedTuple):
    """The greatest lag in time of a consumer group's partitions, and how many are overdue. None means unknown."""

    oldest_age_ms: int | None = None
    stalled_ms: int | None = None
    stuck_count: int | None = None
    unattended_count: int = 0
    is_lower_bound: bool = False
    """Whether the group's lag and both times are only minimums."""
    inbox: InboxFigures | None = None


class GroupLag(NamedTuple):
    group_id: str
    type: str
    state: str
    members_count: int
    lag: int | None
    """The group's total lag in records. None if it has not been read yet, or is unknown."""
    growth_per_s: float | None
    """By how many records a second the lag has grown in the last 30 s. None until there are two readings."""
    behind_most: tuple[str, int] | None
    """The partition with the largest lag."""
    queue: QueueCounts | None
    """For a share group, the number of its jobs in each state. None for other groups."""
    times: GroupTimes


class _Summary(NamedTuple):
    at_s: float
    lag: int
    behind_most: tuple[str, int] | None
    queue: QueueCounts | None = None


class GroupLags:
    def __init__(self) -> None:
        self._summaries: dict[str, deque[_Summary]] = {}
        self._asked_s: dict[str, float] = {}
        self._times: dict[str, GroupTimes] = {}

    def read(self, client: HttpClient) -> list[GroupLag]:
        """Return all groups, the stuck ones first, and then those that are furthest behind."""
        listed = {group["consumer_group_id"]: group for group in client.api.list_consumer_groups()["data"]}
        self._summaries = {name: self._summaries.get(name, deque()) for name in listed}
        self._times = {name: self._times.get(name, GroupTimes()) for name in listed}
        list(ask_each(client, lambda name: self._ask(client, name), self._due(list(listed))))
        found = [_group_lag(facts, self._summaries[name], self._times[name]) for name, facts in listed.items()]
        return sorted(found, key=_urgency, reverse=True)

    def _due(self, names: Sequence[str]) -> set[str]:
        self._asked_s = {name: self._asked_s.get(name, 0.0) for name in names}
        by_lag = sorted(names, key=lambda name: _lag(self._summaries[name]), reverse=True)
        by_age = sorted(names, key=self._asked_s.__getitem__)
        return {*by_lag[: ASKED_MAX // 2], *by_age[: ASKED_MAX // 2]} if len(names) > ASKED_MAX else set(names)

    def _ask(self, client: HttpClient, name: str) -> None:
        try:
            found = client.api.get_consumer_group_lag_summary(name)
        except RequestFailure as failure:
            if failure.exit_code is not ExitCode.NOT_FOUND:
                raise
            return  # it was deleted meanwhile
        now_s = time.monotonic()
        known = self._summaries[name]
        self._asked_s[name] = now_s
        if found.get("is_lower_bound", False) != self._times[name].is_lower_bound:
            known.clear()  # the step between a minimum and an exact lag is no growth
        self._times[name] = GroupTimes(
            found.get("oldest_age_ms"),
            found.get("stalled_ms"),
            found.get("stuck_count"),
            found.get("unattended_count", 0),
            found.get("is_lower_bound", False),
            found.get("inbox"),
        )
        if found["max_lag"] is None or found["total_lag"] is None:
            known.clear()  # an earlier lag must not pass for the present one
            return
        behind_most = found["max_lag_topic_name"] or "", found["max_lag_partition_id"] or 0
        known.append(_Summary(now_s, found["total_lag"], behind_most, found.get("queue")))
        while known[0].at_s < now_s - WINDOW_S and len(known) > 2:
            known.popleft()


def _urgency(group: GroupLag) -> tuple[bool, int, str]:
    inbox = group.times.inbox
    return (
        bool(group.times.stuck_count or group.times.unattended_count or (inbox and inbox["is_overdue"])),
        -1 if group.lag is None else group.lag,
        group.group_id,
    )


def _lag(known: Sequence[_Summary]) -> int:
    return known[-1].lag if known else -1


def _growth_per_s(known: Sequence[_Summary]) -> float | None:
    """Return how fast the lag grows, by comparing the smallest lags of the first and second half of the readings.

    The smallest lags are used because the lag of every group rises between two commits, even if the group keeps up.
    """
    if len(known) < 2:
        return None
    middle = len(known) // 2
    first, last = (min(half, key=lambda sample: sample.lag) for half in (known[:middle], known[middle:]))
    return (last.lag - first.lag) / max(last.at_s - first.at_s, 1e-3)


def _group_lag(facts: ConsumerGroupData, known: Sequence[_Summary], times: GroupTimes) -> GroupLag:
    return GroupLag(
        facts["consumer_group_id"],
        facts["type"],
        "PAUSED" if facts.get("is_paused") else facts["state"],
        facts.get("workers_count") or facts["members_count"],
        known[-1].lag if known else None,
        _growth_per_s(list(known)),
        known[-1].behind_most if known and known[-1].lag else None,
        known[-1].queue if known else None,
        times,
    )
