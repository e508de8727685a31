"""Carries out `kraft quorum recover` when no majority of the voters is left (decision 0020).

The node that gets the command asks all survivors how far their metadata logs reach (their `Standing`), and passes the
command to the survivor with the best log. That node checks everything again, stops all survivors from leading, and
writes one snapshot in which it is the only voter of a new generation. Then it starts again. The other nodes find the
new generation when they dial it, set their journals aside and join it. The lost nodes do the same if they return.

Invariant: only the snapshot makes the recovery take effect. A recovery that is interrupted before the snapshot can be
repeated, and a recovery that is interrupted after it completes by itself.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final
from uuid import UUID

from msgspec import structs

from broker.event_log import logger
from broker.peer_questions import BeginGeneration, ListStanding, ask
from kraft.errors import OtherHistoryError, OutcomeUnknown, PeerUnavailable
from kraft.generations import INDEX_JUMP, TERM_JUMP, Standing, WholeLog, best_standing
from kraft.quorum import MetadataQuorum
from metadata import codec
from metadata.applying.apply import apply
from metadata.deciding.recovery_plan import NodeLogs, RecoveryReport, next_generation, plan_recovery
from metadata.image import Image
from wire.errors import NEEDS_OPERATOR, ErrorCode, RefusedError

ANSWER_TIMEOUT_S: Final = 5.0
SETTLING_S: Final = 4.0
"""How long a recovery waits for the survivors to forget a leader that has just died."""
POLL_S: Final = 0.1
RESTART_AFTER_S: Final = 0.1
"""How long the recovering node waits before it restarts, so that its answer can leave first."""

ListLogs = Callable[[int, bool], Awaitable[NodeLogs]]
"""Asks the given node which logs it has. If the second argument is True, that node stops leading first."""


class LostMajority:
    """Recovers a quorum that has lost the majority of its voters. Use it on the node's loop.

    After a recovery, `on_recovered` is called with the reason for which the node must start again.
    """

    def __init__(
        self,
        quorum: MetadataQuorum,
        *,
        node_id: int,
        list_logs: ListLogs,
        new_id: Callable[[], UUID],
        on_recovered: Callable[[OtherHistoryError], None],
    ) -> None:
        self._quorum = quorum
        self._node_id = node_id
        self._list_logs = list_logs
        self._new_id = new_id
        self._on_recovered = on_recovered
        self._running = asyncio.Lock()

    async def best_survivor(self) -> int:
        """Return the id of the survivor with the best metadata log, which must carry out the recovery.

        Raise RefusedError(NEEDS_OPERATOR) if no recovery is needed.
        """
        return best_standing(await self._survivors()).node_id

    async def begin_generation(self, question: BeginGeneration) -> RecoveryReport:
        """Begin a new generation of the quorum from this node's log, or only plan it in a dry run.

        Raise RefusedError if nothing was changed, or OutcomeUnknown.
        """
        async with self._running:
            survivors = await self._survivors()
            own = best_standing(survivors)
            if own.node_id != self._node_id:
                raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, "nothing was changed: nodes came or went; try again")
            log = await self._quorum.whole_log()
            image = _with_all_entries(log)
            running = [survivor.node_id for survivor in survivors]
            silent = sorted({*image.brokers, *own.voters.members}.difference(running))
            _check_lost(question, survivors, silent)
            nodes = await asyncio.gather(*(self._list_logs(node_id, not question.dry_run) for node_id in running))
            plan = plan_recovery(image, nodes)
            generation = own.voters.lineage.generation + 1
            if not question.dry_run:
                new_id = self._new_id
                index = log.last_index + INDEX_JUMP
                image = next_generation(image, plan, index=index, timeline_id=new_id(), secret=new_id().bytes)
                await self._store(image, term=max(survivor.term for survivor in survivors) + TERM_JUMP, lost=silent)
            return structs.replace(plan.report, silent_node_ids=tuple(silent), generation=generation)

    async def _store(self, image: Image, *, term: int, lost: Sequence[int]) -> None:
        state = codec.encode_snapshot(image)
        index = image.applied_index
        generation = await self._quorum.begin_generation(index=index, term=term, state=state, quorum_id=self._new_id())
        logger().warning("quorum recovered from a lost majority", generation=generation, lost=lost)
        restart = OtherHistoryError(f"this node begins the quorum's generation {generation}")
        asyncio.get_running_loop().call_later(RESTART_AFTER_S, self._on_recovered, restart)

    async def _survivors(self) -> list[Standing]:
        """Return the standing of all nodes that answer, once each has looked for the others and found no leader.

        Raise RefusedError if a majority answers, or if the nodes have not settled after `SETTLING_S`.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + SETTLING_S
        while True:
            node_ids = sorted({self._node_id, *self._quorum.connected_ids})
            survivors = await asyncio.gather(*map(self._standing_of, node_ids))
            _check_no_majority(survivors)
            led = [survivor for survivor in survivors if survivor.leader_id is not None]
            if not led and all(survivor.has_tried_all for survivor in survivors):
                return survivors
            if loop.time() > deadline_s and led:
                raise _not_possible(f"node {led[0].node_id} follows the leader {led[0].leader_id}: fix the network")
            if loop.time() > deadline_s:
                raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, "nothing was changed: nodes are starting; try again")
            await asyncio.sleep(POLL_S)

    async def _standing_of(self, node_id: int) -> Standing:
        try:
            return await ask(self._quorum, node_id, ListStanding(), Standing, timeout_s=ANSWER_TIMEOUT_S)
        except (PeerUnavailable, OutcomeUnknown) as error:
            reason = f"nothing was changed: node {node_id} runs, but does not respond ({error}): try again, or stop it"
            raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, reason) from None


def _with_all_entries(log: WholeLog) -> Image:
    """Return the image after applying all entries of the log, including those that are not known to be committed.

    Such entries are kept because the lost majority may have committed and acknowledged them.
    """
    image = codec.decode_snapshot(log.state)
    for index, command in log.commands:
        image = apply(image, index, codec.decode_proposal(command)).image
    return image


def _check_no_majority(survivors: Collection[Standing]) -> None:
    best = best_standing(survivors)
    voting = sorted(survivor.node_id for survivor in survivors if best.voters.has(survivor.node_id, survivor.directory))
    if best.voters.is_majority(len(voting)):
        raise _not_possible(f"the voters {voting} respond, and are a majority of {sorted(best.voters.members)}")
    if best.lineage is None:
        raise _not_possible("no running node has any metadata: start one that has, or restore it from a backup")


def _check_lost(question: BeginGeneration, survivors: Collection[Standing], silent: Sequence[int]) -> None:
    for survivor in survivors:
        if linked := sorted(set(survivor.linked).intersection(silent)):
            raise _not_possible(f"node {linked[0]} runs, since node {survivor.node_id} reaches it: fix the network")
    if question.lost is None or sorted(set(question.lost)) == silent:
        return
    advice = f"name exactly those that are permanently lost: --lost {','.join(map(str, silent))}"
    if living := sorted({survivor.node_id for survivor in survivors}.intersection(question.lost)):
        raise _not_possible(f"node {living[0]} is not lost, it responds; {advice if silent else 'leave --lost out'}")
    if not silent:
        raise _not_possible("all nodes of the cluster respond; leave --lost out")
    raise _not_possible(f"nodes {silent} do not respond: start those that can be started, and {advice}")


def _not_possible(reason: str) -> RefusedError:
    return RefusedError(NEEDS_OPERATOR, f"nothing was recovered: {reason}")
