"""Sends this node's requests to the active controller, on whichever node that is.

A request is repeated until its deadline, each time to the quorum's current leader. If the leader does not answer, a new
attempt starts, because another leader may have been elected (L1). An admin request carries a command id, so that it
takes effect only once. Other requests may take effect twice.

Once the outcome of an attempt is unknown, the request ends with a success or with `OutcomeUnknownError`, but never with
a refusal (S2, S15).
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.retry_budget import RetryBudget
from kraft.errors import OutcomeUnknown, PeerUnavailable
from kraft.status import RoleChange
from metadata import codec
from metadata.answers import AdminAnswer, NotControllerAnswer, OutcomeUnknownAnswer, PartitionsChanged, Refused
from metadata.image import CommandId
from metadata.requests import AdminRequest, Envelope, RegistrationRequest
from metadata.versions import check_controller
from runtime.background.backoff import wait_for_event
from wire.errors import ErrorCode, RefusedError

RETRY_S: Final = 0.05
ATTEMPT_S_MIN: Final = 0.01
HEARTBEATS_DUE_S: Final = 3.0
"""How long a request is repeated while the controller refuses it with BROKER_NOT_AVAILABLE.

A new controller knows no broker as alive until that broker's first heartbeat. All brokers send one within this time.
"""
ATTEMPT_S_MAX: Final = 3.0
"""How long one attempt waits for an answer. The leader may be paused, disconnected or replaced by then."""
ELECTION_TIMEOUTS: Final = 4
"""How many election timeouts an election may take: two rounds, each of up to twice the timeout."""

HandleHere = Callable[[Envelope, float], Awaitable[AdminAnswer]]


class ControllerLink:
    """Sends requests to this node's controller, or to another node's over the peer link."""

    def __init__(self, node: NodeContext, handle_here: HandleHere) -> None:
        self._node = node
        self._quorum = quorum = node.quorum
        self._broker_id = node.broker_id
        self._handle_here = handle_here
        self._leadership_moved = asyncio.Event()
        quorum.on_role_change(self._on_role_change)

    async def ask(
        self, request: AdminRequest, *, timeout_s: float, command_id: CommandId | None = None, fail_fast: bool = False
    ) -> AdminAnswer:
        """Send a request to the active controller, retrying for up to `timeout_s`, and return the answer.

        Raises RefusedError if nothing has changed, and OutcomeUnknownError if the request may have taken effect. After
        an attempt with an unknown outcome, a refusal counts as unknown too. It refuses only a later copy of the
        request, and the first copy may still arrive and take effect (S2).

        Without a `command_id`, the request must be safe to repeat. The answer may be ahead of this node's image, so
        wait for its `index` before answering a client. With `fail_fast`, the retries also end with a `RetryBudget`.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        budget = RetryBudget(self._node, timeout_s) if fail_fast else None
        envelope = Envelope(request=request, command_id=command_id)
        retry_deadline_s: float | None = None
        in_doubt = False
        reason = "the metadata quorum has no leader"
        while (left_s := deadline_s - loop.time()) > ATTEMPT_S_MIN:
            self._leadership_moved.clear()
            try:
                answer = _result_or_raise(await self._attempt(envelope, left_s), in_doubt=in_doubt)
            except PeerUnavailable as error:
                reason = str(error)
            except OutcomeUnknown as error:
                in_doubt = True
                reason = str(error)
            except RefusedError as refused:
                retry_deadline_s = retry_deadline_s or loop.time() + HEARTBEATS_DUE_S
                if refused.code is not ErrorCode.BROKER_NOT_AVAILABLE or loop.time() > retry_deadline_s:
                    raise _outcome_unknown(refused.message) if in_doubt else refused from None
                reason = refused.message
            else:
                if answer is not None:
                    return answer
            # A client can't take a request in doubt to another node, so that request waits for the election.
            if budget is not None and budget.is_spent and not (in_doubt and self._may_be_electing(budget.start_s)):
                break
            await self._pause(deadline_s - loop.time())
        if in_doubt:
            raise _outcome_unknown(reason)
        raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, f"nothing was changed: {reason}; try again")

    def _may_be_electing(self, since_s: float) -> bool:
        """Whether an ordinary election could still be running, if the leader has failed at the time `since_s`."""
        election_s = ELECTION_TIMEOUTS * self._node.config.quorum_election_timeout_ms / 1000
        return asyncio.get_running_loop().time() < since_s + election_s

    async def _attempt(self, envelope: Envelope, timeout_s: float) -> AdminAnswer | None:
        """Send the request once and return the answer, or None if no leader of the quorum is known."""
        leader_id = self._quorum.leader_id
        if isinstance(envelope.request, RegistrationRequest):
            # A voter does not follow a leader whose log has another history, but must still ask that leader to judge
            # its directories (S22). The request says which case it was built for, and that must still hold.
            foreign_leader_id = self._quorum.foreign_leader_id
            if envelope.request.has_foreign_journal != (foreign_leader_id is not None):
                raise RefusedError(ErrorCode.NOT_CONTROLLER, "the leader of the metadata quorum has changed")
            leader_id = foreign_leader_id if leader_id is None else leader_id
        if leader_id is None:
            return None
        if leader_id == self._broker_id:
            return await self._handle_here(envelope, timeout_s)
        check_controller(self._node.image, envelope.request, leader_id)
        asking = asyncio.ensure_future(
            self._quorum.request(leader_id, codec.encode_request(envelope), timeout_s=min(timeout_s, ATTEMPT_S_MAX))
        )
        moved = asyncio.ensure_future(self._leadership_moved.wait())
        try:
            await asyncio.wait({asking, moved}, return_when=asyncio.FIRST_COMPLETED)
            if not asking.done():
                raise OutcomeUnknown(f"leadership of the quorum moved before node {leader_id} responded")
            return codec.decode_answer(asking.result())
        finally:
            asking.cancel()
            moved.cancel()

    async def _pause(self, left_s: float) -> None:
        """Wait a little, or until the leader changes."""
        await wait_for_event(self._leadership_moved, max(0.0, min(RETRY_S, left_s)), clears=False)

    def _on_role_change(self, _: RoleChange) -> None:
        self._leadership_moved.set()


def _result_or_raise(answer: AdminAnswer | None, *, in_doubt: bool) -> AdminAnswer | None:
    """Return the controller's answer, or None if the request has reached no active controller and must be repeated.

    Raises RefusedError for a refusal, and OutcomeUnknownError for an unknown outcome. If an earlier attempt is
    `in_doubt`, a refusal of single partitions counts as an unknown outcome.
    """
    if isinstance(answer, OutcomeUnknownAnswer):
        raise OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, answer.message)
    if in_doubt and isinstance(answer, PartitionsChanged) and answer.refusals:
        raise _outcome_unknown(answer.refusals[0].message)
    if isinstance(answer, Refused):
        raise answer.error()
    return None if isinstance(answer, NotControllerAnswer) else answer


def _outcome_unknown(reason: str) -> OutcomeUnknownError:
    message = f"it may or may not have taken effect: {reason}; check, then try again"
    return OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, message)
