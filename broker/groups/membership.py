"""A member of a classic group that runs inside the coordinator's process, on behalf of an HTTP consumer.

The member behaves like a Kafka client with eager rebalancing, so it revokes its partitions before it joins again. It
joins, assigns the partitions if it is the leader, syncs, sends heartbeats and leaves. It supports all protocols of
`classic/assignors.py`, so it can share a group with any client. If the group refuses the member, the member stores the
error code in `refusal` and tries again, because the incompatible members may leave. Invariants:
- `assignment` is empty unless the member belongs to the generation `generation_id`.
- The assignment is revoked only after the callback `revoking` has returned.
- A member with a release timeout joins again only after `release`. If that call does not come in time, or the group
  removes the member first, the member is over (G3, G5).
- `is_over` becomes true for good once this broker has stopped coordinating the group.
- A member with a claim stays in its group when the coordinator changes, so that its consumer can resume it (G7).
"""

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from broker.event_log import logger
from broker.groups.classic.assignors import ASSIGNORS
from broker.groups.classic.member import Joining
from broker.groups.consumer_protocol import (
    Subscription,
    decode_assignment,
    decode_subscription,
    encode_assignment,
    encode_subscription,
)
from broker.groups.group import CONSUMER
from broker.groups.host import GroupHost
from broker.groups.stored_members import Claim, StoredMember
from broker.node_context import NodeContext
from broker.now_or_later import NowOrLater, result_of
from runtime.background.backoff import wait_for_event
from wire.codec import DecodeError
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_GENERATION, NO_MEMBER
from wire.messages.join_group import (
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    JoinGroupResponseMember,
)
from wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse

if TYPE_CHECKING:
    from broker.groups.offsets import TopicPartition
    from broker.groups.shard import GroupShard

HEARTBEAT_S: Final = 0.5
"""The heartbeat interval, within which the member notices a rebalance. It can be short, because a heartbeat is only a
function call within the process."""
RETRY_S: Final = 0.5
SESSION_TIMEOUT_MS: Final = 6_000
"""The member's session timeout: how long the next coordinator waits for it after this process has died or stopped."""
RESUME_TIMEOUT_MS: Final = 15_000
"""The session timeout of a member that can be resumed. Its client may first wait out a request to a frozen node."""

_REJOIN_AT_ONCE: Final = frozenset({ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS})
_NEEDS_NEW_ID: Final = frozenset(
    {ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION, ErrorCode.FENCED_INSTANCE_ID}
)
_RETRIABLE: Final = frozenset({ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE})


class Identity(NamedTuple):
    """The member's identity, as administrators see it."""

    group_id: str
    client_id: str
    client_host: str


