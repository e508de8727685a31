"""Keeps track of the partitions that this broker follows, and runs one fetcher for each leader broker.

A partition is followed in one leader epoch. A change of the partition within that epoch only switches its throttling on
or off. The leaders' addresses come from the image (`replication_listener`). When a leader's address changes, its
fetcher connects to the new address at once.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from uuid import UUID

from broker.replication.fetch_settings import FetchSettings
from broker.replication.fetcher import FollowedPartition, LeaderFetcher
from broker.replication.follower import PartitionFollower
from broker.replication.replica import Replica
from logstore.last_space import Rank
from metadata.broker_settings import throttle_bytes_per_s
from metadata.delta import Delta
from metadata.image import Broker, Endpoint, Image, Partition
from metadata.topic_names import INTERNAL_TOPICS, is_schedule_log
from runtime.background.tasks import Tasks


class Fetchers:
    """One `LeaderFetcher` for each broker that leads a followed partition."""

    def __init__(self, settings: FetchSettings, tasks: Tasks) -> None:
        self._settings = settings
        self._tasks = tasks
        self._followed: dict[tuple[UUID, int], FollowedPartition] = {}
        self._fetchers: dict[int, LeaderFetcher] = {}
        self._fetching: dict[int, asyncio.Task[None]] = {}
        self._removed: set[int] = set()

    def follow(self, replica: Replica, state: Partition, leader: Broker, *, min_in_sync_replicas: int = 1) -> None:
        """Copy this partition from `leader`, in the leader epoch of `state`."""
        # The throttle applies only to a replica that a reassignment adds, and only until that replica is in sync.
        is_in_sync = self._settings.broker_id in state.in_sync_replicas
        is_throttled = self._settings.broker_id in state.adding_replicas and not is_in_sync
        rank = self._ranking(replica, state, min_in_sync_replicas)
        known = self._followed.get(replica.key)
        if known is not None and known.replica is replica:
            core = known.core
            if (core.leader_epoch, core.leader_id) == (state.leader_epoch, leader.broker_id):
                known.is_in_sync = is_in_sync
                known.rank = rank
                replica.wake_follower_readers()
                if known.is_throttled != is_throttled:
                    known.is_throttled = is_throttled
                    self._fetchers[core.leader_id].fetch_soon(known.key)
                return
        self.unfollow(replica.key)
        core = PartitionFollower(leader_id=leader.broker_id, leader_epoch=state.leader_epoch)
        followed = self._followed[replica.key] = FollowedPartition(replica, core, is_throttled, is_in_sync, rank)
        self._fetcher(leader).follow(followed)

    def _ranking(self, replica: Replica, state: Partition, min_in_sync_replicas: int) -> Callable[[], Rank]:
        """Return the function that gives the follower's appends their rank (L12)."""
        if is_schedule_log(replica.log.topic_id):
            short_disks = self._settings.short_disks
            return partial(short_disks.schedules_rank, self._settings.broker_id, state, min_in_sync_replicas)
        rank = Rank.COORDINATION if replica.topic in INTERNAL_TOPICS else Rank.DRAINING
        return lambda: rank

    def unfollow(self, key: tuple[UUID, int]) -> None:
        """Stop copying this partition; no effect if it is not followed."""
        if (known := self._followed.pop(key, None)) is not None:
            leader_id = known.core.leader_id
            self._fetchers[leader_id].unfollow(known)
            self._stop_if_unused(leader_id)

    def follows(self, leader_id: int) -> bool:
        """Whether some partition is copied from this broker."""
        return leader_id in self._fetchers and not self._fetchers[leader_id].is_idle

    def silent_leader_ids(self) -> list[int]:
        """Return the leaders whose fetches fail or are overdue."""
        return [leader_id for leader_id, fetcher in self._fetchers.items() if fetcher.is_unanswered]

    def progress(self, leader_id: int) -> tuple[int, int]:
        """Return how many answers to fetches, and how many full packets of them, have come from this leader."""
        return self._fetchers[leader_id].progress if leader_id in self._fetchers else (0, 0)

    def on_image_change(self, image: Image, delta: Delta) -> None:
        """Update the leaders' endpoints and the throttle."""
        now_s = asyncio.get_running_loop().time()
        if self._settings.throttle.limit(throttle_bytes_per_s(image, self._settings.broker_id), now_s=now_s):
            for followed in self._followed.values():
                if followed.is_throttled:
                    self._fetchers[followed.core.leader_id].fetch_soon(followed.key)
        for broker_id in delta.changed_brokers & self._fetchers.keys():
            broker = image.brokers.get(broker_id)
            if broker is not None:
                self._removed.discard(broker_id)
                self._fetchers[broker_id].set_endpoint(replication_endpoint(broker))
            else:
                self._removed.add(broker_id)
                self._stop_if_unused(broker_id)

    def _stop_if_unused(self, broker_id: int) -> None:
        """Stop the fetcher of an unregistered broker once the last partition has moved to its next leader."""
        if broker_id in self._removed and self._fetchers[broker_id].is_idle:
            self._removed.discard(broker_id)
            del self._fetchers[broker_id]
            self._fetching.pop(broker_id).cancel()

    def _fetcher(self, leader: Broker) -> LeaderFetcher:
        fetcher = self._fetchers.get(leader.broker_id)
        if fetcher is None:
            fetcher = self._fetchers[leader.broker_id] = LeaderFetcher(leader.broker_id, self._settings)
            fetcher.set_endpoint(replication_endpoint(leader))
            self._fetching[leader.broker_id] = self._tasks.start(fetcher.run(), f"fetcher of {leader.broker_id}")
        return fetcher


def replication_endpoint(broker: Broker) -> Endpoint | None:
    """Return the address to which the followers of `broker` connect, or None if it has no replication listener."""
    return None if broker.replication_listener is None else broker.listeners.get(broker.replication_listener)
