"""Leaders' changes of in-sync replicas reach the controller in batches; a lost answer is no refusal."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from types import SimpleNamespace
from uuid import UUID

from broker.controller.in_sync_changes import InSyncReplicasChanges
from broker.errors import OutcomeUnknownError
from metadata.answers import AdminAnswer, PartitionRefusal, PartitionsChanged
from metadata.requests import AdminRequest, AlterPartitionRequest, InSyncReplicasChange
from tests.broker.stand_in_node import stand_in_node
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError

TOPIC = UUID(int=1)


@dataclass
class Leader:
    """Wants to add its follower until the controller accepts."""

    partition: int
    wants: bool = True
    is_leader: bool = True
    must_recall_consumers: bool = False
    refused: list[ErrorCode] = field(default_factory=list)
    doubts: int = 0

    @property
    def key(self) -> tuple[UUID, int]:
        return TOPIC, self.partition

    @property
    def name(self) -> str:
        return f"pay-{self.partition}"

    def wanted_in_sync_change(self) -> InSyncReplicasChange | None:
        if not self.wants:
            return None
        return InSyncReplicasChange(
            topic_id=TOPIC,
            partition=self.partition,
            leader_epoch=1,
            partition_epoch=1,
            in_sync_replicas=((1, 10), (2, 20)),
        )

    def on_in_sync_change_refused(self, change: InSyncReplicasChange, code: ErrorCode) -> None:
        self.refused.append(code)

    def on_in_sync_change_unknown(self, change: InSyncReplicasChange) -> None:
        self.doubts += 1


class Controller:
    """Gives the answers in `answers`, then accepts everything."""

    def __init__(self) -> None:
        self.asked: list[AlterPartitionRequest] = []
        self.answers: list[Callable[[AlterPartitionRequest], AdminAnswer]] = []
        self.leaders: dict[int, Leader] = {}
        self.under_way = 0

    async def __call__(self, request: AdminRequest, *, timeout_s: float) -> AdminAnswer:
        assert isinstance(request, AlterPartitionRequest)
        self.under_way += 1
        assert self.under_way == 1, "one request in flight"
        self.asked.append(request)
        await asyncio.sleep(0)
        self.under_way -= 1
        if self.answers:
            return self.answers.pop(0)(request)
        for change in request.changes:
            self.leaders[change.partition].wants = False
        return PartitionsChanged(index=1, changed=len(request.changes))


@asynccontextmanager
async def changes(
    controller: Controller, *leaders: Leader, check_interval_s: float = 1_000
) -> AsyncIterator[InSyncReplicasChanges]:
    controller.leaders = {leader.partition: leader for leader in leaders}
    config = SimpleNamespace(replica_lag_time_max_ms=2000 * check_interval_s)
    found = InSyncReplicasChanges(stand_in_node(admin=controller, broker_epoch=10, config=config), lambda: leaders)
    task = asyncio.create_task(found.run())
    try:
        yield found
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def test_all_pending_changes_go_in_one_request() -> None:
    leaders = [Leader(partition) for partition in range(50)]
    controller = Controller()
    async with changes(controller, *leaders) as found:
        for leader in leaders:
            found.consider(leader)
        await until(lambda: not any(leader.wants for leader in leaders))
    assert [len(request.changes) for request in controller.asked] == [50]
    assert (controller.asked[0].broker_id, controller.asked[0].broker_epoch) == (1, 10)


async def test_leaders_are_checked_at_each_interval() -> None:
    controller, leader = Controller(), Leader(0)
    async with changes(controller, leader, check_interval_s=0.01):
        await until(lambda: not leader.wants)


async def test_one_refusal_does_not_hold_up_the_others() -> None:
    controller, leaders = Controller(), [Leader(0), Leader(1)]

    def refuse_one(request: AlterPartitionRequest) -> AdminAnswer:
        leaders[1].wants = False
        refusal = PartitionRefusal(topic_id=TOPIC, partition=0, code=ErrorCode.INELIGIBLE_REPLICA, message="fenced")
        return PartitionsChanged(index=1, changed=1, refusals=(refusal,))

    controller.answers = [refuse_one]
    async with changes(controller, *leaders) as found:
        for leader in leaders:
            found.consider(leader)
        await until(lambda: not leaders[0].wants)
    assert leaders[0].refused == [ErrorCode.INELIGIBLE_REPLICA]
    assert leaders[1].refused == []
    assert [len(request.changes) for request in controller.asked] == [2, 1]


async def test_s2_a_change_without_an_answer_is_unknown_and_sent_again() -> None:
    def lose(_: AlterPartitionRequest) -> AdminAnswer:
        raise OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "no answer")

    controller, leader = Controller(), Leader(0)
    controller.answers = [lose]
    async with changes(controller, leader) as found:
        found.consider(leader)
        await until(lambda: not leader.wants)
    assert leader.doubts == 1
    assert leader.refused == []


async def test_a_request_that_was_refused_as_a_whole_is_sent_again() -> None:
    def refuse(_: AlterPartitionRequest) -> AdminAnswer:
        raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, "no leader")

    controller, leader = Controller(), Leader(0)
    controller.answers = [refuse]
    async with changes(controller, leader) as found:
        found.consider(leader)
        await until(lambda: not leader.wants)
    assert leader.refused == [ErrorCode.BROKER_NOT_AVAILABLE]


async def test_replicas_that_no_longer_lead_send_no_change() -> None:
    controller, leader, other = Controller(), Leader(0, is_leader=False), Leader(1)
    async with changes(controller, leader, other) as found:
        found.consider(leader)
        found.consider(other)
        await until(lambda: not other.wants)
    assert [[change.partition for change in request.changes] for request in controller.asked] == [[1]]
