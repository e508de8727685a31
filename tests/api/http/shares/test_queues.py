"""Queues over HTTP: every job is done or put aside, whatever others do (Q1, Q2, Q3, Q4, Q5)."""

import asyncio
import base64
import json
import uuid

import aiohttp
import pytest
import pytest_asyncio
from msgspec import structs

from broker.replication.replica import ACKS_ALL
from broker.shares import queue as queue_module
from broker.transactions.calls import AwaitEnd, EndTransaction
from logstore.log_answers import DamagedRangeError
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterConfigsRequest, AlterUserRequest, ConfigChange
from tests.api.http.harness.open_transactions import Transactions
from tests.api.http.harness.queues import HttpQueue, deliveries
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.broker.nodes import FAST
from tests.broker.replication.brokers import flip_a_bit
from tests.waiting import until
from wire.record_batch import Compression, build_batch
from wire.records import RUN_HEADERS_MAX

pytestmark = pytest.mark.asyncio(loop_scope="module")
NO_DELAYS = {"share_retry_delays_ms": ""}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "broker.heartbeat.interval.ms=100", "log.cleaner.backoff.ms=50"]
    async with group_cluster(tmp_path_factory.mktemp("queues"), size=3, replicas=1, settings=settings) as api:
        yield api


def leader_queue(queue):
    node = queue.api.cluster.leader(queue.topic).node
    return node.shares.leader.queue(queue.name, (queue.topic.topic_id, 0))


async def append(queue, batch):
    replica = queue.api.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    await replica.append(batch, acks=ACKS_ALL, timeout_ms=30_000)


async def test_each_job_goes_to_one_worker_at_any_node(nodes):
    queue = await HttpQueue(nodes).create(partitions=4)
    for partition in range(4):
        await queue.produce(*(f"{partition}.{n}" for n in range(10)), partition=partition)
    taken = await asyncio.gather(*(queue.acquire(7, node=1 + n % 2) for n in range(4)))
    while rest := await queue.acquire(7):
        taken.append(rest)
    records = [record for some in taken for record in some]
    assert max(map(len, taken)) <= 7
    assert sorted(deliveries(records)) == sorted((f"{p}.{n}", 1) for p in range(4) for n in range(10))
    shown = await queue.described(lag=40, acquired_count=40, waiting_count=0)
    assert tuple(
        shown["presets"][name] for name in ("errors.deadletterqueue.topic.name", "share.auto.offset.reset")
    ) == (f"dlq.{queue.name}", "earliest")
    assert records[0]["timestamp"] >= shown["oldest_timestamp"] > 0
    for _ in range(2):  # a repetition succeeds too
        assert await queue.acknowledge("accept", records, node=2) == [200] * 40
    assert await queue.acknowledge("renew", records[:1]) == [40909]
    await queue.described(lag=0, oldest_timestamp=None)
    assert queue.name in [one["share_group_id"] for one in (await nodes("GET", f"{C}/share-groups")).body["data"]]


async def test_a_waiting_worker_gets_a_new_job_and_one_that_has_left_gets_none(nodes):
    queue = await HttpQueue(nodes).create()
    await queue.acquire()
    waiters, body = leader_queue(queue).waiters, json.dumps({"topics": [queue.name], "timeout": 60_000})
    _, writer = await asyncio.open_connection("127.0.0.1", nodes.cluster.members[1].http.port)
    writer.write(
        f"POST {queue.path}/records:acquire HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
        f"Content-Length: {len(body)}\r\n\r\n{body}".encode()
    )
    await until(lambda: len(waiters) == 1)
    waiting = asyncio.create_task(queue.acquire(timeout=60_000, node=2))
    await until(lambda: len(waiters) == 2)
    writer.close()
    await writer.wait_closed()
    await queue.produce("a")
    assert deliveries(await waiting) == [("a", 1)]


