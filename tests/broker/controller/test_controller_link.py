"""An admin call finds the controller, takes effect once, and reports an unknown outcome as unknown."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from types import SimpleNamespace

import pytest

from broker.controller.controller_link import ControllerLink
from broker.errors import OutcomeUnknownError
from kraft.errors import OutcomeUnknown, PeerUnavailable
from kraft.status import RoleChange
from metadata import codec
from metadata.answers import (
    AdminAnswer,
    Done,
    NotControllerAnswer,
    OutcomeUnknownAnswer,
    PartitionRefusal,
    PartitionsChanged,
    Refused,
)
from metadata.image import CommandId, Image
from metadata.requests import (
    AlterUserRequest,
    DeleteTopicRequest,
    Envelope,
    SetMetadataVersionRequest,
)
from tests.broker.stand_in_node import stand_in_node
from tests.metadata.harness.world import World
from wire.errors import ErrorCode, RefusedError

REQUEST = DeleteTopicRequest(name="pay")
COMMAND_ID = CommandId(broker_id=2, broker_epoch=5, sequence=7)
DONE = Done(index=9)
NO_BROKERS = Image.empty("cluster")

Script = list[AdminAnswer | Exception]


class Leaders:
    """A quorum whose leader sends the answers in `script`."""

    def __init__(self, script: Script, leader_id: int | None = 1) -> None:
        self.leader_id = leader_id
        self.script = script
        self.asked: list[tuple[int, Envelope]] = []
        self._callbacks: list[Callable[[RoleChange], None]] = []

    def on_role_change(self, callback: Callable[[RoleChange], None]) -> None:
        self._callbacks.append(callback)

    def elect(self, leader_id: int) -> None:
        self.leader_id = leader_id
        for callback in self._callbacks:
            callback(RoleChange(term=2, leader_id=leader_id, is_leader=False))

    async def request(self, node_id: int, payload: bytes, *, timeout_s: float) -> bytes:
        assert timeout_s > 0
        self.asked.append((node_id, codec.decode_request(payload)))
        answer = self.script.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return codec.encode_answer(answer)


def link(
    quorum: Leaders,
    handle_here: Callable[[Envelope, float], Awaitable[AdminAnswer]] | None = None,
    image: Image = NO_BROKERS,
) -> ControllerLink:
    async def unexpected(_: Envelope, __: float) -> AdminAnswer:
        raise AssertionError("a request to this node")

    handle = handle_here or unexpected
    return ControllerLink(stand_in_node(broker_id=2, quorum=quorum, image=image), handle)


async def test_a_request_goes_to_the_leader_over_the_peer_link() -> None:
    quorum = Leaders([DONE])
    assert await link(quorum).ask(REQUEST, timeout_s=5, command_id=COMMAND_ID) == DONE
    assert quorum.asked == [(1, Envelope(request=REQUEST, command_id=COMMAND_ID))]


async def test_the_leader_handles_its_own_requests() -> None:
    async def here(envelope: Envelope, timeout_s: float) -> AdminAnswer:
        assert envelope.request == REQUEST
        assert timeout_s > 0
        return DONE

    assert await link(Leaders([], leader_id=2), here).ask(REQUEST, timeout_s=5) == DONE


async def test_a_request_that_did_not_arrive_is_sent_again() -> None:
    quorum = Leaders([PeerUnavailable("no connection"), NotControllerAnswer(index=0, leader_id=3), DONE])
    assert await link(quorum).ask(REQUEST, timeout_s=5) == DONE
    assert len(quorum.asked) == 3


async def test_a_request_that_may_have_arrived_is_sent_again_with_the_same_command_id() -> None:
    quorum = Leaders([OutcomeUnknown("connection lost"), DONE])
    assert await link(quorum).ask(REQUEST, timeout_s=5, command_id=COMMAND_ID) == DONE
    assert {envelope.command_id for _, envelope in quorum.asked} == {COMMAND_ID}


async def test_an_unknown_outcome_is_never_reported_as_a_refusal() -> None:
    quorum = Leaders([OutcomeUnknown("connection lost")] + 100 * [PeerUnavailable("no connection")])
    with pytest.raises(OutcomeUnknownError, match="may or may not"):
        await link(quorum).ask(REQUEST, timeout_s=0.2, command_id=COMMAND_ID)


IN_PART = PartitionRefusal(topic_id=None, partition=0, code=ErrorCode.INELIGIBLE_REPLICA, message="3 is fenced")


@pytest.mark.parametrize(
    "refusal",
    [
        Refused(index=4, code=ErrorCode.INELIGIBLE_REPLICA, message="3 is fenced"),
        PartitionsChanged(index=4, changed=0, refusals=(IN_PART,)),
    ],
    ids=["whole", "in part"],
)
async def test_s2_the_refusal_of_a_repeated_request_leaves_the_outcome_unknown(refusal: AdminAnswer) -> None:
    """The first copy may still be on its way, arrive when broker 3 is in service again, and take effect."""
    quorum = Leaders([OutcomeUnknown("connection lost"), refusal, DONE])
    with pytest.raises(OutcomeUnknownError, match="may or may not have taken effect: 3 is fenced"):
        await link(quorum).ask(REQUEST, timeout_s=5, command_id=COMMAND_ID)
    assert quorum.script == [DONE], "the caller decides whether to repeat the request"


async def test_l1_a_new_leader_gets_the_request_that_a_silent_one_did_not_answer() -> None:
    quorum = Leaders([DONE])
    answers = quorum.request

    async def request(node_id: int, payload: bytes, *, timeout_s: float) -> bytes:
        if node_id == 1:
            await asyncio.Event().wait()
        return await answers(node_id, payload, timeout_s=timeout_s)

    quorum.request = request  # type: ignore[method-assign] # node 1 is paused
    asking = asyncio.create_task(link(quorum).ask(REQUEST, timeout_s=60, command_id=COMMAND_ID))
    await asyncio.sleep(0.01)  # sleeps: until node 1 has the request
    quorum.elect(3)
    assert await asyncio.wait_for(asking, 30) == DONE
    assert [node_id for node_id, _ in quorum.asked] == [3]


async def test_without_a_leader_the_refusal_says_that_nothing_was_changed() -> None:
    with pytest.raises(RefusedError, match="nothing was changed: the metadata quorum has no leader") as refused:
        await link(Leaders([], leader_id=None)).ask(REQUEST, timeout_s=0.05)
    assert refused.value.code == ErrorCode.BROKER_NOT_AVAILABLE


async def test_a_request_waits_for_the_election_of_a_leader() -> None:
    quorum = Leaders([DONE], leader_id=None)
    asking = asyncio.create_task(link(quorum).ask(REQUEST, timeout_s=5))
    await asyncio.sleep(0)
    quorum.elect(3)
    assert await asking == DONE
    assert quorum.asked[0][0] == 3


async def test_a_refusal_of_the_controller_is_raised_for_the_caller() -> None:
    refusal = Refused(index=4, code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, message="no topic pay")
    with pytest.raises(RefusedError, match="no topic pay") as refused:
        await link(Leaders([refusal])).ask(REQUEST, timeout_s=5)
    assert refused.value.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


async def test_an_outcome_that_the_controller_no_longer_has_is_unknown() -> None:
    with pytest.raises(OutcomeUnknownError, match="left the window"):
        await link(Leaders([OutcomeUnknownAnswer(index=4, message="left the window")])).ask(REQUEST, timeout_s=5)


async def test_a_request_is_repeated_while_the_controller_has_no_broker_in_service() -> None:
    refused = Refused(index=4, code=ErrorCode.BROKER_NOT_AVAILABLE, message="no broker is in service")
    assert await link(Leaders([refused, refused, DONE])).ask(REQUEST, timeout_s=5, command_id=COMMAND_ID) == DONE
    with pytest.raises(RefusedError, match="nothing was changed: no broker is in service"):
        await link(Leaders(100 * [refused])).ask(REQUEST, timeout_s=0.2, command_id=COMMAND_ID)
    unknown = OutcomeUnknown("connection lost")
    assert await link(Leaders([unknown, refused, DONE])).ask(REQUEST, timeout_s=5, command_id=COMMAND_ID) == DONE


async def test_a_controller_of_an_older_release_gets_no_request_that_it_cannot_read(monkeypatch) -> None:
    monkeypatch.setattr(AlterUserRequest, "METADATA_VERSION", 2)
    world = World(brokers=2, releases={1: 1})
    asking = link(Leaders([DONE, DONE]), image=world.image)
    with pytest.raises(RefusedError, match=r"is at 1: upgrade broker 1, then run `kraft cluster upgrade`"):
        await asking.ask(AlterUserRequest(name="alice", credentials={}), timeout_s=5)
    with pytest.raises(RefusedError, match="broker 1 cannot read metadata version 2: install this release there"):
        await asking.ask(SetMetadataVersionRequest(version=2), timeout_s=5)
    assert await asking.ask(REQUEST, timeout_s=5) == DONE
    assert await asking.ask(SetMetadataVersionRequest(version=1), timeout_s=5) == DONE


@pytest.mark.parametrize(
    ("first", "election_timeout_ms", "error"),
    [(OutcomeUnknown, 8_000, None), (OutcomeUnknown, 1, OutcomeUnknownError), (PeerUnavailable, 8_000, RefusedError)],
)
async def test_l6_only_a_request_in_doubt_waits_for_a_slow_election(monkeypatch, first, election_timeout_ms, error):
    """With a long election timeout, the controller is unreachable in an ordinary failover."""
    monkeypatch.setattr("broker.retry_budget.CONTROLLER_UNREACHABLE_WAIT_S", 0)
    quorum = Leaders([first("no response"), PeerUnavailable("no connection"), DONE])
    config = SimpleNamespace(quorum_election_timeout_ms=election_timeout_ms)
    node = stand_in_node(broker_id=2, quorum=quorum, config=config, is_controller_unreachable=True)
    with pytest.raises(error) if error else contextlib.nullcontext():
        assert await ControllerLink(node, None).ask(REQUEST, timeout_s=5, fail_fast=True) == DONE
