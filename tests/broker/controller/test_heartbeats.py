"""A broker reports lost replicas until the controller has recorded them, and counts its session from heartbeats."""

import asyncio
from types import SimpleNamespace
from uuid import UUID

from broker.configuration.config import load_config
from broker.controller.controller_session import ControllerSession
from broker.controller.heartbeats import Heartbeats
from broker.controller.registration import Registration
from broker.disks.proofs import Proofs
from broker.errors import OutcomeUnknownError
from kraft.status import QuorumStatus
from metadata.answers import AdminAnswer, Done, HeartbeatAnswer, PartitionRefusal, PartitionsChanged
from metadata.broker_reports import BrokerReport
from metadata.image import Endpoint
from metadata.requests import LostReplicasRequest, RegistrationRequest
from tests.broker.stand_in_node import stand_in_node
from wire.errors import ErrorCode

TOPIC = UUID(int=7)
SESSION_TIMEOUT_MS = 60_000


def now_ms() -> float:
    return 1000 * asyncio.get_running_loop().time()


class FakeLink:
    """A controller that answers each request with the next of `answers`."""

    def __init__(self, *answers: AdminAnswer) -> None:
        self._answers = list(answers)
        self.reported: list[tuple[tuple[UUID, int], ...]] = []

    async def ask(self, request: LostReplicasRequest, *, timeout_s: float) -> AdminAnswer:
        assert timeout_s > 0
        if isinstance(request, LostReplicasRequest):
            self.reported.append(request.replicas)
        if not self._answers:
            raise OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "cut off")
        return self._answers.pop(0)


class FakeQuorum:
    last_applied = 1
    foreign_leader_id = None

    def status(self) -> QuorumStatus:
        return QuorumStatus(1, 1, None, 1, 1, 1, 1, 1, ())

    def on_role_change(self, _callback: object) -> None:
        pass


def heartbeats(link: FakeLink) -> Heartbeats:
    registration = RegistrationRequest(
        broker_id=1,
        cluster_id="cluster",
        incarnation_id=UUID(int=1),
        directory_ids=(UUID(int=2),),
        http=Endpoint("127.0.0.1", 1),
        peer=Endpoint("127.0.0.1", 2),
        clean_shutdown=True,
    )
    node = stand_in_node(quorum=FakeQuorum(), config=load_config(None, {}, ["broker.heartbeat.interval.ms=100"])[0])
    return Heartbeats(
        node,
        link,
        Registration(
            node, registration, link, SimpleNamespace(proofs=Proofs(UUID(int=1)), logs=list, were_given_up=False)
        ),
        session=ControllerSession(SESSION_TIMEOUT_MS),
        report=BrokerReport,
        missing_replicas=list,
        has_no_disk=lambda: False,
        on_registered=lambda _: None,
        on_reported=lambda _: None,
        on_answer=lambda _: None,
        on_silence=lambda: None,
    )


async def test_s3_a_lost_replica_is_reported_again_if_another_change_came_first() -> None:
    """For example the election after a registration, which may still elect the lost replica."""
    moved_on = PartitionRefusal(topic_id=TOPIC, partition=1, code=ErrorCode.INVALID_UPDATE_VERSION, message="moved on")
    link = FakeLink(
        PartitionsChanged(index=5, changed=1, refusals=(moved_on,)),
        PartitionsChanged(index=6, changed=0, refusals=(moved_on,)),
        PartitionsChanged(index=7, changed=1),
    )
    beating = heartbeats(link)
    beating.report_lost("DAMAGED", [(TOPIC, 0), (TOPIC, 1)])
    await beating._report_losses(3)
    assert link.reported == [((TOPIC, 0), (TOPIC, 1)), ((TOPIC, 1),), ((TOPIC, 1),)]


async def test_a_recorded_loss_is_reported_once() -> None:
    link = FakeLink(Done(index=5))
    beating = heartbeats(link)
    beating.report_lost("MISSING", [(TOPIC, 0)])
    await beating._report_losses(3)
    await beating._report_losses(3)
    assert len(link.reported) == 1


async def test_s15_a_session_starts_when_the_answered_heartbeat_was_sent() -> None:
    link = FakeLink(HeartbeatAnswer(index=1, is_caught_up=True, is_fenced=False, should_shut_down=False))
    beating = heartbeats(link)
    assert not beating._session.is_live(now_ms())
    beating.broker_epoch = 10
    began_ms = now_ms()
    await beating._send_heartbeat()
    assert beating._session.is_up_to_date(now_ms())
    assert not beating._session.is_live(now_ms() + SESSION_TIMEOUT_MS)
    assert beating._session.is_live(began_ms + SESSION_TIMEOUT_MS - 1)


async def test_s15_a_broker_is_up_to_date_only_after_it_applied_the_answers_metadata() -> None:
    ahead = HeartbeatAnswer(
        index=FakeQuorum.last_applied + 1, is_caught_up=True, is_fenced=False, should_shut_down=False
    )
    beating = heartbeats(FakeLink(ahead))
    beating.broker_epoch = 10
    await beating._send_heartbeat()
    assert beating._session.is_live(now_ms())
    assert not beating._session.is_up_to_date(now_ms())


async def test_on_silence_is_called_while_the_controller_does_not_answer() -> None:
    beating = heartbeats(FakeLink())
    silences: list[None] = []
    beating._on_silence = lambda: silences.append(None)
    running = asyncio.create_task(beating.run())
    async with asyncio.timeout(20):
        while len(silences) < 2:  # noqa: ASYNC110 - there is no event
            await asyncio.sleep(0.01)
    running.cancel()