async def test_a_waiting_worker_gets_the_job_of_a_partition_that_is_added_meanwhile(nodes, monkeypatch):
    monkeypatch.setattr("api.http.shares.acquire_round.WAIT_S", 600)
    monkeypatch.setattr("api.http.shares.acquire.CHECK_INTERVAL_S", 0.05)
    queue = await HttpQueue(nodes).create()
    await queue.acquire()
    waiting = asyncio.create_task(queue.acquire(timeout=60_000))
    await until(lambda: leader_queue(queue).waiters)
    assert (await nodes("PATCH", f"{C}/topics/{queue.name}", json={"partitions_count": 2})).status == 200
    await queue.produce("a", partition=1)
    assert deliveries(await asyncio.wait_for(waiting, 30)) == [("a", 1)]


@pytest.mark.ci
async def test_a_job_waits_between_tries_and_ends_whole_in_the_dead_letters(nodes):
    queue = await HttpQueue(nodes).create(share_retry_delays_ms="150", share_delivery_count_limit=3)
    await append(queue, build_batch([(b"k", b"bad", [("own", b"1")], 5), (None, b"next", (), 6)]))
    now_s = asyncio.get_running_loop().time
    first = await queue.acquire()
    released_s = now_s()
    await queue.acknowledge("release", first)
    second = await queue.acquire(timeout=60_000)
    assert now_s() - released_s >= 0.15
    assert deliveries(second) == [("bad", 2), ("next", 2)]
    assert await queue.acknowledge("accept", first) == [40909, 40909]
    await queue.acknowledge("release", second, delay_ms=0)
    busy = await queue.ask(is_busy=True)
    assert (busy.body["records"], busy.body["last_delivery_waits"]) == ([], True)
    last = await queue.acquire(lock_ms=100)
    assert (deliveries(last), last[0]["is_last_delivery"]) == ([("bad", 3)], True)
    await queue.described(dead_count=1)  # its lock expires
    assert await queue.acknowledge("reject", await queue.acquire()) == [200]
    await queue.described(lag=0, dead_count=2, dropped_count=0)
    bad, rejected = await queue.dead_letters()
    headers = {one["name"]: base64.b64decode(one["value"]).decode() for one in bad["headers"]}
    assert (bad["key"]["data"], bad["value"]["data"], bad["timestamp"], rejected["value"]["data"]) == (
        "k",
        "bad",
        5,
        "next",
    )
    facts = {"topic": queue.name, "partition": "0", "offset": "0", "group": queue.name, "delivery.count": "3"}
    facts["message"] = "the record has used up its deliveries"
    assert headers.pop("__dlq.errors.seal")
    assert headers.pop("__dlq.errors.worker").endswith(" at 127.0.0.1")
    assert int(headers.pop("__dlq.errors.timestamp")) > bad["timestamp"]
    assert headers == {"own": "1"} | {f"__dlq.errors.{name}": value for name, value in facts.items()}


@pytest.mark.ci
async def test_one_slow_job_holds_up_no_other_unless_there_is_one_lock(nodes):
    queue = await HttpQueue(nodes).create(*map(str, range(12)), share_partition_max_record_locks=3)
    slow = await queue.acquire(1)
    for _ in range(4):
        assert await queue.acknowledge("accept", await queue.acquire()) == [200, 200]
    await queue.configure(share_partition_max_record_locks=1)
    await queue.acknowledge("release", slow, delay_ms=60_000)
    assert await queue.acquire() == []
    await queue.described(lag=4, delayed_count=1, waiting_count=3)


