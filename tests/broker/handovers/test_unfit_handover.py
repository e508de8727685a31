"""L7: a leader believes reports about its port only while its own heartbeats show that it is not overloaded."""

from types import SimpleNamespace

import pytest

from broker.handovers.unfit_handover import UnfitHandover
from metadata.broker_reports import ClusterTroubles, UnreachedPort
from metadata.deciding.disk_speeds import NO_SLOW_DISKS
from metadata.deciding.fitness import Impairment
from tests.broker.stand_in_node import stand_in_node
from tests.metadata.harness.world import World

PORTS = tuple(UnreachedPort(broker_id=by, owner_id=1, address="h:9092", error="no answer") for by in (2, 3))


@pytest.mark.parametrize(
    ("pauses_ms", "is_believed"),
    [([500], False), ([500, 500], True), ([1500] * 20, False), ([500, 1500] * 20, False), ([1500, 500, 500], True)],
)
async def test_reports_count_after_a_second_of_punctual_heartbeats(pauses_ms, is_believed):
    times_ms = [0]
    node = stand_in_node(
        clock=SimpleNamespace(monotonic_ms=lambda: times_ms[-1]),
        image=World(brokers=3).image,
        config=SimpleNamespace(broker_heartbeat_interval_ms=500),
    )
    handover = UnfitHandover(node, None, SimpleNamespace(speeds=NO_SLOW_DISKS))
    for pause_ms in (0, *pauses_ms):
        times_ms.append(times_ms[-1] + pause_ms)
        handover.on_troubles(ClusterTroubles(unreached_ports=PORTS))
    assert (Impairment.UNREACHED not in handover._unconfirmed()) == is_believed
