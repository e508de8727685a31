"""Who reads which partition, as the members see it: the checks of G1 to G3.

A member that its coordinator has removed may read on, since it does not know; it then counts as no owner.
"""

import contextlib
import itertools
from collections import Counter
from collections.abc import Collection, Iterator
from typing import Any
from unittest.mock import patch

from broker.groups.assigning.subscriptions import Partition
from broker.groups.classic.group import ClassicGroup
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.journal import Journal
from broker.groups.offset_store import OffsetStore
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.virtual_loop import current_process


class Owners:
    def __init__(self, cluster: SimulatedCluster, outcomes: Counter[str]) -> None:
        self._cluster = cluster
        self._outcomes = outcomes
        self._reading: dict[str, dict[Partition, float]] = {}
        """By member id, with the time since which it reads each."""
        self._removed_s: dict[str, float] = {}
        self.offsets = itertools.count()
        """Each commit has its own."""
        self._stored: set[int] = set()

    def owner_of(self, partition: Partition) -> tuple[str, float] | None:
        """The member that reads the partition, and since when."""
        readers = ((member_id, own[partition]) for member_id, own in self._reading.items() if partition in own)
        return next((one for one in readers if one[0] not in self._removed_s), None)

    def reads(self, member_id: str, partitions: Collection[Partition]) -> None:
        """The member reads just these from now on (G1)."""
        before, now_s = self._reading.pop(member_id, {}), self._cluster.loop.time()
        if member_id not in self._removed_s:
            for partition in partitions:
                if (owner := self.owner_of(partition)) is not None:
                    raise ViolationError("G1", f"{member_id} gets {partition} at {now_s:.4f}, which {owner} reads")
        self._outcomes["moves"] += sum(one not in before for one in partitions)
        self._reading[member_id] = {one: before.get(one, now_s) for one in partitions}

    def joined(self, member_id: str, sent_s: float) -> None:
        """A request with which the member joined without partitions has succeeded."""
        if self._removed_s.get(member_id, sent_s) < sent_s:
            del self._removed_s[member_id]

    def committed(self, member_id: str, partition: Partition, offset: int, sent_s: float, *, is_late: bool) -> None:
        """A commit has succeeded. If it had an earlier epoch, no other member was the owner all the while (G2)."""
        if offset not in self._stored:
            raise ViolationError("G2", f"the commit of {member_id} at {sent_s:.4f} succeeds, and was not written")
        owner = self.owner_of(partition) if is_late else None
        if owner is not None and owner[0] != member_id and owner[1] < sent_s:
            raise ViolationError("G2", f"{member_id} commits {partition} at {sent_s:.4f}, which {owner} reads")

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Learn of removals and conversions, and report each write of a group as a moment of doubt."""
        drop, remove, begin = ConsumerGroup._drop, ClassicGroup._remove, Journal._begin
        write = OffsetStore._write_offsets

        def drop_and_note(group: ConsumerGroup, member: Any, now: Any) -> None:
            self._removed_s[member.member_id] = self._cluster.loop.time()
            drop(group, member, now)

        def remove_and_note(group: ClassicGroup, member: Any) -> None:
            self._removed_s[member.member_id] = self._cluster.loop.time()
            remove(group, member)

        def begin_and_report(journal: Journal) -> Any:
            self._cluster.watch.on_point("changes group", [current_process().address])
            return begin(journal)

        def write_and_note(store: OffsetStore, group: Any, offsets: Any, **more: Any) -> None:
            self._stored.update(one.offset for one in offsets.values() if one is not None)
            write(store, group, offsets, **more)

        with (
            patch.object(OffsetStore, "_write_offsets", write_and_note),
            patch.object(ConsumerGroup, "_drop", drop_and_note),
            patch.object(ClassicGroup, "_remove", remove_and_note),
            patch.object(Journal, "_begin", begin_and_report),
            patch.object(ConsumerGroup, "retire", self._counted(ConsumerGroup.retire, "conversions to classic")),
            patch.object(ClassicGroup, "retire", self._counted(ClassicGroup.retire, "conversions from classic")),
        ):
            yield

    def _counted(self, real: Any, name: str) -> Any:
        def count(group: Any) -> None:
            self._outcomes[name] += bool(group.members)
            real(group)

        return count