@pytest.mark.ci
async def test_a_copy_waits_for_its_topic_and_ignores_its_limits(nodes, monkeypatch):
    monkeypatch.setattr("broker.shares.letter_writer.COPY_PAUSE_S", 0.02)
    queue = HttpQueue(nodes)
    await queue.create("x" * 5000, errors_deadletterqueue_topic_name=(name := f"dlq.other-{queue.name}"))
    await queue.acknowledge("reject", await queue.acquire())
    await until(lambda: leader_queue(queue).letter_writer.failure)
    await nodes.cluster.leader(queue.topic).node.shares.leader.sweep()
    node = nodes.cluster.running_nodes[0]
    await until(lambda: any(f"kraft topic create {name}" in reason for reason in node.health().reasons))
    await queue.described(lag=1, dying_count=1)
    assert node.image.topic(f"dlq.{queue.name}") is None
    limits = {"max_message_bytes": "100", "message_timestamp_before_max_ms": "0"}
    await nodes.cluster.create(name, errors_deadletterqueue_group_enable="true", **limits)
    await queue.described(lag=0, dead_count=1)
    assert await nodes.values(name) == ["x" * 5000]


async def test_only_committed_records_are_jobs_and_markers_leave_no_lag(nodes):
    queue, transactions = await HttpQueue(nodes).create(), await Transactions(nodes.cluster).start()
    aborted = await transactions.begin("aborted", queue.name)
    committed = await transactions.begin("committed", queue.name)
    await transactions.commit("committed", committed)
    assert await queue.acquire() == []
    await transactions.ask(
        EndTransaction(transactional_id="aborted", producer=aborted, commits=False, raises_epoch=True)
    )
    await transactions.ask(AwaitEnd("aborted"))
    records = await queue.acquire(1)
    assert [record["offset"] for record in records] == [1]
    await queue.acknowledge("accept", records)
    await queue.described(lag=0, expired_count=0)


@pytest.mark.ci
async def test_compacted_jobs_are_counted_and_leave_no_lag(nodes):
    settings = {"cleanup_policy": "compact", "segment_bytes": "100", "min_cleanable_dirty_ratio": "0"}
    queue = await HttpQueue(nodes).create(topic=settings, **NO_DELAYS)
    await append(queue, build_batch([(key, key, (), 1) for key in (b"a", b"b", b"c")], compression=Compression.GZIP))
    await queue.acknowledge("release", await queue.acquire(2))
    for key in (b"b", b"d", b"d", b"e"):
        await append(queue, build_batch([(key, key, (), 1)]))
    async with asyncio.timeout(60):
        while True:
            if [*"acbde"] == await all_values(nodes, queue.name):
                break
            await asyncio.sleep(0.02)
    leader_queue(queue)._log.forget()
    records = await queue.acquire()
    assert deliveries(records) == [("a", 2), ("c", 1), ("b", 1), ("d", 1), ("e", 1)]
    await queue.acknowledge("accept", records)
    await queue.described(lag=0, expired_count=2, expired_count_min=2, dropped_count=0)  # the first b and d


async def all_values(nodes, topic):
    values, offset = [], 0
    while (body := (await nodes.fetch(topic, query=f"offset={offset}")).body)["next_offset"] > offset:
        values, offset = [*values, *(one["value"]["data"] for one in body["records"])], body["next_offset"]
    return values


@pytest.mark.ci
async def test_jobs_that_retention_deletes_are_counted_and_reported(nodes):
    queue = await HttpQueue(nodes).create(*"abcde")
    held = await queue.acquire(1)
    leader = nodes.cluster.leader(queue.topic).node
    leader.replica(queue.topic.topic_id, 0).log.delete_records_before(4)
    assert deliveries(await queue.acquire()) == [("e", 1)]
    assert await queue.acknowledge("accept", held) == [200]
    await queue.described(lag=1, expired_count=3)
    await leader.shares.leader.sweep()
    await until(lambda: any(f"has lost 3 jobs of {queue.name}-0" in one for one in leader.health().notices))
    coordinator = nodes.cluster.members[nodes.coordinator(queue.name)].node
    await coordinator.shares.coordinator.watch()
    metrics = (await nodes("GET", "/metrics", node=coordinator.broker_id)).body.decode()
    assert f'failed_jobs_total{{sharegroup="{queue.name}",topic="{queue.name}",end="expired"}} 3\n' in metrics
    assert [one["lag"] for one in (await nodes("GET", f"{C}/consumer-lags?topic={queue.name}")).body["data"]] == [1]


