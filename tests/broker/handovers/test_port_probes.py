"""What a follower reports of its leader's port, and when a failed probe stops counting (L7)."""

import asyncio
import errno
from uuid import UUID

import pytest
from msgspec import UNSET, structs

from broker.handovers import port_probes
from broker.handovers.port_probes import PortProbes
from metadata.broker_reports import NO_TROUBLES, ClusterTroubles
from metadata.image import Broker, Endpoint
from tests.broker.stand_in_node import stand_in_node
from tests.simulation.harness.machines.virtual_loop import virtual_loop

AT = Endpoint("leader.test", 9092)
LEADER = Broker(
    broker_id=2, epoch=5, incarnation_id=UUID(int=2), directory_ids=(), http=AT, peer=AT, fenced=False,
    listeners={"BROKERS": AT}, replication_listener="BROKERS",
)  # fmt: skip


class Follower:
    """Broker 1, whose fetch from broker 2 is overdue. It stands in for its fetchers, links and connections."""

    def __init__(self, fault: str | None) -> None:
        self.fault, self.is_following, self.is_overdue = fault, True, True
        self.answers_count = self.packets_count = self.answer_bytes = self.open_count = self.probes_count = 0
        self.broken_ids: set[int] = set()
        self.node = stand_in_node(replication_tls=None)
        self.probes = PortProbes(self.node, self, self, lambda: None)
        self.see()

    def see(self, **state: object) -> None:
        brokers = {2: structs.replace(LEADER, **state)}
        self.node.image = structs.replace(self.node.image, brokers=brokers)

    async def errors_after(self, seconds: float = 5.0, troubles: ClusterTroubles = NO_TROUBLES) -> list[str]:
        """Get the answer to a heartbeat, and return the errors that the report has some time later."""
        self.probes.on_troubles(troubles)
        await asyncio.sleep(seconds)  # sleeps: in virtual time
        return [port.error for port in self.probes.unreached_ports()]

    def follows(self, _: int) -> bool:
        return self.is_following

    def silent_leader_ids(self) -> list[int]:
        return [2] if self.is_overdue else []

    def progress(self, _: int) -> tuple[int, int]:
        return self.answers_count, self.packets_count

    async def connect(self, *_, **__) -> "Follower":
        self.probes_count += 1
        if self.fault == "connection refused":
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connect call failed")
        self.open_count += 1
        return self

    async def log_in(self, *_) -> None:
        if self.fault == "no answer":
            await asyncio.Event().wait()

    async def ask_for_large_answer(self, **_) -> None:
        if self.fault == "large packets vanish":
            await asyncio.Event().wait()

    def close(self) -> None:
        self.open_count -= 1


def play(story, fault: str | None) -> None:
    async def run() -> None:
        follower = Follower(fault)
        patch.setattr(port_probes, "open_connection", follower.connect)
        follower.node.tasks.start(follower.probes.run(), "probes")
        await story(follower)
        await follower.node.tasks.close()
        assert follower.open_count == 0

    with virtual_loop() as loop, pytest.MonkeyPatch.context() as patch:
        loop.run_until_complete(run())


@pytest.mark.parametrize("fault", ["connection refused", "no answer", "large packets vanish"])
def test_a_port_is_reported_and_probed_until_it_works_also_when_its_broker_leads_nothing(fault):
    async def story(one: Follower) -> None:
        assert await one.errors_after() == [fault]
        (port,) = one.probes.unreached_ports()
        assert (port.address, port.loses_large_packets) == ("leader.test:9092", "large" in fault or UNSET)
        one.is_following = one.is_overdue = False
        assert await one.errors_after() == [fault]
        one.fault = None
        assert (await one.errors_after(), await one.errors_after(), one.probes_count) == ([], [], 3)

    play(story, fault)


@pytest.mark.parametrize("has_ended", [True, False])
@pytest.mark.parametrize("state", [{"epoch": 6}, {"fenced": True}, {"in_controlled_shutdown": True}])
def test_a_failed_probe_does_not_outlive_the_restart_or_the_stop_of_its_broker(state, has_ended):
    async def story(one: Follower) -> None:
        assert await one.errors_after(5 if has_ended else 1) == ["no answer"] * has_ended
        one.see(**state)
        await asyncio.sleep(5)  # sleeps: in virtual time
        assert one.probes.unreached_ports() == ()

    play(story, "no answer")


@pytest.mark.parametrize("fault", ["no answer", "large packets vanish"])
def test_a_fetch_withdraws_the_report_only_if_it_gets_what_the_probe_did_not(fault):
    async def story(one: Follower) -> None:
        assert await one.errors_after()
        one.answers_count, one.is_overdue = 1, False
        assert bool(await one.errors_after()) == ("large" in fault)
        one.packets_count = 1
        assert await one.errors_after() == []

    play(story, fault)


def test_a_large_answer_that_has_begun_to_arrive_is_no_failure():
    async def story(one: Follower) -> None:
        one.answer_bytes = 1448
        assert (await one.errors_after(), one.probes_count) == ([], 1)

    play(story, "large packets vanish")


def test_a_broken_record_link_is_probed_although_no_fetch_is_stuck():
    async def story(one: Follower) -> None:
        one.is_overdue = False
        assert await one.errors_after() == []
        one.broken_ids.add(2)
        assert await one.errors_after()

    play(story, "large packets vanish")


@pytest.mark.parametrize("later_fault", [None, "connection refused", "no answer"])
def test_lost_large_packets_stay_reported_while_the_broker_is_fenced_until_a_probe_finds_otherwise(later_fault):
    async def story(one: Follower) -> None:
        assert await one.errors_after()
        one.see(fenced=True)
        one.is_following = one.is_overdue = False
        assert await one.errors_after() == ["large packets vanish"]
        one.fault = later_fault
        assert (await one.errors_after(), await one.errors_after(), one.probes_count) == ([], [], 3)

    play(story, "large packets vanish")


@pytest.mark.parametrize(("fault", "is_reported"), [("large packets vanish", True), ("no answer", False)])
def test_a_broker_that_was_fenced_before_any_probe_is_probed_if_it_seems_to_hang(fault, is_reported):
    async def story(one: Follower) -> None:
        one.see(fenced=True)
        one.is_following = one.is_overdue = False
        assert (await one.errors_after(), one.probes_count) == ([], 0)
        assert await one.errors_after(troubles=ClusterTroubles(hanging=(2,))) == [fault] * is_reported

    play(story, fault)
