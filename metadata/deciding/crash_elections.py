"""Chooses the leader of a partition whose eligible replicas in service have all crashed (pure, S29).

After a crash, damage to a replica's last write looks like a torn write. So an eligible replica may lack the last
committed records without knowing it. Its log is then a part of every other eligible replica's log, and loses against
each of them. The election therefore waits a short time for all eligible replicas, and chooses the best log.
"""

from collections.abc import Iterable, Iterator, Mapping
from uuid import UUID

from msgspec import UNSET, structs

from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.commands import ChangePartitions, PartitionChange
from metadata.deciding.decision_context import DecisionContext
from metadata.deciding.elections import candidates_to_compare, next_state
from metadata.deciding.recovery_plan import LogEnd, log_rank
from metadata.image import Image

Key = tuple[UUID, int]
Logs = Mapping[int, Mapping[Key, LogEnd]]
"""The logs of each broker that has answered, by broker id."""


class CrashElections:
    """Knows how long each election has waited. `now_ms` is monotonic time."""

    def __init__(self) -> None:
        self._deadlines_ms: dict[Key, int] = {}

    def due(self, image: Image, keys: Iterable[Key], *, now_ms: int, wait_ms: int) -> dict[Key, list[int]]:
        """Return the brokers to ask for each partition that need not wait. `keys` has all undecided partitions."""
        due = {}
        deadlines_ms = {}
        for key in keys:
            state = image.partition(*key)
            if state is not None and (candidates := candidates_to_compare(state, image.brokers)):
                deadlines_ms[key] = self._deadlines_ms.get(key, now_ms + wait_ms)
                if len(candidates) == len(state.eligible_leader_replicas) or now_ms >= deadlines_ms[key]:
                    due[key] = candidates
        self._deadlines_ms = deadlines_ms
        return due

    def decide(
        self, context: DecisionContext, due: Mapping[Key, list[int]], logs: Logs, *, now_ms: int
    ) -> Iterator[ChangePartitions]:
        """Yield the elections. `context` must have the image of `due`, so that any later change makes them fail."""
        changes: dict[bool, list[PartitionChange]] = {True: [], False: []}
        for key, candidates in due.items():
            if not logs.keys() >= set(candidates) and now_ms < self._deadlines_ms.get(key, now_ms + 1):
                continue
            found = {
                broker_id: log
                for broker_id in candidates
                if (log := logs.get(broker_id, {}).get(key)) and log.is_intact
            }
            leader = best_replica(sorted(candidates, key=lambda broker_id: broker_id in context.passed_over), found)
            if (change := _elect(context, key, leader)) is not None:
                changes[len(found) > 1].append(change)
        for is_compared, some in changes.items():
            for start in range(0, len(some), MAX_CHANGES_PER_COMMAND):
                yield ChangePartitions(
                    cause="the best log after a crash",
                    changes=tuple(some[start : start + MAX_CHANGES_PER_COMMAND]),
                    election="compared" if is_compared else UNSET,
                )


def best_replica(candidates: list[int], logs: Mapping[int, LogEnd]) -> int:
    """Return the first of the candidates with the best log."""
    # An empty log may know no epoch. But all records before its start were committed, so a shorter log lacks some.
    committed_offset = max((log.end_offset for log in logs.values() if not log.size_bytes), default=0)
    whole = {broker_id: log for broker_id, log in logs.items() if log.end_offset >= committed_offset}
    return max(candidates, key=lambda broker_id: log_rank(whole.get(broker_id)))


def _elect(context: DecisionContext, key: Key, leader: int) -> PartitionChange | None:
    """Return the ordinary election in which `leader` is the only candidate that has not crashed."""
    image = context.image
    topic_id, index = key
    topic = image.topics[topic_id]
    brokers = {**image.brokers}
    brokers[leader] = structs.replace(brokers[leader], crash=UNSET)
    return next_state(topic_id, index, topic.partitions[index], brokers, context.rules_of(topic))