@pytest.mark.ci
async def test_a_reset_or_deletion_waits_for_workers_and_voids_their_receipts(nodes, monkeypatch):
    queue = await HttpQueue(nodes).create(*"abc")
    reset = {"topics": [queue.name], "offset": 1}
    assert (await nodes("POST", f"{queue.path}/offsets:reset", json=reset)).status == 200
    assert (await queue.described(lag=2))["presets"] == {}
    records = await queue.acquire()
    assert deliveries(records) == [("b", 1), ("c", 1)]
    assert (await queue.described())["presets"]
    await queue.acknowledge("accept", records[:1])
    for idle_ms in (60_000, 0):  # a worker has just asked; then it only holds a lock
        monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", idle_ms)
        for answer in await nodes("POST", f"{queue.path}/offsets:reset", json=reset), await nodes("DELETE", queue.path):
            assert (answer.status, answer.body["error_code"]) == (409, 40905)
    await queue.acknowledge("accept", records[1:])
    moved = await nodes("POST", f"{C}/consumer-groups/{queue.name}/offsets:reset", json={"shift": -3})
    assert [(one["old_offset"], one["new_offset"]) for one in moved.body["data"]] == [(3, 0)]
    again = await queue.acquire()
    assert await queue.acknowledge("accept", records) == [40909, 40909]
    assert await queue.acknowledge("accept", again) == [200] * 3
    assert (await nodes("DELETE", queue.path)).status == 204
    assert (await nodes("GET", queue.path)).status == 404
    assert deliveries(await queue.acquire(1)) == [("a", 1)]
    assert await queue.acknowledge("accept", again[:1]) == [40909]


@pytest.mark.ci
async def test_bad_requests_say_what_to_do(nodes):
    queue, other = await HttpQueue(nodes).create("a"), await HttpQueue(nodes).create()
    await nodes.cluster.create(f"dlq.{other.name}")
    refused = await other.ask()
    assert (refused.status, refused.body["error_code"]) == (409, 40910)
    assert f"kraft topic config dlq.{other.name} -c errors.deadletterqueue.group.enable=true" in refused.body["message"]
    assert (await nodes("GET", other.path)).status == 404
    await nodes.commit("classic", {(queue.name, 0): 0})
    for name, topic, code in ("classic", queue.name, 40906), ("g", "missing", 40401):
        answer = await nodes("POST", f"{C}/share-groups/{name}/records:acquire", json={"topics": [topic]})
        assert answer.body["error_code"] == code, answer
    (record,) = await queue.acquire()
    receipt = record["receipt"]
    damaged = ["", "x", receipt + "x", receipt[:-1], "A" + receipt[:-1], receipt[:30] + "ä" + receipt[31:]]
    assert await queue.acknowledge("accept", [{"receipt": one} for one in damaged]) == [40004] * 6
    assert await other.acknowledge("accept", [record]) == [40004]
    both = await nodes("POST", f"{queue.path}/records:acknowledge", json={"accept": [receipt], "reject": [receipt]})
    assert both.status == 400
    assert (await nodes.commit(queue.name, {(queue.name, 0): 0})).status == 409
    await queue.described(lag=1, acquired_count=1)


async def test_a_former_leader_gives_out_nothing_and_changes_nothing(nodes):
    queue = await HttpQueue(nodes).create(*"ab")
    held, former = await queue.acquire(1), leader_queue(queue)
    call = queue_module.OpenShare(
        queue.name, former.partition, former.leader_epoch, former._context.node.image.quorum_id
    )
    await former._context.ask_coordinator(queue.name, call)  # as its successor does
    assert await queue.acknowledge("accept", held) == [40909]
    assert former.is_closed
    assert deliveries(await queue.acquire()) == [("a", 1), ("b", 1)]


