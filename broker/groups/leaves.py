"""Takes the leave of a member to its group's coordinator, also while that coordinator moves.

Clients repeat every other request at the next coordinator, but most send their leave only once. If it were lost, the
group would wait for the member's session to end. So the broker that can't store a leave passes it on (G6).

A leave that is passed on may arrive late or twice. It is therefore passed on only if it names a member id, which a
restarted process never has, and it does not apply to a member of KIP-848 that has joined again with the same id.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, TypeVar

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.groups.group import GroupType
from broker.groups.host import GroupHost
from broker.node_context import NodeContext
from broker.now_or_later import NowOrLater, result_of
from runtime.background.backoff import Backoff
from wire.errors import ErrorCode, RefusedError
from wire.messages.consumer_group_heartbeat import STATIC_LEAVE_EPOCH, ConsumerGroupHeartbeatResponse
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatResponse

PASSING_S: Final = 4.0
"""How long a broker tries to pass a leave on. It is less than a stopping node gives its requests to finish."""
PASSING_MEMBERS_MAX: Final = 10_000
"""How many members' leaves a broker passes on at a time. The work outlives its connection, so it needs a limit."""
MOVING: Final = frozenset({ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS})

Codes = list[ErrorCode] | ErrorCode
"""An error code for each member, or one code for a leave that may not be stored."""
Response = TypeVar("Response", ConsumerGroupHeartbeatResponse, ShareGroupHeartbeatResponse)


class PassLeave(BrokerCall[list[ErrorCode]], frozen=True):
    """Removes members from their group. The answer has an error code for each, and comes when that is committed."""

    group_id: str
    protocol: GroupType
    """The protocol in which the members have sent their leave."""
    members: Sequence[tuple[str, str | None]]
    """The member id and the instance id of each member."""
    keeps_place: bool = False
    """Whether a static member of KIP-848 has left only until its next start."""


class Leaves:
    """Handles leaves at this broker, and passes them on if needed. That goes on when the client disconnects."""

    def __init__(self, node: NodeContext, groups: GroupHost, calls: BrokerCalls) -> None:
        self._node = node
        self._groups = groups
        self._calls = calls
        self._passing_count = 0
        # A bug stops the node, because a group changes in memory before it writes to its log.
        calls.incoming.serve(PassLeave, self._on_passed)

    def leave(self, group_id: str, members: Sequence[tuple[str, str | None]]) -> NowOrLater[Codes]:
        """Handle a leave of the classic protocol as `GroupHost.leave` does, at whichever broker is the coordinator."""
        first = self._groups.leave(group_id, members)

        async def finish() -> Codes:
            answer: Codes = await result_of(first)
            if isinstance(answer, list) or answer not in MOVING:
                return answer
            return await self._pass_on(PassLeave(group_id, GroupType.CLASSIC, members)) or answer

        if isinstance(first, list):
            return first
        return asyncio.shield(self._node.tasks.start(finish(), "leave of a member", is_for_client=True))

    def follow_heartbeat(
        self, first: NowOrLater[Response], group_id: str, member: tuple[str, str | None], *, epoch: int
    ) -> asyncio.Future[Response]:
        """Return the answer to a heartbeat with which a member leaves. `first` is this broker's own answer."""

        async def finish() -> Response:
            answer: Response = await result_of(first)
            protocol = GroupType.SHARE if isinstance(answer, ShareGroupHeartbeatResponse) else GroupType.CONSUMER
            leave = PassLeave(group_id, protocol, [member], keeps_place=epoch == STATIC_LEAVE_EPOCH)
            if answer.error_code in MOVING and await self._pass_on(leave) == [ErrorCode.NONE]:
                return type(answer)(member_id=member[0], member_epoch=epoch)
            return answer

        return asyncio.shield(self._node.tasks.start(finish(), "leave of a member", is_for_client=True))

    async def _pass_on(self, leave: PassLeave) -> list[ErrorCode] | None:
        """Return the coordinator's answer, or None if the leave may not be passed on or no coordinator took it."""
        count = len(leave.members)
        if (
            not (self._groups.has_topic and count and all(member_id for member_id, _ in leave.members))
            or self._passing_count + count > PASSING_MEMBERS_MAX
        ):
            return None
        self._passing_count += count
        try:
            async with asyncio.timeout(PASSING_S):
                return await self._send_until_taken(leave)
        except TimeoutError:
            return None
        finally:
            self._passing_count -= count

    async def _send_until_taken(self, leave: PassLeave) -> list[ErrorCode] | None:
        backoff = Backoff(0.02, 0.5, alarm=self._node.leader_changes)
        while not self._groups.stops_without_successor(leave.group_id):
            with suppress(RefusedError, OutcomeUnknownError):
                return await self._calls.call(self._groups.coordinator_of(leave.group_id).broker_id, leave)
            await backoff.pause()
        return None

    async def _on_passed(self, leave: PassLeave) -> list[ErrorCode]:
        answer: Codes = await result_of(
            self._groups.leave(leave.group_id, leave.members, protocol=leave.protocol, keeps_place=leave.keeps_place)
        )
        if isinstance(answer, ErrorCode):
            raise RefusedError(answer, "this broker could not store the leave: try again")
        # An earlier attempt may have removed the member without learning of its success.
        return [ErrorCode.NONE if code is ErrorCode.UNKNOWN_MEMBER_ID else code for code in answer]
