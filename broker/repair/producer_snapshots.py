"""Gets the producers' state from the leader for a replica that begins an empty log after offset 0.

The replica does not fetch before it has that state, and so does not become in sync. Otherwise it would not know a
producer whose last batches are deleted or only in the store, and as the next leader it would write that producer's
retry a second time (S13).
"""

import asyncio
from typing import Final
from uuid import UUID

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from broker.steps import Pace
from logstore.copied_producers import adopt_producers, lacks_producers, producers_before
from metadata.delta import Delta
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError

TIMEOUT_S: Final = 60.0
RETRY_S: Final = 0.2

Key = tuple[UUID, int]


class ProducersBefore(BrokerCall[bytes | None], frozen=True):
    """Ask a partition's leader for a snapshot of the producers' state below `offset`.

    The answer is None if the leader's log does not have that offset.
    """

    topic_id: UUID
    partition: int
    offset: int


class ProducerSnapshots:
    """Asks for the producers of this broker's empty followers, and responds for the partitions that it leads."""

    def __init__(self, node: NodeContext, calls: BrokerCalls) -> None:
        self._node = node
        self._calls = calls
        self._asking: dict[Key, tuple[int, asyncio.Task[None]]] = {}
        self._answered: dict[Key, tuple[Replica, int, int]] = {}
        """The replicas to which a leader had nothing to give, each with its log's generation and that leader's id."""
        calls.incoming.serve(ProducersBefore, self._answer)

    def is_known(self, replica: Replica, leader_id: int) -> bool:
        """Return whether the replica knows the producers below its log's start, so that it may fetch.

        If it does not, ask the leader for them in the background. Raises KAFKA_STORAGE_ERROR.
        """
        log = replica.log
        key = replica.key
        is_answered = self._answered.get(key) == (replica, log.generation, leader_id)
        if is_answered or not lacks_producers(log):
            return True
        asked = self._asking.get(key)
        if asked is None or asked[0] != leader_id or asked[1].done():
            if asked is not None:
                asked[1].cancel()
            self._asking[key] = (
                leader_id,
                self._node.tasks.start(self._ask(replica, leader_id), "request for producers"),
            )
        return False

    def on_image_change(self, _image: Image, delta: Delta) -> None:
        """Forget the replicas that are gone."""
        if not delta.deleted_topics and not delta.changed_brokers:
            return
        self._answered = {key: known for key, known in self._answered.items() if not known[0].log.is_closed}
        self._asking = {key: asked for key, asked in self._asking.items() if not asked[1].done()}

    async def _ask(self, replica: Replica, leader_id: int) -> None:
        log = replica.log
        asked_for = _state_of(replica)
        call = ProducersBefore(log.topic_id, log.partition, log.log_start_offset)
        try:
            snapshot = await self._calls.call(leader_id, call, timeout_s=TIMEOUT_S)
            # The log or the replica's role may have changed during the call, and then the snapshot does not fit.
            if asked_for != _state_of(replica) or replica.is_leader or log.is_closed or not lacks_producers(log):
                return
            if snapshot is not None:
                adopt_producers(log, snapshot)
            if lacks_producers(log):
                self._answered[replica.key] = replica, log.generation, leader_id
        except (RefusedError, OutcomeUnknownError, OSError) as error:
            logger().info("producers of a new replica not received", log=log.name, reason=str(error))
            # `is_known` asks the same leader again only when this task has ended, so this delays the retry.
            await asyncio.sleep(RETRY_S)

    async def _answer(self, call: ProducersBefore) -> bytes | None:
        replica = self._node.replica(call.topic_id, call.partition)
        log = replica.log
        if not replica.is_leader:
            raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"this broker does not lead {log.name}")
        if not len(log.segments) or not log.log_start_offset <= call.offset <= log.log_end_offset:
            return None
        try:
            return await Pace().finish(producers_before(log, call.offset))
        except OSError as error:
            raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log.name} can't be read: {error}") from None


def _state_of(replica: Replica) -> tuple[int, int]:
    return replica.log.generation, replica.log.log_start_offset