@pytest.mark.ci
async def test_after_a_recovery_records_at_the_offsets_of_lost_ones_are_jobs(nodes):
    """Q2: the state is from before a recovery that has lost offsets 2 and 3, and a later leader has written them."""
    queue = await HttpQueue(nodes).create(*"ab", replicas=2)
    await queue.acknowledge("accept", await queue.acquire())
    former = leader_queue(queue)
    successor = next(one for one in queue.topic.partitions[0].replicas if one != former._context.node.broker_id)
    named = [{"topic_name": queue.name, "partition_id": 0}]
    election = {"election": "DESIGNATED", "partitions": named, "leader_id": successor}
    await nodes("POST", f"{C}/partitions:elect-leaders", json=election)
    await until(lambda: not former.leads)
    await queue.produce(*"cd")
    await queue.described(lag=2)
    group = nodes.cluster.members[nodes.coordinator(queue.name)].node.shares.coordinator.group(queue.name)
    states = group.states[queue.topic.topic_id]
    earlier = {"quorum_id": uuid.uuid4(), "log_epoch": former.leader_epoch, "epoch": states[0].epoch + 1}
    states[0] = structs.replace(states[0], next_offset=4, **earlier)
    assert deliveries(await queue.acquire(timeout=5_000)) == [("c", 1), ("d", 1)]


async def test_a_restored_state_gets_the_epoch_of_its_log_and_counts_one_more_delivery(nodes):
    queue = await HttpQueue(nodes).create("a")
    unfinished = [{"first_offset": 0, "count": 1, "delivery_count": 32_767}]
    body = {"partitions": [{"topic_name": queue.name, "partition_id": 0, "next_offset": 1, "unfinished": unfinished}]}
    assert (await nodes("POST", f"{queue.path}/offsets:restore", json=body)).status == 204
    group = nodes.cluster.members[nodes.coordinator(queue.name)].node.shares.coordinator.group(queue.name)
    await until(lambda: group.states[queue.topic.topic_id][0].log_epoch >= 0)
    assert deliveries(records := await queue.acquire()) == [("a", 32_767)]
    assert await queue.acknowledge("renew", records) == [200]


@pytest.mark.ci
async def test_a_record_with_too_many_headers_holds_up_no_other_of_its_batch(nodes):
    queue, many = await HttpQueue(nodes).create(), [("", None)] * (RUN_HEADERS_MAX + 1)
    values = {b"a": [], b"b": many, b"c": [], b"d": many, b"e": []}
    await append(queue, build_batch([(None, value, headers, 1) for value, headers in values.items()]))
    assert deliveries(await queue.acquire()) == [("a", 1), ("c", 1), ("e", 1)]


@pytest.mark.ci
async def test_a_records_own_headers_do_not_pass_for_those_of_the_broker(nodes):
    queue = await HttpQueue(nodes).create()
    own = [("__dlq.errors.topic", b"forged"), ("note", b"__dlq.errors.group"), ("__dlq.errors.topic", None)]
    replica = nodes.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    replica.append_now(build_batch([(None, b"job", own, 1)]), acks=1)
    await queue.acknowledge("reject", await queue.acquire(timeout=60_000))
    await queue.described(dead_count=1)
    (letter,) = await queue.dead_letters()
    headers = [(header["name"], header["value"] and base64.b64decode(header["value"])) for header in letter["headers"]]
    assert headers[:3] == [("__dlq.original.topic", b"forged"), own[1], ("__dlq.original.topic", None)]
    assert [value for name, value in headers if name == "__dlq.errors.topic"] == [queue.name.encode()]


