"""The lags of all groups on all topics, now and in the last hour, asked at any of three real nodes."""

import asyncio

import pytest
import pytest_asyncio

from api.http.groups import lag_history, topic_lags
from api.http.groups.lag_history import LAG_HISTORY, PERIOD_MS
from broker.clock import SystemClock
from broker.traffic_history import HOUR_MS
from metadata.delta import Delta
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
GROUPS = ("a", "b", "c", "d")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    """`t` has 10 records on each of three nodes; the groups have read 0, 1, 2 and 3 of each, and `a` all of `u`."""
    async with group_cluster(tmp_path_factory.mktemp("lags"), replicas=1) as api:
        samplers = [task for task in asyncio.all_tasks() if task.get_name() == "lag history"]
        assert len(samplers) == len(api.cluster.nodes)
        for task in samplers:
            task.cancel()  # the tests choose the times
        await api.ready("t", 3)
        await api.ready("u", 1)
        for partition in range(3):
            await api.produce("t", partition, *"0123456789")
        for offset, group in enumerate(GROUPS):
            assert (await api.commit(group, {("t", partition): offset for partition in range(3)})).status == 200
        await api.commit("a", {("u", 0): 0})
        assert len({api.coordinator(group) for group in GROUPS}) > 1
        yield api


async def lags(api, query="", node=1):
    answer = await api("GET", f"{C}/consumer-lags?{query}", node=node)
    assert answer.status == 200, answer
    return answer.body


def lines(answer):
    return [(one["consumer_group_id"], one["topic_name"], one["lag"]) for one in answer["data"]]


async def take_samples(api, at_ms):
    for node in api.cluster.nodes:
        await node.node.coordinators.lag_watch.take_round()
        await node.http._app[LAG_HISTORY].take_samples(at_ms)


async def test_any_node_lists_all_lags_the_largest_first(api):
    for node in (1, 2, 3):
        answer = await lags(api, node=node)
        assert lines(answer) == [("a", "t", 30), ("b", "t", 27), ("c", "t", 24), ("d", "t", 21), ("a", "u", 0)]
        assert answer["is_complete"]
    first = await lags(api, "limit=2")
    assert (lines(first), first["total_count"]) == ([("a", "t", 30), ("b", "t", 27)], 5)
    assert lines(await lags(api, "topic=u")) == [("a", "u", 0)]
    assert lines(await lags(api, "group=c")) == [("c", "t", 24)]
    assert lines(await lags(api, "topic=none")) == []


async def test_a_member_that_has_committed_nothing_reads_the_topic_with_an_unknown_lag(api):
    await api("POST", "/consumers/new", json={"name": "i"})
    await api("POST", "/consumers/new/instances/i/subscription", json={"topics": ["t"]})
    coordinator = api.cluster.running_nodes[api.coordinator("new") - 1]
    await until(lambda: (group := coordinator.groups.group("new")) and group.state == "Stable")
    (one,) = (await lags(api, "group=new"))["data"]
    assert (one["topic_name"], one["lag"], one["members_count"], one["state"]) == ("t", None, 1, "STABLE")
    assert one["is_lower_bound"]
    await api("DELETE", "/consumers/new/instances/i")
    assert (await api("DELETE", f"{C}/consumer-groups/new")).status == 204


async def test_the_samples_of_the_last_hour_are_kept(api):
    now = SystemClock().wall_ms()
    times = [now - HOUR_MS - PERIOD_MS, now - 10 * PERIOD_MS, now]
    for at_ms in times:
        await api.produce("u", 0, "x")
        await take_samples(api, at_ms)
    (one,) = (await lags(api, "topic=u&seconds=3600", node=3))["data"]
    assert one["samples"] == [{"timestamp": times[1], "lag": 2}, {"timestamp": times[2], "lag": 3}]
    assert len((await lags(api, "topic=u&seconds=60"))["data"][0]["samples"]) == 1
    history = api.cluster.nodes[api.coordinator("a") - 1].http._app[LAG_HISTORY]
    assert len(history.samples(("a", "u"), since_ms=0)) == 2, "older ones take no memory"


async def test_beyond_the_bounds_the_largest_lags_have_a_history_and_all_show_the_last_round(api, monkeypatch):
    monkeypatch.setattr(lag_history, "SERIES_MAX", 1)
    monkeypatch.setattr(topic_lags, "REFRESHED_MAX", 1)
    await take_samples(api, SystemClock().wall_ms())
    before = lines(await lags(api, "topic=u"))[0][2]
    watch = api.cluster.running_nodes[api.coordinator("a") - 1].coordinators.lag_watch
    monkeypatch.setattr(watch, "take_round", lambda: asyncio.sleep(0, 1.0))
    await api.produce("u", 0, "x")
    found = (await lags(api, "group=a&seconds=3600"))["data"]
    assert [(one["lag"], bool(one["samples"])) for one in found] == [(30, True), (before, False)]


async def test_a_coordinator_that_gains_no_partition_lists_its_groups_while_it_learns_of_a_changed_broker(
    api, monkeypatch
):
    roles_are_applied = asyncio.Event()
    for node in api.cluster.running_nodes:
        monkeypatch.setattr(node, "wait_for_roles", roles_are_applied.wait)
        node.groups.on_image_change(node.image, Delta(changed_brokers=frozenset({3})))
    answer = await lags(api, "topic=t")
    roles_are_applied.set()
    assert ({group for group, _, _ in lines(answer)}, answer["is_complete"]) == (set(GROUPS), True)


async def test_what_a_stopped_node_knew_is_not_guessed(api):
    stopped = next(api.coordinator(group) for group in GROUPS if api.coordinator(group) != 1)
    others = {group for group in GROUPS if api.coordinator(group) != stopped}
    await api.cluster.nodes[stopped - 1].stop()
    answer = await lags(api, "topic=t")
    assert (set(lines(answer)), answer["is_complete"]) == ({(group, "t", None) for group in others}, False)
