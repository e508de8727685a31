"""Runs of other kinds, in which the nodes and some readers have racks, so that followers serve readers (S31)."""

import contextlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final
from unittest.mock import patch

from broker.configuration.node_config import NodeConfig
from broker.fetches import rack_reader
from broker.fetches.fetch_set import FetchedPartition, FetchSet
from broker.fetches.fetch_values import FetchResult
from broker.fetches.partition_fetches import PartitionFetches
from metadata.image import Image
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.everything.course import EverythingCourse
from tests.simulation.harness.course import Course, ReplicationCourse
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.virtual_loop import current_process
from tests.simulation.racks.reader import ReaderInRack
from tests.simulation.tiering.cluster import TieredCluster
from tests.simulation.tiering.course import TieredTransactionsCourse
from tests.simulation.transactions.course import MixedFaultsCourse
from tests.simulation.transactions.history import History
from tests.simulation.transactions.topics import data_partitions
from wire.errors import ErrorCode

RETURN_MS: Final = 500
"""A minute would outlast the faults, so a reader that has come back to the leader would never meet a follower again."""
FIRST_READER: Final = 700
"""The number of the first reader. No run has so many other clients."""
READ_WITHIN_S: Final = 10.0
FOLLOWER_READS: Final = "reads from followers"
SENT_BACK: Final = "readers sent to the leader"


class RackedCluster(SimulatedCluster):
    """With more than three nodes, some nodes share a rack."""

    racks = ("zone-a", "zone-b", "zone-c")

    def config_of(self, node_id: int) -> NodeConfig:
        return replace(super().config_of(node_id), rack=self.racks[node_id % len(self.racks)])


class RackedTieredCluster(RackedCluster, TieredCluster):
    pass


class RackedWholeCluster(RackedCluster, WholeCluster):
    pass


class _WithRacks(Course):
    """Checks each result that a node which does not lead gives to a reader with a rack."""

    def __init__(self, cluster: Any, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        self._counts = Counter[str]()
        self._rack_readers: list[ReaderInRack] = []

    def outcomes(self) -> Counter[str]:
        return super().outcomes() + self._counts

    async def run(self) -> None:
        with patch.object(rack_reader, "RETURN_MS", RETURN_MS), self._watching_followers():
            await super().run()
            await self._await_readers()

    def _start_readers(self, history: History | None = None) -> None:
        """Start a reader of each partition in each rack. With a `history`, two of three read with read_committed."""
        cluster = self._cluster
        for index, source in enumerate(data_partitions(cluster)):
            for rack in cluster.racks:
                is_committed_only = rack != cluster.racks[(cluster.seed + index) % len(cluster.racks)]
                number = FIRST_READER + len(self._rack_readers)
                reader = ReaderInRack(cluster, number, source, rack, history if is_committed_only else None)
                reader.run(reader.read(), "reader in a rack")
                self._rack_readers.append(reader)

    async def _await_readers(self) -> None:
        """S31: no reader stays at a node that does not give it the committed records."""
        cluster = self._cluster
        if self._rack_readers:
            ends = {key: len(checkers.committed) for key, checkers in cluster.watch.partitions.items()}
            await cluster.until(
                lambda: all(reader.has_read_up_to(ends) for reader in self._rack_readers),
                "everything read by the readers with a rack",
                READ_WITHIN_S,
                promise="S31",
            )

    @contextlib.contextmanager
    def _watching_followers(self) -> Iterator[None]:
        real = PartitionFetches.read

        def read(fetches: PartitionFetches, partition: FetchedPartition, fetched: FetchSet, **how: Any) -> FetchResult:
            result = real(fetches, partition, fetched, **how)
            if fetched.rack_reader is not None and not (partition.replica and partition.replica.is_leader):
                self._cluster.watch.check(self._check_result, fetches._image(), partition, result)
            return result

        with patch.object(PartitionFetches, "read", read):
            yield

    def _check_result(self, image: Image, partition: FetchedPartition, result: FetchResult) -> None:
        """S31: the result neither moves the reader, nor is it an error while the node could name the leader."""
        node_id, (found, refused) = current_process().address, (result.fetched, result.refused)
        who = f"node {node_id}, which does not lead {partition.topic}-{partition.index},"
        if found is not None:
            if found.diverging is not None:
                raise ViolationError("S31", f"{who} reports {found.diverging}")
            self._counts[FOLLOWER_READS] += bool(found.slice.data)
            self._counts[SENT_BACK] += found.preferred_id >= 0
            return
        assert refused is not None
        if refused.code is ErrorCode.OFFSET_OUT_OF_RANGE:
            raise ViolationError("S31", f"{who} makes aiokafka reset its position: {refused}")
        state = image.partition(partition.topic, partition.index)
        if state is not None and partition.position.current_leader_epoch <= state.leader_epoch:
            leader = image.leader_of(image.topics[partition.topic], partition.index)
            if leader is not None and leader.broker_id != node_id:
                raise ViolationError("S31", f"{who} stalls franz-go instead of naming {leader.broker_id}: {refused}")


class RacksCourse(_WithRacks, ReplicationCourse):
    async def _before_faults(self) -> None:
        self._start_readers()

    async def _write_to_new_topics(self) -> None:
        """Other kinds of runs do that, and it involves no reader."""


class RackTransactionsCourse(_WithRacks, MixedFaultsCourse):
    async def _begin(self) -> None:
        await super()._begin()
        self._start_readers(self._history)


class RackTieringCourse(RackTransactionsCourse, TieredTransactionsCourse):
    pass


class RackEverythingCourse(_WithRacks, EverythingCourse):
    """The members of the groups and the reader of old records have racks, and the ledger judges what they get."""