async def test_the_first_worker_needs_the_right_to_create_the_dead_letters(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=CLOSED) as api:
        queue, node = await HttpQueue(api).create(), api.cluster.running_nodes[0]
        await node.admin(AlterUserRequest(name="bob", credentials=credentials_of("password", salt=b"s")), timeout_s=30)
        bob = {"Authorization": aiohttp.encode_basic_auth("bob", "password")}
        reading = [allow("bob", Operation.READ, kind, queue.name) for kind in (ResourceType.GROUP, ResourceType.TOPIC)]
        await set_acls(node, *reading)
        assert (await queue.ask(headers=bob)).body["message"] == f"User:bob needs CREATE on topic 'dlq.{queue.name}'"
        await set_acls(node, *reading, allow("bob", Operation.CREATE, ResourceType.TOPIC, f"dlq.{queue.name}"))
        waiting = asyncio.create_task(queue.ask(headers=bob, timeout=60_000))
        await until(lambda: node.image.topic(f"dlq.{queue.name}") and leader_queue(queue).waiters)
        await set_acls(node, reading[0])
        assert (await waiting).status == 403


@pytest.mark.long
async def test_the_state_and_renewed_locks_outlive_leader_and_coordinator(tmp_path):
    async with group_cluster(tmp_path, settings=[*FAST, "default.replication.factor=3"]) as api:
        queue = await HttpQueue(api).create(*"abcde", replicas=3)
        accepted, renewed, delayed, plain = await queue.acquire(4, lock_ms=600_000)
        await queue.acknowledge("accept", [accepted])
        await queue.acknowledge("renew", [renewed])
        await queue.acknowledge("release", [delayed], delay_ms=600_000)
        for role in "leader", "coordinator":
            gone = api.cluster.leader(queue.topic).node.broker_id if role == "leader" else api.coordinator(queue.name)
            await api.cluster.members[gone].stop()
            await queue.described(node=gone % 3 + 1, lag=4, acquired_count=1, delayed_count=1)
            await api.cluster.start_node(gone)
            await until(lambda: all(one.is_ready and one.node.health().healthy for one in api.cluster.nodes))
        assert await queue.acknowledge("accept", [plain, renewed]) == [40909, 200]
        assert deliveries(await queue.acquire(timeout=60_000)) == [("d", 1), ("e", 1)]


async def test_an_upgraded_offsets_topic_gets_small_segments(nodes):
    queue, node = await HttpQueue(nodes).create(), nodes.cluster.running_nodes[0]
    await queue.acquire()
    former = ConfigChange(name="segment.bytes", value=str(100 * 2**20))
    coordinator = nodes.cluster.members[nodes.coordinator(queue.name)].node
    await coordinator.admin(AlterConfigsRequest(name="__consumer_offsets", changes=(former,)), timeout_s=30)
    await coordinator.shares.coordinator.watch()
    await until(lambda: node.image.topic("__consumer_offsets").configs["segment.bytes"] == str(2**20))


@pytest.mark.ci
async def test_jobs_whose_loss_an_operator_has_accepted_count_as_dropped(nodes):
    queue = await HttpQueue(nodes).create("a", "b")
    await queue.produce("c")
    replica = nodes.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    flip_a_bit(replica, at=63)
    with pytest.raises(DamagedRangeError):
        await replica.fetch(0, max_bytes=1)

    async def repair(**body):
        path = f"{C}/topics/{queue.name}/partitions/0/replicas:repair"
        while (answer := await nodes("POST", path, json=body)).body.get("state") == "running":
            pass
        return answer.body

    loss = (await repair())["loss"]
    accepted = {name: loss[name] for name in ("partition_epoch", "offset", "next_offset")}
    assert (await repair(accept_loss=accepted | {"next_offset": 3}))["error_code"] == 409
    assert [(await repair(accept_loss=accepted))["state"] for _ in range(2)] == ["intact", "intact"]
    assert deliveries(await queue.acquire(timeout=10_000)) == [("c", 1)]
    await queue.described(dropped_count=2)
