"""The controller's summary of broker reports: blocked links, hanging brokers and waiting clients."""

import msgpack
import msgspec
import pytest

from metadata import codec
from metadata.answers import HeartbeatAnswer
from metadata.broker_reports import CLIENTS_WAIT_MS, BrokerReport, ClusterTroubles
from metadata.deciding.controller import PAUSE_MS
from metadata.requests import Envelope, Heartbeat
from tests.metadata.harness.world import SESSION_MS, World

CONTROLLER = 1


@pytest.fixture
def world() -> World:
    return World(brokers=3)


def summary(world: World) -> ClusterTroubles:
    """The troubles, without the note of whose reports they have."""
    found = world.controller.troubles(world.image, world.now_ms, controller_id=CONTROLLER)
    return msgspec.structs.replace(found, unreported=msgspec.UNSET, newest_broker_epoch=msgspec.UNSET)


def troubles(world: World, **reports: BrokerReport) -> ClusterTroubles:
    """`of_1`, `of_2`, ...: those that send heartbeats; the others have been silent for a session."""
    reports_by_id = {int(name.removeprefix("of_")): report for name, report in reports.items()}
    world.pass_time(SESSION_MS + 1000, alive=tuple(reports_by_id))
    world.settle()
    for broker_id, report in reports_by_id.items():
        world.beat(broker_id, report=report)
    return summary(world)


def without(*unreached: int) -> BrokerReport:
    return BrokerReport(linked=tuple({1, 2, 3} - {*unreached}), unreached=unreached)


def test_without_cut_links_there_are_no_troubles(world):
    assert troubles(world, of_1=without(), of_2=without(), of_3=without()) == ClusterTroubles()


def test_a_link_is_blocked_if_either_of_two_connected_brokers_reports_it(world):
    blocked = ClusterTroubles(cut_links=((2, 3),))
    assert troubles(world, of_1=without(), of_2=without(3), of_3=without(2)) == blocked
    assert troubles(world, of_1=without(), of_2=without(), of_3=without(2)) == blocked


def test_a_silent_broker_that_others_reach_is_isolated_from_the_controller(world):
    assert troubles(world, of_1=without(3), of_2=without()) == ClusterTroubles(cut_links=((1, 3),))


def test_a_silent_broker_without_a_link_is_down(world):
    assert troubles(world, of_1=without(3), of_2=without(3)) == ClusterTroubles()


def test_a_broker_that_has_just_stopped_is_not_isolated(world):
    """Its session lives on for some seconds, and brokers do not miss it at the same moment."""
    just_lost, missed = BrokerReport(linked=(1, 2)), without(3)
    for of_1, of_2 in ((just_lost, missed), (missed, just_lost), (missed, missed)):
        for broker_id, report in ((3, without()), (1, of_1), (2, of_2)):
            world.beat(broker_id, report=report)
        assert summary(world) == ClusterTroubles()


def test_a_silent_broker_that_the_controller_reaches_hangs(world):
    assert troubles(world, of_1=without(), of_2=without()) == ClusterTroubles(hanging=(3,))


def test_brokers_of_a_version_without_reports_are_in_no_trouble(world):
    world.beat(3)
    assert summary(world) == ClusterTroubles()


def test_a_broker_without_a_disk_is_named(world):
    world.beat(3, wants_fence=True, report=without())
    world.settle()
    assert summary(world) == ClusterTroubles(without_disk=(3,))


# -- a broker whose clients wait -------------------------------------------------------------------------------------


def waits(world: World, broker_id: int, *, after_ms: int = 0, **report: int) -> HeartbeatAnswer:
    world.now_ms += after_ms
    return world.beat(broker_id, report=BrokerReport(**{"requests_wait_ms": CLIENTS_WAIT_MS, **report}))


def test_one_broker_hands_over_and_the_next_only_after_a_pause(world):
    """The same clients follow their partitions to it."""
    assert not waits(world, 2, requests_wait_ms=CLIENTS_WAIT_MS - 1).may_hand_over
    assert waits(world, 2).may_hand_over
    assert not waits(world, 2).may_hand_over, "once"
    after = waits(world, 3, after_ms=PAUSE_MS - 1)
    assert (after.may_hand_over, after.relieved_ms_ago) == (False, PAUSE_MS - 1)
    assert waits(world, 3, after_ms=1).may_hand_over
    assert _after(world) == ClusterTroubles(overwhelmed=(2, 3))


def _after(world: World) -> ClusterTroubles:
    waits(world, 2)
    return summary(world)


def test_the_next_controller_keeps_the_pace(world):
    answer = waits(world, 2)
    assert (answer.may_hand_over, answer.relieved_ms_ago) == (True, 0)
    world.new_controller()
    assert not waits(world, 3, after_ms=1000, relieved_ms_ago=1000).may_hand_over
    assert waits(world, 3, after_ms=PAUSE_MS, relieved_ms_ago=PAUSE_MS + 1000).may_hand_over


def test_a_broker_whose_clients_wait_does_not_lead_again_by_itself(world):
    world = World(brokers=2, leader_imbalance_check_interval_ms=10_000)
    world.create("t", (2, 1))
    world.in_sync("t", 2, 1)
    world.die(2)
    world.start(2, incarnation=2)
    world.in_sync("t", 2, 1)
    for _ in range(30):
        world.beat(1)
        waits(world, 2, after_ms=500)
        world.tick()
    assert world.leaders("t") == [1]
    world.pass_time(PAUSE_MS - 16_000, alive=(1, 2))
    assert world.leaders("t") == [1], "its clients would wait there again before the next broker may be relieved"
    world.pass_time(27_000, alive=(1, 2))
    assert world.leaders("t") == [2]


# -- other versions --------------------------------------------------------------------------------------------------


def test_a_version_without_reports_reads_heartbeats_and_answers_of_this_one(world):
    """They carry more than it knows, and it skips that."""
    heartbeat = Heartbeat(broker_id=1, broker_epoch=3, applied_index=4, report=without(2))
    sent = msgpack.unpackb(codec.encode_request(Envelope(request=heartbeat))[1:])
    assert sent["request"].keys() - _KNOWN_OF_HEARTBEATS == {"report", "delays_fence"}
    answer = HeartbeatAnswer(index=1, is_caught_up=True, is_fenced=False, should_shut_down=False)
    fields = msgpack.unpackb(codec.encode_answer(answer)[1:])
    assert fields.keys() - _KNOWN_OF_ANSWERS == {"troubles", "may_hand_over", "relieved_ms_ago", "applied_by_all"}
    del sent["request"]["report"]
    again = codec.decode_request(b"\x01" + msgspec.msgpack.encode(sent)).request
    assert isinstance(again, Heartbeat)
    assert again.report is None


_KNOWN_OF_HEARTBEATS = {
    "request", "broker_id", "broker_epoch", "applied_index", "wants_fence", "wants_shutdown", "reported_lost_replicas",
}  # fmt: skip
_KNOWN_OF_ANSWERS = {"type", "index", "is_caught_up", "is_fenced", "should_shut_down", "is_certain"}
