"""Knows from the controller's last summary which brokers are short of space, and decides which topics are refused.

Each broker measures its disks (`broker/disks/growth.py`), but only a leader refuses, and only new work (L12).
Followers store whatever their leader has accepted, so no topic's share takes a replica out of sync.
"""

from collections.abc import Collection
from uuid import UUID

from logstore.last_space import Rank
from metadata.broker_reports import ClusterTroubles, ShortSpace, full_disks_of
from metadata.image import Partition, Topic
from wire.errors import ErrorCode, RefusedError


class ShortDisks:
    """The brokers of the cluster whose disks are short of space, and the topics that have outgrown them."""

    def __init__(self) -> None:
        self.full_ids = set[int]()
        self.filling_ids = set[int]()
        self.short_ids = set[int]()
        self.outgrown_topic_ids = set[UUID]()
        self._reports: tuple[ShortSpace, ...] = ()

    def on_summary(self, troubles: ClusterTroubles) -> None:
        if not (troubles.short_spaces or troubles.full_disks or self.short_ids):
            return
        self._reports = troubles.short_spaces or ()
        self.full_ids = {disk.broker_id for disk in full_disks_of(troubles)}
        self.filling_ids = {report.broker_id for report in self._reports if report.is_filling}
        self.short_ids = {report.broker_id for report in self._reports} | self.full_ids
        self.outgrown_topic_ids = {topic_id for report in self._reports for topic_id in report.outgrown}

    def full_majority_ids(self, in_sync: Collection[int], replicas_count: int) -> list[int]:
        """Return the in-sync replicas with full disks, unless half of the replicas are in sync and have space."""
        full = sorted(self.full_ids.intersection(in_sync))
        return full if _are_too_many(full, in_sync, replicas_count) else []

    def schedules_rank(self, follower_id: int, state: Partition, min_in_sync_replicas: int) -> Rank:
        """Return the rank at which a follower stores the log of schedules, whose new work it can't tell apart (L12).

        It takes the space of groups and transactions only if the partition can't do without it, or if the leader
        refuses new schedules, so that only deliveries and removals arrive.
        """
        in_sync = state.in_sync_replicas
        others_count = len(in_sync) - in_sync.count(follower_id)
        is_needed = others_count < state.in_sync_replicas_needed(min_in_sync_replicas)
        refuses_schedules = state.leader in self.full_ids or bool(self.full_majority_ids(in_sync, state.target_count))
        only_drains = refuses_schedules and follower_id in in_sync
        return Rank.COORDINATION if is_needed or only_drains else Rank.DRAINING

    def refusing_ids(
        self, topic_id: UUID, in_sync: Collection[int], replicas_count: int, *, is_for_workers: bool = False
    ) -> list[int]:
        """Return the brokers whose lack of space makes a partition refuse writes, or none if it accepts them.

        It accepts them while half of its replicas are in sync and have space for the topic. So one small disk stops no
        topic: its broker hands its partitions over when it is full (S19).
        """
        short = [
            report.broker_id
            for report in self._reports
            if report.broker_id in in_sync and topic_id in (report.exhausted if is_for_workers else report.outgrown)
        ]
        return short if _are_too_many(short, in_sync, replicas_count) else []

    def exhausted_ids(self, topic: Topic | None) -> list[int]:
        """Return the brokers for which a partition of the topic refuses even the sends of running jobs, or none."""
        if topic is None or topic.topic_id not in self.outgrown_topic_ids:
            return []
        for state in topic.partitions:
            if ids := self.refusing_ids(
                topic.topic_id, state.in_sync_replicas, state.target_count, is_for_workers=True
            ):
                return ids
        return []


def _are_too_many(short: Collection[int], in_sync: Collection[int], replicas_count: int) -> bool:
    return 2 * (len(in_sync) - len(short)) < replicas_count


def share_error(topic_name: str, refusing_ids: list[int], *, is_exhausted: bool) -> RefusedError:
    """Return the refusal of a topic that has outgrown a disk. An exhausted topic refuses running jobs' sends too."""
    step = "enlarge the disk or free other topics" if is_exhausted else "let its workers catch up"
    return RefusedError(
        ErrorCode.KAFKA_STORAGE_ERROR,
        f"topic {topic_name} has used up its share of the nearly full disks of nodes {refusing_ids} "
        f"(log.dir.shared.percent): nothing was written; {step}, or see `kraft status` for what frees the topic's "
        "records",
    )
