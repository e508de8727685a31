"""Keeps a copy of the cluster's directories from changing the store of the original cluster (R6).

A copy that starts while the original is stopped has the newest token, so `ownership.py` alone would let it delete the
original's records. Therefore a node also needs a running voter whose directory is still at its recorded location. If
there is one, the node belongs to the original, and records its own present location. If all voters that have used the
store have moved, only an operator knows whether this is a copy or the original on new disks.

Nodes ask each other over the peer link, and not with a call between brokers. The metadata of a copy has the secret and
the listeners of the original, so the original's nodes would answer such a call.
"""

import asyncio
from collections.abc import Callable, Collection
from typing import Final

from broker.event_log import logger
from broker.location.node_location import Placement
from broker.node_context import NodeContext
from broker.peer_questions import AskPlacement, PlacementReply, ask
from kraft.errors import OutcomeUnknown, PeerUnavailable
from wire.errors import ErrorCode, RefusedError

CONFIRM_COMMAND: Final = "kraft cluster confirm"
ASK_TIMEOUT_S: Final = 1.0
CONFIRM_TIMEOUT_S: Final = 10.0


def cluster_placement(answers: Collection[Placement], *, voters_count: int) -> Placement:
    """Return whether the cluster is at its location or has moved, judging by the answers of its running voters.

    The result NEW means that too few voters have answered to decide.

    A voter that has never used the store is no evidence, because otherwise an empty node could turn a copy into the
    original. But if a majority answers and none of them has used the store, the cluster is about to use it for the
    first time, and the result is SAME.
    """
    if Placement.SAME in answers:
        return Placement.SAME
    if Placement.MOVED in answers:
        return Placement.MOVED
    return Placement.SAME if 2 * len(answers) > voters_count else Placement.NEW


class VoterLocations:
    """What one node knows about the locations of the voters."""

    def __init__(self, node: NodeContext) -> None:
        self.placement = Placement.NEW
        """The cluster's placement at the last check that had a result. The node may change the store only if SAME."""
        self._node = node

    async def check(self) -> None:
        """Update `placement` by asking the voters. A voter whose directory has not moved needs to ask no other node."""
        node = self._node
        if not node.quorum.last_applied:
            return  # the first image can arrive while the quorum starts, and before it has a status
        voter_ids = node.quorum.status().voter_ids
        if node.broker_id in voter_ids and node.location.placement is Placement.SAME:
            answers = [Placement.SAME]
        else:
            answers = await self._ask(voter_ids, AskPlacement(), ASK_TIMEOUT_S)
        placement = cluster_placement(answers, voters_count=len(voter_ids))
        if placement is Placement.SAME:
            _record(node.location.adopt)
        elif placement is Placement.MOVED and node.location.placement is Placement.NEW:
            _record(node.location.join_copy)
        if placement is not Placement.NEW:
            self.placement = placement

    async def confirm(self) -> bool:
        """Have the running voters record their present locations as right, and return whether the cluster had moved.

        A single voter is enough, because the other nodes follow it at their next check. Raises RefusedError if no voter
        answers.
        """
        voter_ids = self._node.quorum.status().voter_ids
        answers = await self._ask(voter_ids, AskPlacement(adopts=True), CONFIRM_TIMEOUT_S)
        if not answers:
            reason = f"none of the voters {voter_ids} responds: start one of them, and try again"
            raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, reason)
        await self.check()
        return cluster_placement(answers, voters_count=len(voter_ids)) is Placement.MOVED

    async def _ask(self, voter_ids: Collection[int], question: AskPlacement, timeout_s: float) -> list[Placement]:
        async def ask_voter(voter_id: int) -> Placement | None:
            try:
                reply = await ask(self._node.quorum, voter_id, question, PlacementReply, timeout_s=timeout_s)
            except (PeerUnavailable, OutcomeUnknown, RefusedError):
                return None
            return reply.placement

        return [answer for answer in await asyncio.gather(*map(ask_voter, voter_ids)) if answer is not None]

    def obstacle(self, url: str) -> str | None:
        """Return why the cluster's placement forbids changes in the store, and what to do.

        Return None if it does not.
        """
        if self.placement is Placement.NEW:
            return "no voter has yet said whether its directory is still in its place: start or reconnect the voters"
        if self.placement is Placement.SAME:
            return None
        return (
            "the directories of all running voters are in another place than before, so this may be a copy of the "
            f"cluster, which must not change the original's records in {url}. If they were moved or restored, and no "
            f"other copy will run again, run `{CONFIRM_COMMAND}`"
        )


def _record(change: Callable[[], None]) -> None:
    """Run `change`, which writes the node's location to its disk.

    If that fails, log a warning and go on. A full disk must not keep the node from using the store, because it is the
    uploads that free that disk.
    """
    try:
        change()
    except OSError as error:
        logger().warning("place of the directory not recorded", reason=str(error))
