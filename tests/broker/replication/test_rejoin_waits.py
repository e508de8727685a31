"""How long a broker that drops out waits before it is in sync again, and which absences count (L1)."""

from uuid import UUID

import pytest
from msgspec import structs

from broker.replication.leader import FOLLOWER_GONE_MS
from broker.replication.rejoin_waits import QUIET_MS, SAME_ABSENCE_MS, RejoinWaits
from metadata.broker_reports import NO_TROUBLES, ClusterTroubles, UnreachedPort
from metadata.delta import Delta
from metadata.image import Broker, Endpoint, Image
from tests.broker.replication.led_partition import LedPartition

AT = Endpoint("localhost", 1)
SERVING = Broker(broker_id=1, epoch=1, incarnation_id=UUID(int=1), directory_ids=(), http=AT, peer=AT, fenced=False)


class Leader:
    """Broker 1, which watches broker 2."""

    def __init__(self, wait_ms_max: int = 60_000) -> None:
        self.now_ms, self.image = 0, Image.empty("cluster")
        self.waits = RejoinWaits(1, wait_ms_max, lambda: self.now_ms)
        self.see(broker_id=1)
        self.see()

    def see(self, broker_id: int = 2, **state: object) -> None:
        broker = structs.replace(SERVING, broker_id=broker_id, **state)
        self.image = structs.replace(self.image, brokers={**self.image.brokers, broker_id: broker})
        self.waits.on_image_change(self.image, Delta(changed_brokers=frozenset({broker_id})))

    def flap(self, **state: object) -> int:
        """Let broker 2 drop out under writes, and return for how many seconds it is held back afterwards."""
        self.fall_silent(**state)
        return self.waited_s()

    def fall_silent(self, *, has_writes: bool = True, **state: object) -> None:
        """Fence broker 2 for 4 s after a timeout of 3 s. It leaves a partition that broker 1 leads."""
        self.now_ms += 3000
        led = LedPartition(1, 2, 3, high_watermark=10, rejoin_waits=self.waits)
        led.write(has_writes)
        self.see(fenced=True, **state)
        led.commit(1, 3)
        self.waits.on_fetch(2)
        self.now_ms += 4000
        self.see()

    def waited_s(self) -> int:
        returned_ms = self.now_ms
        while self.waits.on_fetch(2):
            assert self.waits.waiting_ids() == (2,)
            self.now_ms += 1000
        assert self.waits.waiting_ids() == ()
        return (self.now_ms - returned_ms) // 1000


def test_the_wait_doubles_up_to_its_cap_and_a_quiet_time_resets_it():
    leader = Leader()
    assert [leader.flap() for _ in range(6)] == [0, 10, 20, 40, 60, 60]
    leader.now_ms += QUIET_MS
    assert [leader.flap() for _ in range(2)] == [0, 10]


@pytest.mark.parametrize("state", [{"in_controlled_shutdown": True}, {"epoch": 9, "clean_shutdown": True}])
def test_a_planned_restart_does_not_wait_and_clears_the_count(state):
    leader = Leader()
    assert [leader.flap(), leader.flap(), leader.flap(**state), leader.flap()] == [0, 10, 0, 0]


def test_a_crash_that_is_noticed_at_once_neither_counts_nor_clears_the_count():
    leader = Leader()
    assert [leader.flap(), leader.flap(is_fenced_early=True), leader.flap()] == [0, 0, 10]


def test_no_broker_waits_with_a_cap_of_0():
    leader = Leader(wait_ms_max=0)
    assert [leader.flap() for _ in range(3)] == [0, 0, 0]


@pytest.mark.parametrize(("has_writes", "wait_s"), [(False, 0), (True, 10)])
def test_a_spell_of_overload_does_not_count_unless_writes_wait_and_never_doubles_the_wait(has_writes, wait_s):
    leader = Leader()
    for _ in range(10):
        leader.fall_silent(has_writes=has_writes)
    assert leader.waited_s() == wait_s


def test_a_fence_starts_a_wait_again_although_no_write_waits_for_a_broker_that_is_held_back():
    leader = Leader()
    leader.flap()
    leader.fall_silent()
    leader.fall_silent(has_writes=False)
    assert leader.waited_s() == 10


def test_a_late_removal_after_the_return_is_the_same_drop_out():
    leader = Leader()
    leader.flap()
    leader.now_ms += SAME_ABSENCE_MS - 1
    leader.waits.on_drop_out(2)
    assert leader.waited_s() == 0


@pytest.mark.parametrize(
    ("in_sync", "minimum", "joins"),
    [((1,), 1, True), ((1,), 2, True), ((1, 3), 1, False), ((1, 3), 2, False), ((1, 3), 3, True)],
)
def test_a_follower_waits_only_while_two_replicas_and_the_minimum_are_in_sync(in_sync, minimum, joins):
    leader = Leader()
    leader.flap()
    leader.fall_silent()
    led = LedPartition(*in_sync, min_in_sync_replicas=minimum, rejoin_waits=leader.waits)
    assert led.fetch(2, 10).wants_change == joins


def test_the_removals_from_many_partitions_and_the_fence_are_one_drop_out():
    leader = Leader()
    leader.waits.on_drop_out(2)
    leader.waits.on_drop_out(2)
    assert [leader.flap(), leader.flap()] == [0, 10]


def test_a_follower_is_held_back_while_it_reports_this_leaders_port():
    waits = Leader().waits
    ports = tuple(UnreachedPort(broker_id=by, owner_id=of, address="", error="") for by, of in [(2, 1), (3, 2)])
    waits.on_troubles(ClusterTroubles(unreached_ports=ports))
    assert waits.on_fetch(2)
    assert not waits.on_fetch(3)
    waits.on_troubles(NO_TROUBLES)
    assert not waits.on_fetch(2)


@pytest.mark.parametrize(("next_offset", "leaves"), [(5, True), (6, False)])
def test_a_blocked_follower_leaves_unless_a_fetch_shows_that_it_got_records(next_offset, leaves):
    led = LedPartition(1, 2, 3, lag_time_max_ms=30_000)
    led.fetch(3, 5)
    led.core.on_follower_blocked(3, now_ms=0)
    led.now_ms = FOLLOWER_GONE_MS
    led.fetch(3, next_offset)
    assert (led.wanted() is not None) == leaves
