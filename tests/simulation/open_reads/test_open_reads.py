"""A read that stays open continues through each change of its topic, or ends with the documented error (S17, L1)."""

import asyncio
import json
from collections.abc import Callable, Coroutine
from typing import Final

import pytest

from tests.simulation.exceptions.clients import pause
from tests.simulation.exceptions.world import simulated_world
from tests.simulation.open_reads import reads
from tests.simulation.open_reads.site import NEW, OLD, PARTITION, TOPIC_PATH, EndedError, Site

IDLE_S: Final = 7
"""How long a read has waited when the change comes. That is longer than a request waits for a leader."""
REACTION_S: Final = 2
NO_TOPIC: Final = 40401
NO_PARTITION: Final = 40402
NO_INSTANCE: Final = 40403
NOTHING: Final = "the read stays open, and gets no records"

RECREATIONS: Final = (Site.recreate, Site.recreate_smaller)
REMOVALS: Final = (Site.delete, *RECREATIONS)
TOPIC_CHANGES: Final = (Site.add_partition, Site.grow, Site.trim, *REMOVALS)
HANDOVERS: Final = (Site.elect, Site.reassign)
ROUTES: Final = {
    "one_node": TOPIC_CHANGES,
    "leader": HANDOVERS,
    "other_node": (*TOPIC_CHANGES, *HANDOVERS, Site.stop_leader, Site.kill_leader),
}
"""The node that a read goes through, with the changes that it meets there."""

OF_TOPIC: Final = dict.fromkeys(REMOVALS, NO_TOPIC)
OF_PARTITION: Final = {**OF_TOPIC, Site.add_partition: NOTHING}
OF_CONSUMER: Final = dict.fromkeys(RECREATIONS, NO_INSTANCE)
OF_KAFKA: Final = {Site.add_partition: NOTHING, **dict.fromkeys(HANDOVERS, "NOT_LEADER_OR_FOLLOWER")}
OUTCOMES: Final = {
    reads.TopicStream: OF_TOPIC,
    reads.PartitionStream: OF_PARTITION,
    reads.Search: OF_TOPIC,
    reads.TimeSearch: OF_TOPIC,
    reads.LongPoll: OF_PARTITION,
    reads.TopicPoll: OF_TOPIC,
    reads.OffsetsPoll: OF_PARTITION,
    reads.SharedWaitsPoll: OF_TOPIC,
    reads.WidePoll: OF_PARTITION,
    reads.SubscribedConsumer: {**OF_CONSUMER, Site.delete: NOTHING},
    reads.AssignedConsumer: {**OF_CONSUMER, Site.delete: NO_TOPIC, Site.add_partition: NOTHING},
    reads.JobRequest: {Site.delete: NO_TOPIC},
    reads.FetchSession: {**OF_KAFKA, **dict.fromkeys(REMOVALS, "UNKNOWN_TOPIC_ID")},
    reads.FetchSessionByName: {**OF_KAFKA, **dict.fromkeys(REMOVALS, "UNKNOWN_TOPIC_OR_PARTITION")},
    reads.ShareSession: {**OF_KAFKA, **dict.fromkeys(REMOVALS, "NOT_LEADER_OR_FOLLOWER")},
}
"""How each kind of read ends. After any other change it gets exactly the new records, without an error."""
CASES: Final = [
    pytest.param(kind, change, route, id=f"{kind.__name__}-{change.__name__}-{route}")
    for kind in OUTCOMES
    for route, changes in ROUTES.items()
    for change in changes
    if (kind, route) != (reads.ShareSession, "other_node")  # only a leader serves it
]


def run(scenario: Callable[[Site], Coroutine], route: str = "one_node"):
    async def begin():
        await world.begin()
        site = Site(world, reads_at_leader=route != "other_node")
        await site.write(OLD)
        await pause(1)  # until followers know the high watermark
        return await scenario(site)

    with simulated_world(1 if route == "one_node" else 3) as world:
        world.settings += (f"broker.rack={reads.RACK}",)
        try:
            return world.run(begin())
        finally:
            for node_id in list(world.processes):
                world.kill(node_id)  # aiohttp would warn of the connections with which a node has forwarded requests


async def outcome_of(read: reads.Read, count: int) -> object:
    """Return the next `count` values, or the error that ends the read first."""
    values = []
    try:
        while len(values) < count:
            values += await read.take()
    except EndedError as ended:
        return values or ended.args[0]
    return values


def expected_outcomes(kind: type[reads.Read], change: Callable, route: str) -> list[object]:
    has_new_leader = change not in TOPIC_CHANGES
    if issubclass(kind, reads.FetchSession) and route == "other_node" and has_new_leader:
        return [NEW, reads.OTHER_REPLICA]  # a follower names the leader until it has heard from it (S31)
    return [OUTCOMES[kind].get(change, NEW)]


