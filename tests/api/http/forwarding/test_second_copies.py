"""A node repeats only what is declared harmless (P5), and a relative change is resolved once (P4)."""

import asyncio
import contextlib

import pytest
import pytest_asyncio
from msgspec import structs

from api.http.forwarding.forwarder import Forwarder
from api.http.routes import routes
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, group_cluster
from tests.cli.backups.conftest import kraft
from tests.faults.proxies.faulty_proxy import Fault, FaultyProxy, once

__all__ = ["kraft"]
pytestmark = pytest.mark.asyncio(loop_scope="module")
THE_CHANGE = '^(POST|DELETE) (?!.*"dry_run": ?true)'
COPIES = [Fault.CLOSED, Fault.TWICE, Fault.LATE]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000"]
    async with group_cluster(tmp_path_factory.mktemp("copies"), replicas=1, settings=settings) as api:
        yield api


@contextlib.asynccontextmanager
async def proxy_to(nodes, node_id, plan, meanwhile=None):
    """`meanwhile` runs between the first copy of the request that is hit and its second copy."""
    loop = asyncio.get_running_loop()
    with FaultyProxy([nodes.cluster.members[node_id].http.port], plan) as proxy:
        proxy.holds_late_copies = True
        if meanwhile is not None:
            proxy.before_answer = lambda: asyncio.run_coroutine_threadsafe(meanwhile(), loop).result()
        yield proxy
        await asyncio.to_thread(proxy.deliver_late)
        assert proxy.hits.total() == 1


@contextlib.asynccontextmanager
async def broken_link(nodes, node_id, pattern, meanwhile=None):
    """Lose the answer to one request that is forwarded to this node. Yield the id of another node."""
    send = Forwarder._call
    async with proxy_to(nodes, node_id, once(Fault.CLOSED, pattern), meanwhile) as proxy:

        def send_through_proxy(forwarder, broker, call, **options):
            if broker.broker_id == node_id:
                broker = structs.replace(broker, http=structs.replace(broker.http, port=proxy.server_port))
            return send(forwarder, broker, call, **options)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Forwarder, "_call", send_through_proxy)
            yield node_id % 3 + 1


async def group_at_2(nodes):
    """Return the name of a topic with ten records, and of a group that has committed offset 2 in it."""
    name = (await HttpQueue(nodes).create(*"0123456789")).name
    assert (await nodes.commit(name, {(name, 0): 2})).status == 200
    return name


async def reader_of(nodes, name):
    await nodes("POST", f"/consumers/{name}", json={"name": "i"})
    path = f"/consumers/{name}/instances/i"
    await nodes("POST", f"{path}/assignments", json={"partitions": [{"topic": name, "partition": 0}]})
    return f"{path}/records?max_records=1&timeout=30000"


async def test_every_write_declares_what_a_second_copy_does():
    assert [route.name for route in routes() if route.is_write != (route.second_copy is not None)] == []


@pytest.mark.ci
async def test_p5_a_forwarded_poll_is_sent_once(nodes):
    poll = await reader_of(nodes, name := await group_at_2(nodes))
    async with broken_link(nodes, nodes.coordinator(name), "/records") as other:
        answer = await nodes("GET", poll, node=other)
    assert (answer.status, answer.body["outcome"]) == (503, "unknown")


@pytest.mark.ci
async def test_p5_a_node_repeats_a_commit_but_no_shift(nodes):
    name = await group_at_2(nodes)
    async with broken_link(nodes, nodes.coordinator(name), ":commit") as other:
        assert (await nodes.commit(name, {(name, 0): 3}, node=other)).status == 200
    async with broken_link(nodes, nodes.coordinator(name), ":reset") as other:
        answer = await nodes("POST", f"{C}/consumer-groups/{name}/offsets:reset", json={"shift": 2}, node=other)
    assert (answer.body["outcome"], await nodes.committed(name)) == ("unknown", {(name, 0): 5})


@pytest.mark.ci
async def test_p5_head_takes_no_record_and_no_cache_keeps_an_answer(nodes):
    poll = await reader_of(nodes, await group_at_2(nodes))
    assert (await nodes("HEAD", poll)).status == 405
    assert [record["offset"] for record in (await nodes("GET", poll)).body] == [2]
    for path in (poll, f"{C}/topics", f"{C}/consumer-groups/none", "/metrics", "/readyz"):
        assert (await nodes("GET", path)).headers["Cache-Control"] == "no-store", path


async def test_p4_a_forwarded_trim_of_everything_spares_later_records(nodes):
    queue = await HttpQueue(nodes).create("old")
    leader_id, path = nodes.cluster.leader(queue.topic).node.broker_id, f"{C}/topics/{queue.name}/partitions/0"
    async with broken_link(nodes, leader_id, ":trim", lambda: queue.produce("later")) as other:
        answer = await nodes("POST", f"{path}/records:trim", json={"before_offset": None}, node=other)
    assert (answer.body["log_start_offset"], answer.body["high_watermark"]) == (1, 2)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("fault", COPIES)
@pytest.mark.parametrize(("words", "offset"), [(("--by", 3), 5), (("--to", "end"), 10)])
async def test_p4_a_seek_moves_once(nodes, kraft, fault, words, offset):
    name = await group_at_2(nodes)
    async with proxy_to(nodes, 1, once(fault, THE_CHANGE), lambda: nodes.produce(name, 0, "later")) as proxy:
        ended = await kraft(proxy, "group", "seek", name, *words)
    assert (ended.out.split()[-2:], await nodes.committed(name)) == (["2", str(offset)], {(name, 0): offset})


@pytest.mark.sampled(1)
@pytest.mark.parametrize("fault", COPIES)
@pytest.mark.parametrize("words", [(), ("--discard",)])
async def test_p4_all_dead_letters_are_those_that_wait_at_the_start(nodes, kraft, fault, words):
    queue = await HttpQueue(nodes).create()

    async def fail_a_job():
        await queue.produce("job")
        await queue.acknowledge("reject", await queue.acquire(1, timeout=30_000))
        await queue.described(dead_count=1, dying_count=0)

    await fail_a_job()
    async with proxy_to(nodes, 1, once(fault, THE_CHANGE), fail_a_job) as proxy:
        await kraft(proxy, "-y", "group", "retry", queue.name, *words)
    assert [letter["offset"] for letter in (await nodes("GET", f"{queue.path}/dead-letters")).body["letters"]] == [1]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("fault", [Fault.CLOSED, Fault.LATE])
async def test_p4_a_deletion_spares_a_new_topic_of_the_same_name(nodes, kraft, fault):
    name = (await HttpQueue(nodes).create()).name
    async with proxy_to(nodes, 1, once(fault, THE_CHANGE), lambda: nodes.ready(name, 2)) as proxy:
        await kraft(proxy, "-y", "topic", "delete", name)
    assert (await nodes("GET", f"{C}/topics/{name}")).body["partitions_count"] == 2


async def test_contradictory_resets_and_cursors_are_refused(nodes):
    name = await group_at_2(nodes)
    one = {"topic_name": name, "partition_id": 0, "offset": 1}
    for body in ({"offsets": [one, one]}, {"offsets": [one], "shift": 1}, {"offsets": [one], "topics": [name]}):
        assert (await nodes("POST", f"{C}/consumer-groups/{name}/offsets:reset", json=body)).status == 400
    for body in ({"cursor": "0-0-d"}, {"cursor": "0-0-r,1"}, {"dry_run": True, "cursor": "0-0-"}):
        assert (await nodes("POST", f"{C}/share-groups/{name}/dead-letters:retry", json=body)).status == 400
