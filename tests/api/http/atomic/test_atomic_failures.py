"""Atomic batches while nodes stop and start (T1, T3, T5), and those of several users."""

import asyncio
from contextlib import suppress

import aiohttp
import pytest

from api.http.atomic.atomic_write import AtomicWrite
from api.http.atomic.transactional_ids import TransactionalId
from broker.node import Node
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.api.http.harness.transactional import BATCH, LONG_TIMEOUTS, consumed, entry, refusal, transaction_cluster
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.waiting import until


def is_aborting():
    """Whether a node still looks for transactions that it left open, or aborts one."""
    return any(task.get_name() == "abort atomic batch" for task in asyncio.all_tasks())


@pytest.mark.ci
async def test_a_restart_aborts_what_the_node_left_and_keeps_receipts(tmp_path):
    async with transaction_cluster(tmp_path, size=1) as api:
        await api.ready("t", 1)
        await until(lambda: not is_aborting())  # the first start would abort what the test opens past the pool
        first = await api.atomic(entry("t", "a"), writer="w", sequence=1)
        await api.open("t", "left", name="__http.node.1.5")
        await api.produce("t", 0, "b")
        await api.cluster.members[1].stop()
        started = await api.cluster.start_node(1)
        await until(lambda: started.is_ready)
        assert (await api.fetch("t", 0, "offset=2&timeout=60000")).body["records"][0]["offset"] == 3
        assert (await api.atomic(entry("t", "a"), writer="w", sequence=1)).body == first.body | {"duplicate": True}
        assert await api.values("t") == ["a", "b"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("late_step", ["look_up", "abort"])
async def test_the_aborts_of_a_start_spare_a_new_batch_with_the_same_id(tmp_path, monkeypatch, late_step):
    """The start looks for the old transaction, or aborts it, only when the new one is about to commit."""
    is_written, step, commit = asyncio.Event(), getattr(TransactionalId, late_step), AtomicWrite._commit
    waiting = []

    async def late(one, *arguments):
        waiting.append(one.name)
        await is_written.wait()
        return await step(one, *arguments)

    async def commit_last(*arguments):
        is_written.set()
        await until(lambda: not is_aborting())
        assert await commit(*arguments), "the first attempt commits"
        return True

    async with transaction_cluster(tmp_path, size=1) as api:
        await api.ready("t", 1)
        await until(lambda: not is_aborting())
        await api.open("t", "left", name="__http.node.1.0")
        await api.cluster.members[1].stop()
        monkeypatch.setattr(TransactionalId, late_step, late)
        monkeypatch.setattr(AtomicWrite, "_commit", commit_last)
        started = await api.cluster.start_node(1)
        await until(lambda: started.is_ready and "__http.node.1.0" in waiting)
        assert (await api.atomic(entry("t", "new"))).status == 200
        assert await api.values("t") == ["new"]


async def test_a_single_node_needs_no_kafka_listener(tmp_path, monkeypatch):
    start = Node.start
    monkeypatch.setattr(Node, "start", lambda node, http, **_: start(node, http=http, listeners={}))
    async with transaction_cluster(tmp_path, size=1) as api:
        await api.ready("t", 1)
        await api.instance("t")
        assert (await api.atomic(entry("t", "a"), offsets=consumed("t", 0, 1))).status == 200
        assert await api.values("t") == ["a"]


async def test_writers_and_instances_belong_to_their_users(tmp_path):
    async with transaction_cluster(tmp_path, size=1, settings=CLOSED) as api:
        node = api.cluster.running_nodes[0]
        for user in ("root", "alice"):
            await node.admin(AlterUserRequest(name=user, credentials=credentials_of(user, salt=b"s")), timeout_s=30)
        root, alice = ({"Authorization": aiohttp.encode_basic_auth(user, user)} for user in ("root", "alice"))
        await api.cluster.create("in")
        await api.cluster.create("out")
        reads = [allow("alice", Operation.READ, kind, "in") for kind in (ResourceType.TOPIC, ResourceType.GROUP)]
        await set_acls(node, *reads, allow("alice", Operation.WRITE, ResourceType.TOPIC, "out"))
        for user in (root, alice):
            assert not (await api.atomic(entry("out", "a"), writer="w", sequence=1, headers=user)).body["duplicate"]
        assert refusal(await api.atomic(entry("out", ""), entry("in", ""), headers=alice)) == (
            403,
            40301,
            "not_written",
        )
        await api.instance("in", headers=alice)
        for user, status in ((root, 404), (alice, 200)):
            assert (await api.atomic(entry("out", "b"), offsets=consumed("in", 0, 1), headers=user)).status == status


@pytest.mark.long
async def test_an_offline_partition_refuses_its_batch_and_holds_no_reader_of_the_others(tmp_path):
    async with transaction_cluster(tmp_path) as api:
        await api.replicated("t", [[1], [3]])
        await api.cluster.led("t", 2)
        entries = [entry("t", "a", partition_id=partition) for partition in (0, 1)]
        await api.atomic(*entries)
        await api.cluster.members[3].leave()
        node = api.cluster.running_nodes[0]
        await until(lambda: node.image.leader_of(node.image.topic("t"), 1) is None)
        answer = await api.atomic(*entries, query=LONG_TIMEOUTS | {"timeout": 500})
        assert refusal(answer) == (503, 50003, "not_written")
        assert "t-1 has no leader" in answer.body["message"]
        assert (await api.atomic(entries[0])).body["successes"][0]["offset"] == 2


class Mover:
    """Moves records from `in` to each partition of `out`, by the three rules of the manual."""

    def __init__(self, api):
        self.api, self.requests_count, self.next_offset = api, 0, 0

    async def send(self, method, path, **options):
        """Until some node answers."""
        while True:
            self.requests_count += 1
            nodes = [one.node.broker_id for one in self.api.cluster.nodes if one.is_up and one.is_ready]
            with suppress(aiohttp.ClientError):
                answer = nodes and await self.api(method, path, node=nodes[self.requests_count % len(nodes)], **options)
                if answer and answer.status != 503:
                    return answer
            await asyncio.sleep(0.05)  # sleeps: as a client does between retries

    async def step(self):
        path = "/consumers/in/instances/i"
        polled = await self.send("GET", f"{path}/records?format=string&max_records=1")
        if polled.status == 404:
            await self.send("POST", "/consumers/in", json={"name": "i", "auto.offset.reset": "earliest"})
            await self.send("POST", f"{path}/subscription", json={"topics": ["in"]})
            return
        for part in polled.body["partition_data_list"]:
            [record] = part["records"]
            entries = [entry("out", record["value"]["data"], partition_id=partition) for partition in range(3)]
            offsets = consumed("in", record["offset"], part["next_offset"])
            answer = await self.send("POST", BATCH, json={"atomic": True, "entries": entries, "offsets": offsets})
            assert answer.status in (200, 404, 409), answer
            if answer.status == 200:
                self.next_offset = part["next_offset"]


@pytest.mark.long
@pytest.mark.timeout(600)
async def test_records_move_exactly_once_while_each_node_fails(tmp_path):
    async with transaction_cluster(tmp_path) as api:
        await api.ready("in", 1, replicas=3)
        await api.ready("out", 3, replicas=3)
        sent = [str(n) for n in range(1_000)]
        await api.produce("in", 0, *sent)
        mover, goal = Mover(api), 0

        async def progress():
            nonlocal goal
            goal = mover.next_offset + 5
            await until(lambda: mover.next_offset >= goal, timeout_s=120)

        async def fail_each():
            for node_id in (1, 2, 3):
                await progress()
                await api.cluster.members[node_id].stop()
                await progress()
                await api.cluster.start_node(node_id)
                await until(lambda: all(one.is_ready and one.node.health().healthy for one in api.cluster.nodes))
            await progress()

        async with asyncio.TaskGroup() as tasks:
            failing = tasks.create_task(fail_each())
            while not failing.done():
                await mover.step()
                await until(lambda: failing.done() or mover.next_offset < goal + 50, timeout_s=120)
        count = (await api.committed("in"))["in", 0]
        assert [await api.values("out", partition) for partition in range(3)] == [sent[:count]] * 3
