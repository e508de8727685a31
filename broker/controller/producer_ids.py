"""Producer ids for idempotent producers, each unique in the lifetime of the cluster (KIP-98, KIP-360, KIP-730).

A broker takes blocks of a thousand ids from the quorum, which never gives out an id twice. The rest of a block is lost
when the process ends. So ids stay unique across restarts and changes of the controller, which S13 depends on.

All waiting callers share one request for a block, and the next block is requested before the last block is empty. If no
block is available, callers get COORDINATOR_LOAD_IN_PROGRESS, which every client retries.
"""

import asyncio
from typing import Final

from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.producer import EPOCH_MAX, Producer
from metadata.answers import ProducerIdsAllocated
from metadata.requests import AllocateProducerIdsRequest
from wire.errors import ErrorCode, RefusedError

PREFETCH_AT: Final = 100
"""Request the next block when only this many ids are left."""
TIMEOUT_S: Final = 10.0


class ProducerIds:
    """Gives out producer ids from the blocks that this broker takes from the quorum. Use it on the node's loop."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._blocks: list[range] = []
        self._asking: asyncio.Task[None] | None = None

    async def allocate(self, *, timeout_s: float = TIMEOUT_S) -> Producer:
        """Return a new producer id with epoch 0, and wait for a block of ids if necessary.

        Raises RefusedError(COORDINATOR_LOAD_IN_PROGRESS) if the broker gets no block within `timeout_s`.
        """
        await self.wait_until_available(timeout_s=timeout_s)
        return self.allocate_now()

    async def wait_until_available(self, *, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until this broker has an unused id. Raises RefusedError(COORDINATOR_LOAD_IN_PROGRESS) if none comes."""
        try:
            async with asyncio.timeout(timeout_s):
                while not self._blocks:
                    # Other callers share the request, so this caller's timeout must not cancel it.
                    await asyncio.shield(self._fetch_soon())
        except TimeoutError:
            raise _try_again_error(f"none came within {timeout_s:g} s") from None

    def allocate_now(self) -> Producer:
        """Return a new producer id with epoch 0, without waiting.

        If the broker has no unused id, request a block and raise RefusedError(COORDINATOR_LOAD_IN_PROGRESS).
        """
        if not self._blocks:
            self._fetch_soon()
            raise _try_again_error("the quorum is being asked")
        producer_id = self._take()
        if sum(map(len, self._blocks)) < PREFETCH_AT:
            self._fetch_soon()
        return Producer(producer_id, 0)

    async def renew(self, producer_id: int, epoch: int, *, timeout_s: float = TIMEOUT_S) -> Producer:
        """Return the same producer id with its next epoch, in which its sequences start at 0 again.

        Return a new producer id instead if the epochs are used up, this node does not know the id, or both arguments
        are -1. A partition that has seen the new epoch refuses batches with the old epoch.

        Raises RefusedError(INVALID_REQUEST) if only one argument is -1, and the error of `allocate`.
        """
        if (producer_id < 0) != (epoch < 0) or min(producer_id, epoch) < -1:
            raise RefusedError(
                ErrorCode.INVALID_REQUEST,
                f"producer_id {producer_id} and producer_epoch {epoch} belong together: give both, or -1 for both",
            )
        if producer_id < 0 or epoch >= EPOCH_MAX - 1 or producer_id >= self._node.image.next_producer_id:
            return await self.allocate(timeout_s=timeout_s)
        return Producer(producer_id, epoch + 1)

    def _take(self) -> int:
        block = self._blocks[0]
        if len(block) > 1:
            self._blocks[0] = block[1:]
        else:
            del self._blocks[0]
        return block[0]

    def _fetch_soon(self) -> asyncio.Task[None]:
        """Return the task that requests a block of ids, and start that task if it is not running."""
        if self._asking is None:
            # A refusal must not stop the node. Waiting callers get it, and a failed prefetch is repeated by the next
            # allocation.
            self._asking = self._node.tasks.start(self._fetch_block(), "producer ids", may_raise=(RefusedError,))
            self._asking.add_done_callback(self._on_fetched)
        return self._asking

    def _on_fetched(self, _: asyncio.Task[None]) -> None:
        self._asking = None

    async def _fetch_block(self) -> None:
        """Take a block of ids from the quorum.

        A lost answer wastes the block, which is harmless: there are 2^63 ids.
        """
        broker_epoch = self._node.broker_epoch
        if broker_epoch is None:
            raise _try_again_error(f"node {self._node.broker_id} is starting")
        asked = AllocateProducerIdsRequest(broker_id=self._node.broker_id, broker_epoch=broker_epoch)
        try:
            answer = await self._node.admin(asked, timeout_s=TIMEOUT_S, fail_fast=True)
        except (OutcomeUnknownError, RefusedError) as error:
            raise _try_again_error(error.message) from error
        assert isinstance(answer, ProducerIdsAllocated), answer
        self._blocks.append(range(answer.first_producer_id, answer.first_producer_id + answer.count))


def _try_again_error(reason: str) -> RefusedError:
    return RefusedError(
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, f"no producer id can be given now ({reason}): try again soon"
    )