class Membership:
    """Keeps one HTTP consumer in its group. A background task does that from `subscribe` until `leave`."""

    def __init__(
        self,
        node: NodeContext,
        groups: GroupHost,
        shard: "GroupShard",
        identity: Identity,
        *,
        revoking: Callable[[], Awaitable[None]],
        changed: Callable[[], None],
        release_timeout_ms: int | None = None,
        claim: Claim | None = None,
    ) -> None:
        """The member awaits `revoking` before it gives up its partitions, and calls `changed` after each change.

        With `release_timeout_ms`, the member keeps its partitions in a rebalance until `release` is called, for at most
        that time. Without it, the member gives them up at once. With a `claim`, a later coordinator can resume it.
        """
        self.member_id = NO_MEMBER
        self.generation_id = NO_GENERATION
        self.topics: frozenset[str] = frozenset()
        self.assignment: frozenset[TopicPartition] = frozenset()
        self.is_joined = False
        self.is_over = False
        self.must_release = False
        """Whether a rebalance waits for the call of `release`."""
        self.refusal: ErrorCode | None = None
        self._release_timeout_ms = release_timeout_ms
        self._released = asyncio.Event()
        self._claim = claim
        self._new_member_id = NO_MEMBER
        self._groups = groups
        self._node = node
        self._identity = identity
        self._revoking = revoking
        self._changed = changed
        self._must_rejoin = asyncio.Event()
        self._counts: dict[str, int] = {}
        """The number of partitions of each topic when this member assigned them. Empty unless it is the leader."""
        self._task: asyncio.Task[None] | None = None
        self._shard = shard

    @property
    def known_id(self) -> str:
        """The id under which the group may know the member, also while its first join waits for an answer."""
        return self.member_id or self._new_member_id

    def subscribe(self, topics: frozenset[str]) -> None:
        """Subscribe to exactly these topics; the group rebalances if they are other topics than before."""
        if topics == self.topics:
            return
        self.topics = topics
        self._must_rejoin.set()
        if self._task is None:
            self._task = self._node.tasks.start(self._run(), f"member of {self._identity.group_id}", is_for_client=True)

    def resume(self, stored: StoredMember, topics: frozenset[str]) -> None:
        """Go on as this member of the group, without a rebalance. Call it in place of the first `subscribe`."""
        self.member_id, self.generation_id, self.assignment, self._counts = stored
        self.is_joined = True
        self.subscribe(topics)

    def detach(self) -> None:
        """End without leaving the group, so that another `Membership` can resume the member."""
        if self._task is not None:
            self._task.cancel()
        self.is_over = True
        self._clear_assignment()

    async def leave(self) -> None:
        """Leave the group, so that the group need not wait for the session timeout. Does nothing before `subscribe`."""
        if self._task is None:
            return
        task, self._task = self._task, None
        task.cancel()
        self._leave_group()  # before the wait, so that no request can resume the member meanwhile
        await asyncio.gather(task, return_exceptions=True)

    def release(self) -> None:
        """Give up the partitions and let the rebalance go on. Does nothing unless `must_release` is true."""
        if self.must_release:
            self._clear_assignment()
            self._released.set()

    def _leave_group(self) -> None:
        # This leave is not passed on to a successor, because the client may still be working on its records.
        if self.known_id and not self.is_over and not self._is_left_to_successor:
            self._groups.leave(self._identity.group_id, [(self.known_id, None)])
        self._clear_assignment()

    @property
    def _is_left_to_successor(self) -> bool:
        """Whether the member is now for the next coordinator to resume. That may be this broker, in a later epoch."""
        return self._claim is not None and not self._shard.leads

    # ---- in the group

    async def _run(self) -> None:
        try:
            await self._take_part()
        except Exception:  # a bug costs this member, whose session then runs out
            self.is_over = True
            self._clear_assignment()
            raise

    async def _take_part(self) -> None:
        while not self.is_over:
            self._must_rejoin.clear()
            is_resumed = self.is_joined
            code = ErrorCode.NONE if is_resumed else await self._join()
            if code is ErrorCode.NONE:
                if is_resumed:  # its session may be about to end, or a rebalance may wait for it
                    code = self._send_heartbeat()
                code = code or await self._stay_until_rebalance()
                if self._release_timeout_ms is not None and not await self._await_release(code):
                    self._leave_group()
                    self.is_over = True
                    self._clear_assignment()
                    return
                await self._revoking()
            self._clear_assignment()
            await self._react(code)

    async def _react(self, code: ErrorCode) -> None:
        """Prepare the next attempt to join, according to the error code that ended the last attempt or generation."""
        if code in _REJOIN_AT_ONCE:
            return
        if code is ErrorCode.NOT_COORDINATOR:
            self.is_over = True
        elif code in _NEEDS_NEW_ID:
            self.member_id = NO_MEMBER
            return
        elif code not in _RETRIABLE:
            self.member_id = NO_MEMBER
            self.refusal = code
        self._changed()
        if not self.is_over:
            await self._pause(RETRY_S)

    def _clear_assignment(self) -> None:
        self.is_joined = self.must_release = False
        self.assignment = frozenset()
        self._changed()

    async def _join(self) -> ErrorCode:
        """Send JoinGroup and SyncGroup. Return NONE if the member has got its assignment, or else the error code."""
        if self._is_left_to_successor:
            return ErrorCode.NOT_COORDINATOR
        self._choose_id()
        joined = await result_of(self._ask_to_join())
        if joined.error_code:
            return ErrorCode(joined.error_code)
        self.member_id = joined.member_id
        synced = await result_of(self._ask_to_sync(joined))
        if synced.error_code:
            return ErrorCode(synced.error_code)
        try:
            self.assignment = frozenset(decode_assignment(synced.assignment))
        except DecodeError:
            return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        self.generation_id = joined.generation_id
        self.is_joined = True
        self.refusal = None
        self._changed()
        return ErrorCode.NONE

    def _choose_id(self) -> None:
        """Choose the id that the member gets if it joins as a new member."""
        if self._claim is None:
            self._new_member_id = f"{self._identity.client_id}-{uuid.uuid4()}"
            return
        prefix = self._claim.id_prefix(self._node.image, self.topics)
        if not self.member_id.startswith(prefix):
            self._leave_group()  # an earlier id describes other logs, so it could not be resumed
            self.member_id = NO_MEMBER
            self._new_member_id = prefix + uuid.uuid4().hex[:8]

    async def _stay_until_rebalance(self) -> ErrorCode:
        """Send heartbeats until the member must join again, and return the error code that says why.

        The code is NONE if the member itself wants a rebalance: its topics have changed, or it is the leader and a
        topic's number of partitions has changed.
        """
        while True:
            await self._pause(HEARTBEAT_S)
            if self._must_rejoin.is_set() or self._counts != self._counts_of(self._counts):
                return ErrorCode.NONE
            if (code := self._send_heartbeat()) is not ErrorCode.NONE:
                return code

    async def _await_release(self, code: ErrorCode) -> bool:
        """Keep the partitions until `release` is called. Return False if the time runs out or they are lost first.

        `code` is the answer to the last heartbeat. The heartbeats go on, so that the member stays in its generation and
        can still commit.
        """
        assert self._release_timeout_ms is not None
        deadline_s = self._node.loop.time() + self._release_timeout_ms / 1000
        self._released.clear()
        self.must_release = True
        self._changed()
        while code in _REJOIN_AT_ONCE or code in _RETRIABLE:
            if (left_s := deadline_s - self._node.loop.time()) <= 0:
                logger().warning(
                    "consumer instance removed",
                    group=self._identity.group_id,
                    instance=self._identity.client_id,
                    reason=f"it has not released its partitions within {self._release_timeout_ms} ms",
                )
                break
            await wait_for_event(self._released, min(HEARTBEAT_S, left_s), clears=False)
            if self._released.is_set():
                return True
            code = self._send_heartbeat()
        return False

    # ---- requests

    def _send_heartbeat(self) -> ErrorCode:
        if self._is_left_to_successor:
            return ErrorCode.NOT_COORDINATOR
        try:
            return self._groups.heartbeat(self._identity.group_id, self.member_id, None, self.generation_id)
        except RefusedError as refused:
            return refused.code

    def _ask_to_join(self) -> NowOrLater[JoinGroupResponse]:
        identity = self._identity
        settings = self._groups.settings
        wanted_ms = SESSION_TIMEOUT_MS if self._claim is None else RESUME_TIMEOUT_MS
        session_ms = max(settings.session_timeout_ms_min, min(wanted_ms, settings.session_timeout_ms_max))
        subscription = encode_subscription(sorted(self.topics))
        request = JoinGroupRequest(
            group_id=identity.group_id,
            session_timeout_ms=session_ms,
            # The member ends itself after its release timeout. The group must wait at least that long for it.
            rebalance_timeout_ms=session_ms + (self._release_timeout_ms or 0),
            member_id=self.member_id,
            protocol_type=CONSUMER,
            protocols=[JoinGroupRequestProtocol(name, subscription) for name in ASSIGNORS],
        )
        joining = Joining(
            request,
            client_id=identity.client_id,
            client_host=identity.client_host,
            new_member_id=self._new_member_id,
            requires_member_id=False,  # the answer with the id can't get lost, because no connection carries it
        )
        return self._groups.join(joining)

    def _ask_to_sync(self, joined: JoinGroupResponse) -> NowOrLater[SyncGroupResponse]:
        self._counts = {}
        assignments = []
        if joined.leader == joined.member_id and not joined.skip_assignment:
            assignments = self._divide(joined.protocol_name or "", joined.members)
        request = SyncGroupRequest(
            group_id=self._identity.group_id,
            generation_id=joined.generation_id,
            member_id=joined.member_id,
            protocol_type=CONSUMER,
            protocol_name=joined.protocol_name,
            assignments=assignments,
        )
        return self._groups.sync(request)

    def _divide(self, protocol: str, members: list[JoinGroupResponseMember]) -> list[SyncGroupRequestAssignment]:
        """As the leader, assign partitions to all members."""
        subscriptions = {member.member_id: _subscription(member.metadata) for member in members}
        self._counts = self._counts_of(
            {topic for subscription in subscriptions.values() for topic in subscription.topics}
        )
        divided = ASSIGNORS[protocol](subscriptions, self._counts)
        return [SyncGroupRequestAssignment(member_id, encode_assignment(own)) for member_id, own in divided.items()]

    def _counts_of(self, topics: Any) -> dict[str, int]:
        image = self._node.image
        return {name: 0 if (topic := image.topic(name)) is None else len(topic.partitions) for name in topics}

    async def _pause(self, seconds: float) -> None:
        """Sleep for `seconds`, or until `subscribe` is called."""
        await wait_for_event(self._must_rejoin, seconds, clears=False)


def _subscription(metadata: bytes) -> Subscription:
    """Decode a member's subscription; empty if it is not valid."""
    try:
        return decode_subscription(metadata)
    except DecodeError:
        return Subscription(())
