"""The group of `kraft consume --drain`: its committed offsets, and a lock that refuses a second run.

A drain reads all partitions itself, so it does not join the group, and the group must have no members. The lock is a
consumer instance without a subscription, whose name is the same in every run. It needs no permission beyond those of a
consumer. It expires soon after its process has died or stalled, and a run waits that long before it gives up.

The lock only avoids wasted work. Two runs can both hold it, as after a stall or a change of the coordinator, and an
export is exact even then (X1).
"""

import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Self

from cli.backups.group_requests import group_text, offsets_at_once
from cli.client.http_client import HttpClient, RequestFailure
from cli.records.consuming.consumer import RecreatedFailure
from cli.records.consuming.topic_drain import Position
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.rendering import count
from kraft_log.core.protocol.error_codes import GROUP_NOT_FOUND, INSTANCE_EXISTS, INSTANCE_NOT_FOUND
from kraft_log.core.requests.session import CALLS

if TYPE_CHECKING:
    from kraft_log.api_types import NewInstance, OffsetToCommit

LOCK_TIMEOUT_S: Final = 5.0
LOCK_WAIT_S: Final = LOCK_TIMEOUT_S + 2
"""How long a run waits for the lock. The coordinator needs a moment to notice that an instance has expired."""
LOCK_PAUSE_S: Final = 0.25
HEARTBEAT_S: Final = 1.0
REQUEST_S: Final = 2.0


class DrainedGroup:
    """A group's offsets in one topic. The lock is held within a `with` block. All methods raise Failure."""

    def __init__(self, client: HttpClient, group_id: str, topic: str, topic_id: str | None) -> None:
        self.name = group_text(group_id)
        self.offsets: dict[int, int] = {}
        """The committed offset of each partition that had one when the lock was taken."""
        self._sent: dict[int, int] = {}
        self._client = client
        self._api = client.api.using(patient=True)
        self._group_id = group_id
        self._topic = topic
        self._topic_id = topic_id
        self._instance = f"kraft-drain-{topic_id}"
        self._incarnation: str | None = None
        self._has_ended = threading.Event()

    def __enter__(self) -> Self:
        deadline_s = time.monotonic() + LOCK_WAIT_S
        while not self._try_lock():
            if time.monotonic() > deadline_s:
                raise Failure(
                    f"another command is draining topic {self._topic} as group {self.name}: wait until it has ended",
                    ExitCode.CONFLICT,
                )
            time.sleep(LOCK_PAUSE_S)
        threading.Thread(target=self._keep_lock, name="drain-lock", daemon=True).start()
        try:
            self._read_group()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._has_ended.set()
        call = CALLS.delete_consumer_instance(self._group_id, self._instance, incarnation=self._incarnation)
        with suppress(Failure):  # the lock expires anyway
            self._client.request(call, timeout_s=REQUEST_S)

    def begin(self, positions: Mapping[int, Position]) -> None:
        """Commit the positions of the partitions in which the group has no offset.

        That fixes where a new group starts, and shows before any output whether it accepts commits.
        """
        new = positions.keys() - self.offsets.keys()
        self.commit({partition: positions[partition].offset for partition in sorted(new)})

    def commit(self, offsets: Mapping[int, int]) -> None:
        """Commit the offsets, unless the topic was recreated (S17).

        Each run commits an unchanged offset once, because the offsets of a group without members may expire by age.
        """
        changed: list[OffsetToCommit] = [
            {"topic_name": self._topic, "partition_id": partition, "offset": offset}
            for partition, offset in offsets.items()
            if self._sent.get(partition) != offset
        ]
        at_once = offsets_at_once(self._group_id)
        for start in range(0, len(changed), at_once):
            if self._api.get_topic(self._topic)["topic_id"] != self._topic_id:
                raise RecreatedFailure(self._topic)
            self._api.commit_consumer_group_offsets(self._group_id, {"offsets": changed[start : start + at_once]})
        self._sent.update(offsets)

    def _read_group(self) -> None:
        try:
            members = self._api.list_consumers(self._group_id)["data"]
            committed = self._api.list_consumer_group_offsets(self._group_id)["data"]
        except RequestFailure as failure:
            if failure.error_code == GROUP_NOT_FOUND:
                return
            raise
        if members:
            raise Failure(
                f"group {self.name} has {count(len(members), 'member')}, and a drain needs the group for itself: "
                "stop its consumers, or use another group",
                ExitCode.CONFLICT,
            )
        self.offsets = {
            row["partition_id"]: row["offset"]
            for row in committed
            if row["topic_name"] == self._topic and row["offset"] is not None
        }

    def _try_lock(self) -> bool:
        # Only an instance with numbered requests has an incarnation, so that a run deletes no lock but its own.
        settings: NewInstance = {
            "name": self._instance,
            "consumer.instance.timeout.ms": round(LOCK_TIMEOUT_S * 1000),
            "rebalance.timeout.ms": round(LOCK_TIMEOUT_S * 1000),
            "numbered.requests": True,
        }
        # An instance that a lost response leaves behind expires like that of a dead run.
        call = CALLS.create_consumer_instance(self._group_id, settings)._replace(is_write=False, is_repeatable=True)
        try:
            self._incarnation = self._client.ask(call, patient=True)["incarnation"]
        except RequestFailure as failure:
            if failure.error_code != INSTANCE_EXISTS:
                raise
            return False
        return True

    def _keep_lock(self) -> None:
        while not self._has_ended.wait(HEARTBEAT_S):
            with suppress(Failure):  # the run's own requests report what lasts
                self._renew_lock()

    def _renew_lock(self) -> None:
        try:
            call = CALLS.get_consumer_instance_subscription(self._group_id, self._instance)
            self._client.request(call, timeout_s=REQUEST_S)
        except RequestFailure as failure:
            if failure.error_code == INSTANCE_NOT_FOUND and not self._has_ended.is_set():
                self._try_lock()