@pytest.mark.sampled(8)
@pytest.mark.parametrize(("kind", "change", "route"), CASES)
def test_an_open_read_continues_or_ends_with_a_documented_error(kind, change, route, monkeypatch):
    if kind is reads.WidePoll:
        monkeypatch.setattr("api.http.reads.many_partitions.FEW_REMOTE", 0)
    expected = expected_outcomes(kind, change, route)
    # A consumer's poll reports a missing topic only at its timeout.
    is_late = expected == [NOTHING] or (kind, change) == (reads.AssignedConsumer, Site.delete)

    async def scenario(site: Site) -> object:
        read = kind(site)
        await read.open()
        assert await outcome_of(read, len(OLD)) == OLD
        waiting = asyncio.ensure_future(outcome_of(read, len(NEW)))
        await pause(IDLE_S)
        assert not waiting.done()
        await change(site)
        await asyncio.wait([waiting], timeout=reads.WAIT_MS / 1000 if is_late else REACTION_S)
        return NOTHING if waiting.cancel() else waiting.result()

    assert run(scenario, route) in expected


def test_a_long_poll_continues_through_two_changes_of_leader():
    async def scenario(site: Site) -> object:
        read = reads.LongPoll(site)
        await read.take()
        waiting = asyncio.ensure_future(read.take())
        await pause(IDLE_S)
        await site.hand_over(site.successor_id)
        await pause(IDLE_S)
        await site.hand_over(site.leader_id)
        await site.write(NEW)
        return await waiting

    assert run(scenario, "other_node") == NEW


@pytest.mark.parametrize("route", ["one_node", "other_node"])
@pytest.mark.parametrize(
    ("kind", "expected"),
    [(reads.LongPoll, 41601), (reads.OffsetsPoll, 41601), (reads.SubscribedConsumer, NEW), (reads.JobRequest, NEW)],
)
@pytest.mark.sampled(2)
def test_a_read_that_a_trim_has_overtaken_is_refused_or_continues_at_the_oldest_record(kind, expected, route):
    async def scenario(site: Site) -> object:
        read = kind(site)
        await read.open()
        await outcome_of(read, len(OLD))
        await site.write(["unread"])
        await site.trim()
        return await outcome_of(read, len(NEW))

    assert run(scenario, route) == expected


def test_a_share_session_learns_at_its_next_fetch_that_the_topic_is_gone():
    async def scenario(site: Site) -> object:
        read = reads.ShareSession(site)
        await read.open()
        await read.take()
        waiting = asyncio.ensure_future(outcome_of(read, 1))
        await pause(IDLE_S)
        await site.delete()
        await waiting
        return await outcome_of(read, 1)

    assert run(scenario) == "UNKNOWN_TOPIC_ID"


def test_a_resumed_stream_gets_no_trimmed_records_that_another_stream_has_read():
    async def scenario(site: Site) -> list[dict]:
        other = reads.PartitionStream(site)
        await other.open()
        await pause(1)
        await site.write(["deleted"])
        assert await outcome_of(other, 3) == [*OLD, "deleted"]
        await site.trim()
        path = f"{TOPIC_PATH}/partitions/{PARTITION}/records:stream?timeout=0"
        lines = await site.send("GET", path, None, "Accept: application/x-ndjson\r\nLast-Event-ID: 2\r\n")
        return [json.loads(line) async for line in lines]

    _, gap, *records, _ = run(scenario)
    assert (gap.get("event"), gap.get("next_offset")) == ("gap", 3)
    assert reads.values_of(records) == NEW


def test_a_stream_ends_when_its_position_would_be_too_long_to_resume(monkeypatch):
    monkeypatch.setattr("api.http.streams.positions.PARTITIONS_MAX", 2)

    async def scenario(site: Site) -> object:
        read = reads.TopicStream(site)
        await read.open()
        await outcome_of(read, len(OLD))
        await site.add_partition()
        return await outcome_of(read, 1)

    assert run(scenario) == 40002


def test_a_consumer_is_told_that_the_recreated_topic_lacks_its_partition():
    """The consumer has read nothing of the old topic, so the recreation does not end it."""

    async def scenario(site: Site) -> object:
        read = reads.AssignedConsumer(site)
        await read.open()
        await site.recreate_smaller()
        return await outcome_of(read, 1)

    assert run(scenario) == NO_PARTITION


def test_s17_a_poll_delivers_nothing_of_a_topic_that_is_recreated_while_it_looks_up_positions(monkeypatch):
    async def scenario(site: Site) -> object:
        read = reads.AssignedConsumer(site)
        await read.open()
        await read.take()

        async def recreate_meanwhile(_instance) -> dict:
            await site.recreate()
            return {}

        monkeypatch.setattr("api.http.consumers.consumer_instance.ConsumerInstance.find_positions", recreate_meanwhile)
        return await outcome_of(read, 1)

    assert run(scenario) == NO_INSTANCE
