"""A bug in a background task stops its node, and what clients do is no such bug."""

import asyncio

import pytest
from msgspec import structs

from api.http.consumers.instances import INSTANCES
from api.http.forwarding.forwarder import forwarder_of
from api.http.groups import lag_history
from api.http.protocol.errors import ApiError
from api.http.routing.context import CONTEXT
from metadata.image import Endpoint
from tests.api.http.harness.real_groups import group_cluster
from tests.waiting import until


@pytest.mark.plants_bug
async def test_a_bug_in_a_task_of_the_http_api_stops_the_node(tmp_path, monkeypatch):
    async def take_samples(*_):
        raise KeyError("planted")

    monkeypatch.setattr(lag_history, "PERIOD_MS", 500)
    async with group_cluster(tmp_path, size=1) as api:
        node = api.cluster.running_nodes[0]
        monkeypatch.setattr(lag_history.LagHistory, "take_samples", take_samples)
        await until(node.failed.is_set)
        assert node.failure.__notes__ == ["in the task 'lag history'"]


async def test_a_node_that_has_stopped_leaves_no_task_behind(tmp_path):
    before = asyncio.all_tasks()
    async with group_cluster(tmp_path, size=1) as api:
        await api.ready("t", 1)
        await api("POST", "/consumers/g", json={"name": "reader"})
        await api("POST", "/consumers/g/instances/reader/subscription", json={"topics": ["t"]})
        await api("GET", "/metrics")
    assert asyncio.all_tasks() == before


async def test_a_client_may_delete_an_expired_instance_while_the_sweep_ends_another(tmp_path):
    async with group_cluster(tmp_path, size=1) as api:
        served = api.cluster.nodes[0]
        instances = served.http._app[INSTANCES]
        for name in ("first", "second", "third"):
            await api("POST", "/consumers/g", json={"name": name})
        first, second, third = instances._by_name.values()
        first.abandon = lambda: instances.delete(second)
        first.last_used_s = second.last_used_s = third.last_used_s = float("-inf")
        await until(lambda: third.is_over or served.node.failure)
        assert served.node.failure is None


async def test_a_broker_with_an_invalid_host_is_unreachable_and_no_bug_of_the_node_that_asks_it(tmp_path):
    """The lag history asks other nodes. The host is refused before any lookup, since one of its labels is empty."""
    async with group_cluster(tmp_path, size=1) as api:
        served = api.cluster.nodes[0]
        broker = structs.replace(served.node.image.brokers[1], http=Endpoint("empty..label", 1))
        with pytest.raises(ApiError, match=r"broker 1 at .* cannot be reached"):
            await forwarder_of(served.http._app[CONTEXT]).get(broker, "/topics", timeout_s=30, as_node=True)
