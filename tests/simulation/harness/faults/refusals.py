"""Links that reject connections while their nodes live, so that the sign of death lies (S23, S24, L3).

These faults have a random stream of their own, and come on top of a run's other faults. While a link rejects, a client
stays with every leader that was replaced without knowing it, and asks it for answers that clients take as final.
"""

import asyncio
import itertools
from collections.abc import Iterator
from contextlib import suppress
from random import Random
from typing import TYPE_CHECKING, Any, Final

from broker.coordination.host import key_hash
from broker.groups.host import OFFSETS_TOPIC
from broker.replication.replica import Replica
from broker.transactions.host import TRANSACTIONS_TOPIC
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.clients.clients import Client
from wire.answer_errors import error_codes
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.end_txn import EndTxnRequest
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.heartbeat import HeartbeatRequest
from wire.messages.offset_fetch import OffsetFetchRequest

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

CLIENT_NUMBER: Final = 900
POLL_INTERVAL_S: Final = 0.05
FINAL: Final = frozenset(
    {ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.INVALID_PRODUCER_ID_MAPPING}
)
"""What the true leader answers to the questions below, apart from committed offsets, which have no error code."""

Link = tuple[int, int]
"""The node that opens a connection, and the node whose port refuses it."""


def draw_links(cluster: "SimulatedCluster", rng: Random) -> list[Link]:
    """Draw the links between one node and all others, or one other: towards that node, from it, or both."""
    victim = rng.choice(cluster.node_ids)
    others = [node_id for node_id in cluster.node_ids if node_id != victim]
    if others and rng.random() < 0.3:
        others = [rng.choice(others)]
    towards, back = [(other, victim) for other in others], [(victim, other) for other in others]
    return rng.choice([towards + back, towards + back, towards, towards, back])


def reject(cluster: "SimulatedCluster", links: list[Link]) -> None:
    """Reset the connections that were opened over these links, and refuse new ones."""
    cluster.network.refused.update(links)
    cluster.metadata.rejected.update(links)
    for link in links:
        for end in cluster.network.client_ends(*link):
            end.connection.break_off()


def accept(cluster: "SimulatedCluster", links: list[Link]) -> None:
    cluster.network.refused.difference_update(links)
    cluster.metadata.rejected.difference_update(links)


class StubbornClient(Client):
    """Asks replaced leaders and coordinators, as a client with old metadata does."""

    def __init__(self, cluster: "SimulatedCluster") -> None:
        super().__init__(cluster, CLIENT_NUMBER)
        self.questions_count = 0
        self._is_looking = False

    def begin(self) -> None:
        """Look for replaced leaders for as long as any link rejects."""
        if not self._is_looking:
            self._is_looking = True
            self.run(self._poll(), "stubborn client")

    async def _poll(self) -> None:
        while self.cluster.metadata.rejected:
            await asyncio.sleep(POLL_INTERVAL_S)  # sleeps: virtual time
            for node_id, former, successor in list(self._replaced_leaders()):
                for question in self._questions(former, successor):
                    self.run(self._ask_former(node_id, former, former.leader_epoch, question), "stubborn question")
        self._is_looking = False

    def _replaced_leaders(self) -> Iterator[tuple[int, Replica, Replica]]:
        """Each node and replica that leads although one of its in-sync replicas leads in a later epoch."""
        leaders = [
            (node_id, process.node.image, replica)
            for node_id, process in sorted(self.cluster.processes.items())
            if process.node is not None
            for replica in process.node.replicas()
            if replica.is_leader
        ]
        for (node_id, image, former), (later_id, later_image, later) in itertools.permutations(leaders, 2):
            state = image.partition(*former.key)
            is_replaced = former.key == later.key and former.leader_epoch < later.leader_epoch
            # An unclean election or a recovery gives up the promises of the old leader, this one too.
            if (
                is_replaced
                and state
                and later_id in state.in_sync_replicas
                and image.quorum_id == later_image.quorum_id
            ):
                yield node_id, former, later

    def _questions(self, former: Replica, successor: Replica) -> list[tuple[ApiKey, int, Any]]:
        topic = self.cluster.watch.image.topics.get(former.key[0])
        if topic is None:
            return []
        names = (f"stubborn-{number}" for number in itertools.count())
        name = next(name for name in names if key_hash(name) % len(topic.partitions) == former.partition)
        if topic.name == OFFSETS_TOPIC:
            heartbeat = HeartbeatRequest(name, 1, "member")
            return [(ApiKey.OFFSET_FETCH, 7, OffsetFetchRequest(name, None)), (ApiKey.HEARTBEAT, 4, heartbeat)]
        if topic.name == TRANSACTIONS_TOPIC:
            return [(ApiKey.END_TXN, 3, EndTxnRequest(name, 0, 0, committed=False))]
        offset = max(successor.high_watermark, former.log.log_end_offset + 1)
        wanted = FetchPartition(partition=former.partition, fetch_offset=offset, partition_max_bytes=1)
        return [(ApiKey.FETCH, 16, FetchRequest(topics=[FetchTopic(topic_id=topic.topic_id, partitions=[wanted])]))]

    async def _ask_former(self, node_id: int, former: Replica, epoch: int, question: tuple[ApiKey, int, Any]) -> None:
        # A connection of its own, because a node answers the requests of one connection in their order.
        asker, process = Client(self.cluster, CLIENT_NUMBER), self.cluster.processes.get(node_id)
        asker.os_process = self.os_process
        with suppress(OSError):
            connection = await asker.connected(node_id)
            try:
                codes = {*error_codes(await connection.send(*question))} - {ErrorCode.NONE}
            finally:
                connection.close()
            self.questions_count += 1
            is_final = not FINAL.isdisjoint(codes) or (question[0] is ApiKey.OFFSET_FETCH and not codes)
            if is_final and former.leader_epoch == epoch and self.cluster.processes.get(node_id) is process:
                answer = ", ".join(ErrorCode(code).name for code in codes) or "its offsets"
                reason = f"node {node_id} was replaced as the leader of {former.name}, and answers {answer}"
                raise ViolationError("S23", reason)
