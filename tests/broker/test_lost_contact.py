"""L6: a node without a controller can only guess who leads, so no guess may last, and its own records stay readable."""

from types import SimpleNamespace

import pytest

from broker.controller.controller_session import ControllerSession
from broker.lost_contact import CONTROLLER_UNREACHABLE_MS, GUESS_PERIOD_MS, LostContact
from tests.broker.stand_in_node import stand_in_node

SESSION_MS = 3_000
BROKERS = {broker_id: SimpleNamespace(broker_id=broker_id, in_service=True) for broker_id in (1, 2, 3)}


def named_by_broker_1(leader_id, *, serves_readers=False, is_isolated=True, linked_ids=()):
    """Return whom broker 1 names while its session lasts, just after its end, and then in each period."""
    times_ms = [
        0,
        SESSION_MS,
        *(SESSION_MS + CONTROLLER_UNREACHABLE_MS + period * GUESS_PERIOD_MS for period in range(6)),
    ]
    state = SimpleNamespace(leader=leader_id, replicas=(1, 3, 2), in_sync_replicas=(1, 2, 3))
    topic = SimpleNamespace(topic_id=None, partitions=[state])
    image = SimpleNamespace(brokers=BROKERS, leader_of=lambda *_: BROKERS[leader_id])
    session, clock = ControllerSession(SESSION_MS), SimpleNamespace()
    session.on_answer(sent_ms=0, is_certain=True, is_applied=True)
    node = stand_in_node(
        quorum=SimpleNamespace(connected_ids=linked_ids), replica=lambda *_: SimpleNamespace(is_isolated=is_isolated)
    )
    node.clock = clock
    lost_contact, named = LostContact(node, session, lambda: None), []
    for time_ms in times_ms:
        clock.monotonic_ms = lambda time_ms=time_ms: time_ms
        named.append(lost_contact.leader_to_name(image, topic, 0, serves_readers=serves_readers).broker_id)
    return named


async def test_an_isolated_leader_names_its_likely_successor_first_and_then_itself_in_every_second_period():
    assert named_by_broker_1(1, serves_readers=True) == [1, 3, 3, 1, 2, 1, 3, 1]


async def test_an_isolated_leader_that_has_a_link_names_no_other_node_while_an_election_may_be_under_way():
    assert named_by_broker_1(1, serves_readers=True, linked_ids={2}) == [1, 1, 3, 1, 2, 1, 3, 1]


async def test_an_isolated_coordinator_never_names_itself():
    assert named_by_broker_1(1) == [1, 3, 3, 2, 3, 2, 3, 2]


async def test_a_leader_beyond_reach_may_have_been_replaced_too():
    assert named_by_broker_1(2, serves_readers=True) == [2, 2, 2, 3, 2, 3, 2, 3]


@pytest.mark.parametrize("leader_id", [1, 2])
async def test_a_quorum_without_a_leader_does_not_unsettle_the_partitions_that_work(leader_id):
    assert {*named_by_broker_1(leader_id, serves_readers=True, is_isolated=False, linked_ids={2})} == {leader_id}
