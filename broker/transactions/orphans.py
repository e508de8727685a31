"""Aborts an orphan for an operator: a transaction that is open in a partition, and that no coordinator will end there.

An orphan remains when a coordinator's log or a marker is lost, as in an unclean election. The partition's leader
decides whether a transaction is an orphan. It writes the abort marker only under three conditions (T1, T2): every
current coordinator has answered, no coordinator has the partition in a transaction of that producer, and the producer
has written nothing since the leader began to ask.
"""

from typing import Final
from uuid import UUID

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from broker.transactions.calls import MarkedPartition, WriteMarkers
from broker.transactions.hanging import HangingWatch
from broker.transactions.host import TRANSACTIONS_TOPIC
from broker.transactions.participant import Participant
from broker.transactions.search import TransactionSearch
from broker.transactions.transaction import State
from logstore.log_answers import OpenTransaction
from metadata.requests import BARRIER
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker

BARRIER_WAIT_S: Final = 3.0
ABORT_WAIT_S: Final = 15.0
"""The timeout for `AbortOrphan`. It exceeds the sum of the leader's waits for the quorum, coordinators and replicas."""


class AbortOrphan(BrokerCall[int], frozen=True):
    """Asks a partition's leader to abort a producer's orphaned transaction there.

    The answer is the transaction's first offset, and comes when the marker is committed.
    """

    topic_id: UUID
    partition: int
    producer_id: int


class Orphans:
    """Serves `AbortOrphan` for the partitions that this broker leads. Use it on the node's loop only."""

    def __init__(
        self,
        node: NodeContext,
        search: TransactionSearch,
        participant: Participant,
        calls: BrokerCalls,
        watch: HangingWatch,
    ) -> None:
        self._node = node
        self._search = search
        self._participant = participant
        self._watch = watch
        calls.incoming.serve(AbortOrphan, self._abort)

    async def _abort(self, asked: AbortOrphan) -> int:
        """Write an abort marker for an orphan, and return the transaction's first offset.

        Raises RefusedError with RESOURCE_NOT_FOUND if no such transaction is open, with INVALID_TXN_STATE if it is not
        an orphan or has changed meanwhile, or with a code that is worth a retry. Raises OutcomeUnknownError if the
        marker is not committed.
        """
        replica, found = self._find(asked)
        before = _progress_of(replica, found)
        await self._check_has_no_owner(asked)
        # If the producer has written during the question, a coordinator may have got the transaction since it answered.
        if before != _progress_of(*self._find(asked)):
            reason = f"the transaction in {replica.name} has changed meanwhile, nothing was aborted: look at it again"
            raise RefusedError(ErrorCode.INVALID_TXN_STATE, reason)
        marker = Marker(
            found.producer_id, found.producer_epoch, commits=False, coordinator_epoch=max(0, found.coordinator_epoch)
        )
        marked = MarkedPartition(asked.topic_id, asked.partition, replica.leader_epoch)
        (code,) = await self._participant.write_markers(WriteMarkers(marker, raised_epoch=False, partitions=(marked,)))
        if code:
            reason = f"{replica.name} has not committed the marker ({ErrorCode(code).name}): see `kraft status`"
            raise OutcomeUnknownError(ErrorCode(code), reason)
        logger().warning(
            "hanging transaction aborted", log=replica.name, producer_id=found.producer_id, offset=found.first_offset
        )
        self._watch.on_aborted(replica, found.producer_id)
        return found.first_offset

    def _find(self, asked: AbortOrphan) -> tuple[Replica, OpenTransaction]:
        replica = self._node.replica(asked.topic_id, asked.partition)
        if not replica.is_leader:
            raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{replica.name} has another leader: try again")
        for transaction in replica.log.open_transactions():
            if transaction.producer_id == asked.producer_id:
                return replica, transaction
        raise RefusedError(
            ErrorCode.RESOURCE_NOT_FOUND,
            f"producer {asked.producer_id} has no open transaction in {replica.name}: see "
            "`kraft transaction list --hanging`",
        )

    async def _check_has_no_owner(self, asked: AbortOrphan) -> None:
        """Raise RefusedError unless all coordinators answer, and none will write a marker for the transaction."""
        # The barrier brings this broker's image up to date, so the search that follows asks no former coordinator.
        try:
            await self._node.admin(BARRIER, timeout_s=BARRIER_WAIT_S)
        except (RefusedError, OutcomeUnknownError):
            raise _in_doubt_error("the metadata quorum does not confirm the coordinators") from None
        found = await self._search.unfinished_of([asked.producer_id])
        owner = found.owners().get((asked.topic_id, asked.partition, asked.producer_id))
        if owner is not None:
            advice = (
                "abort all of it by its transactional id, which `kraft transaction list --open` shows"
                if owner.state is State.ONGOING
                else "it is decided, and ends when the partition takes its marker"
            )
            raise RefusedError(
                ErrorCode.INVALID_TXN_STATE,
                f"a coordinator has this transaction of producer {asked.producer_id} ({owner.state.label}): {advice}",
            )
        if found.unanswered:
            partition, reason = min(found.unanswered.items())
            raise _in_doubt_error(f"{TRANSACTIONS_TOPIC}-{partition} can't be asked ({reason})")


def _progress_of(replica: Replica, found: OpenTransaction) -> object:
    """Return a value that changes with each write of the producer to the partition, and with the leader epoch."""
    batches = replica.log.known_producers().entries[found.producer_id].batches
    last_write = batches[-1] if batches else replica.log.log_end_offset  # a group's offsets have no sequence
    return replica.leader_epoch, found.first_offset, last_write


def _in_doubt_error(reason: str) -> RefusedError:
    return RefusedError(
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        f"nothing was aborted, since the transaction may be committed: {reason}; fix that first, see `kraft status`",
    )
