"""Dead letters have reasons, and make their original records jobs again exactly once (Q1, Q6)."""

import asyncio
import base64
import json

import aiohttp
import msgspec
import pytest
import pytest_asyncio

from archive.checkpoints import decode_checkpoint
from broker.replication.replica import ACKS_ALL
from broker.shares import dead_letters, letter_writer
from broker.shares.calls import OpenShare
from broker.shares.letter_book import LetterBook
from cli.backups.state_restore import queue_restores
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.api.http.harness.queues import HttpQueue, deliveries, outcome, retry
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.waiting import until
from wire.record_batch import build_batch, read_header

pytestmark = pytest.mark.asyncio(loop_scope="module")
KINDS = ResourceType.GROUP, ResourceType.TOPIC


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "log.cleaner.backoff.ms=50"]
    async with group_cluster(tmp_path_factory.mktemp("letters"), size=3, replicas=1, settings=settings) as api:
        yield api


async def failed_queue(api, *values, **settings):
    """A queue whose jobs were all rejected, each with its value as the reason."""
    queue = await HttpQueue(api).create(*values, **settings)
    for _ in values:
        (job,) = await queue.acquire(1, timeout=30_000)
        await queue.acknowledge("reject", [job], reason=job["value"]["data"])
    await queue.described(dead_count=len(values), lag=0)
    return queue


async def reasons(queue):
    return [letter["reason"] for letter in (await queue.api("GET", f"{queue.path}/dead-letters")).body["letters"]]


def leader_queue(queue):
    return queue.api.cluster.leader(queue.topic).node.shares.leader.queue(queue.name, (queue.topic.topic_id, 0))


def stored_state(queue):
    """The state that the group's coordinator has."""
    nodes = queue.api.cluster.running_nodes
    groups = [shard.core.shares.groups.get(queue.name) for node in nodes for shard in node.groups.loaded_shards()]
    return next(filter(None, groups)).state_of(leader_queue(queue).partition)


async def replace_leader(queue):
    """Open the state as a new leader does, so that the next request finds only what was stored."""
    former = leader_queue(queue)
    call = OpenShare(queue.name, former.partition, former.leader_epoch, former._context.node.image.quorum_id)
    await former._context.ask_coordinator(queue.name, call)
    return former


async def forge(queue, headers):
    topic = queue.api.cluster.running_nodes[0].image.topic(f"dlq.{queue.name}")
    replica = queue.api.cluster.leader(topic).node.replica(topic.topic_id, 0)
    await replica.append(build_batch([(None, b"forged", list(headers.items()), 1)]), acks=ACKS_ALL, timeout_ms=30_000)


async def test_a_letter_has_the_last_reason_of_a_valid_lock_also_at_a_new_leader(nodes):
    queue = await HttpQueue(nodes).create("a", share_retry_delays_ms="", share_delivery_count_limit=3)
    first = await queue.acquire()
    await queue.acknowledge("release", first, reason="first")
    await queue.acknowledge("release", await queue.acquire(), reason="é" * 600)
    assert await queue.acknowledge("reject", first, reason="from a lock that has ended") == [40909]
    await replace_leader(queue)
    await queue.acquire(lock_ms=100, timeout=30_000)
    await queue.described(dead_count=1)
    assert await reasons(queue) == ["é" * 500]
    assert stored_state(queue).reasons == []


@pytest.mark.ci
async def test_chosen_and_then_all_letters_run_once_more_beside_a_worker(nodes, monkeypatch):
    monkeypatch.setattr(dead_letters, "PAGE_OFFSETS", 2)
    queue = await failed_queue(nodes, *"abc")
    await queue.produce("held")
    held = await queue.acquire()
    assert outcome(await retry(queue, 1)) == (1, {}, 2)
    assert outcome(await retry(queue, 1)) == (0, {}, 2)
    assert await reasons(queue) == ["a", "c"]
    again = await queue.acquire()
    assert deliveries(again) == [("b", 1)]
    assert await queue.acknowledge("accept", again + held) == [200, 200]
    await replace_leader(queue)  # the former one is asked first, and its change is fenced
    assert outcome(await retry(queue)) == (2, {}, 0)
    await replace_leader(queue)
    again = await queue.acquire(timeout=30_000)
    assert deliveries(again) == [("a", 1), ("c", 1)]
    await queue.acknowledge("accept", again[:1])
    await queue.acknowledge("reject", again[1:], reason="again")
    await queue.described(dead_count=1, lag=0)
    assert await reasons(queue) == ["again"]
    assert leader_queue(queue).replica.high_watermark == 4
    coordinator = nodes.cluster.members[nodes.coordinator(queue.name)].node
    await coordinator.shares.coordinator.watch()
    metrics = (await nodes("GET", "/metrics", node=coordinator.broker_id)).body.decode()
    labels = f'sharegroup="{queue.name}",topic="{queue.name}"'
    assert f'failed_jobs_total{{{labels},end="dead"}} 4\n' in metrics
    assert f"dead_letters{{{labels}}} 1\n" in metrics


@pytest.mark.ci
async def test_a_writer_of_the_letters_can_neither_forge_a_job_nor_repeat_one(nodes):
    queue = await failed_queue(nodes, "failed")
    await queue.produce("done")
    await queue.acknowledge("accept", await queue.acquire())
    (letter,) = await queue.dead_letters()
    genuine = {header["name"]: base64.b64decode(header["value"]) for header in letter["headers"]}
    moved = genuine | {"__dlq.errors.offset": b"1"}
    unsealed = {name: value for name, value in moved.items() if not name.endswith("seal")}
    for headers in genuine, moved, unsealed, moved | {"__dlq.errors.seal": b"\xff.."}, {"__dlq.errors.group": None}:
        await forge(queue, headers)
    unknown = dict.fromkeys((2, 3, 4), "the group does not")
    assert outcome(await retry(queue, 2, 3, 4)) == (0, unknown, 1)
    assert outcome(await retry(queue)) == (1, unknown, 0)
    assert deliveries(await queue.acquire()) == [("failed", 1)]
    answer = await nodes("POST", f"{queue.path}/dead-letters:retry", json={"letters": [{"offset": 5}]})
    assert (answer.status, answer.body["error_code"]) == (404, 40406)


@pytest.mark.ci
async def test_a_letter_whose_record_is_gone_or_replaced_is_kept_until_it_is_discarded(nodes):
    queue = await failed_queue(nodes, *"abc")
    leader_queue(queue).replica.log.delete_records_before(1)
    book = leader_queue(queue).letters
    number, seal = book.new_seal(2, b"a record that a truncation has replaced")
    book.add(number, 2)
    leader_queue(queue).core.dead_count += 1
    last = (await queue.dead_letters())[-1]
    headers = {header["name"]: base64.b64decode(header["value"]) for header in last["headers"]}
    await forge(queue, headers | {"__dlq.errors.seal": seal.encode()})
    assert outcome(await retry(queue)) == (2, dict.fromkeys((0, 3), "its record is gone"), 2)
    assert outcome(await retry(queue, 0, discard=True)) == (1, {}, 1)
    assert outcome(await retry(queue, discard=True)) == (1, {}, 0)
    assert outcome(await retry(queue)) == (0, {}, 0)
    assert deliveries(await queue.acquire()) == [("b", 1), ("c", 1)]


@pytest.mark.ci
async def test_a_letter_whose_record_compaction_has_removed_is_kept(nodes):
    settings = {"cleanup_policy": "compact", "segment_bytes": "100", "min_cleanable_dirty_ratio": "0"}
    queue = await HttpQueue(nodes).create(topic=settings)
    replica = nodes.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    for keys, verdict in ((b"a", b"b"), "reject"), ((b"a",), "accept"), ((b"c",), "accept"):
        await replica.append(build_batch([(key, key, (), 1) for key in keys]), acks=ACKS_ALL, timeout_ms=30_000)
        await queue.acknowledge(verdict, await queue.acquire(timeout=30_000))
        await queue.described(dead_count=2)
    await until(lambda: read_header(replica.fetch_now(0, max_bytes=1).slice.data).record_count == 1)
    assert outcome(await retry(queue)) == (1, {0: "its record is gone"}, 1)
    assert deliveries(await queue.acquire()) == [("b", 1)]


@pytest.mark.ci
async def test_the_letters_of_a_deleted_topic_name_no_record_of_its_successor(nodes):
    queue = await failed_queue(nodes, "a")
    await nodes("DELETE", f"{C}/topics/{queue.name}")
    await until(lambda: not any(node.image.topic(queue.name) for node in nodes.cluster.running_nodes))
    await queue.create("a")
    await queue.acknowledge("accept", await queue.acquire(timeout=30_000))
    assert outcome(await retry(queue)) == (0, {0: "the group does not"}, 0)
    assert await queue.acquire() == []


@pytest.mark.ci
async def test_a_retry_keeps_the_limit_of_unfinished_jobs_and_ends_with_the_letters_of_its_start(nodes):
    queue = await failed_queue(nodes, *"ab", share_partition_max_record_locks=1)
    answer = await retry(queue)
    assert (outcome(answer), answer["waits_for_space"]) == ((1, {}, 1), True)
    await queue.acknowledge("reject", await queue.acquire())
    await queue.described(dead_count=2)
    answer = await retry(queue, cursor=answer["cursor"])
    assert (outcome(answer), answer["cursor"]) == ((1, {}, 1), None)
    assert deliveries(await queue.acquire()) == [("b", 1)]


@pytest.mark.ci
async def test_letters_outlive_a_seek_forward_and_a_backup_but_not_a_seek_before_them(nodes, monkeypatch):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    queue = await failed_queue(nodes, *"ab")
    await nodes("POST", f"{queue.path}/offsets:reset", json={"to": "latest"})
    assert outcome(await retry(queue, 0)) == (1, {}, 1)
    group = nodes.cluster.members[nodes.coordinator(queue.name)].node.shares.coordinator.group(queue.name)
    (copy,) = group.copies()
    copy = msgspec.msgpack.decode(msgspec.msgpack.encode(copy), type=type(copy))
    await nodes("POST", f"{queue.path}/offsets:reset", json={"to": "earliest"})
    assert outcome(await retry(queue)) == (0, {}, 0)
    assert (await nodes("DELETE", queue.path)).status == 204
    (call,) = queue_restores(queue.name, [(copy, 2)])
    assert (await nodes("POST", call.target, json=json.loads(call.body))).status == 204
    assert outcome(await retry(queue)) == (1, {}, 0)
    assert deliveries(await queue.acquire()) == [("a", 1), ("b", 1)]


@pytest.mark.ci
async def test_letters_that_were_stored_without_a_seal_must_be_chosen(nodes, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(LetterBook, "begin_sealing", lambda *_: False)
        queue = await failed_queue(nodes, *"ab")
        state = stored_state(queue)
        assert (state.seal_key, state.waiting_letters) == (0, [])
    assert outcome(await retry(queue)) == (0, dict.fromkeys((0, 1), "it has no seal"), 2)
    assert outcome(await retry(queue, 1)) == (1, {}, 1)
    again = await queue.acquire()
    assert deliveries(again) == [("b", 1)]
    await queue.acknowledge("accept", again)
    await replace_leader(queue)
    for discard in False, True:
        assert outcome(await retry(queue, 1, discard=discard)) == (0, {}, 1)
    assert len(await reasons(queue)) == 1
    assert outcome(await retry(queue, 0)) == (1, {}, 0)
    assert deliveries(await queue.acquire()) == [("a", 1)]
    assert stored_state(queue).cleared_unsealed_offsets == []


@pytest.mark.ci
async def test_a_dropped_job_is_in_health_also_at_a_new_leader(nodes):
    queue = await HttpQueue(nodes).create("a", errors_deadletterqueue_topic_name="")
    await queue.acknowledge("reject", await queue.acquire())
    await replace_leader(queue)
    await queue.described(dropped_count=1)
    leader = nodes.cluster.leader(queue.topic).node
    await leader.shares.leader.sweep()
    await until(lambda: any(f"has dropped 1 job of {queue.name}-0" in notice for notice in leader.health().notices))


async def test_http_workers_are_listed_with_their_jobs(nodes):
    queue = await HttpQueue(nodes).create(*"abc")
    for agent, count in ("busy", 3), ("idle", 1):
        await queue.ask(count, headers={"User-Agent": agent})
    workers = (await queue.described())["http_workers"]
    assert [(worker["user_agent"], worker["acquired_count"]) for worker in workers] == [("busy", 3), ("idle", 0)]


async def test_a_retry_needs_the_rights_of_a_reset_and_reasons_the_right_to_read_the_letters(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=CLOSED) as api:
        node = api.cluster.running_nodes[0]
        await set_acls(node, *(allow("ANONYMOUS", Operation.ALL, kind, "*") for kind in KINDS))
        queue = await failed_queue(api, "secret")
        await node.admin(AlterUserRequest(name="bob", credentials=credentials_of("password", salt=b"s")), timeout_s=30)
        bob = {"Authorization": aiohttp.encode_basic_auth("bob", "password")}
        reading = [allow("bob", Operation.READ, kind, queue.name) for kind in KINDS]
        path = f"{queue.path}/dead-letters"
        for acl in reading:
            await set_acls(node, acl)
            for body in {}, {"letters": [{"offset": 0}]}, {"discard": True}:
                assert (await api("POST", f"{path}:retry", json=body, headers=bob)).status == 403
        await set_acls(node, *reading, *(allow("ANONYMOUS", Operation.ALL, kind, "*") for kind in KINDS))
        await queue.produce("secret")
        await queue.acknowledge("release", await queue.acquire(), reason="secret", delay_ms=600_000)
        for shown in path, f"{queue.path}/jobs", f"{queue.path}/jobs?offset=0":
            assert "secret" in str((await api("GET", shown)).body)
            answer = await api("GET", shown, headers=bob)
            assert answer.status == 200
            assert "secret" not in str(answer.body)
        for query in "summary=true", "reason=secret", "key=a":
            assert (await api("GET", f"{path}?{query}", headers=bob)).status == 403
        assert (await api("POST", f"{path}:retry", json={"reason": "secret"}, headers=bob)).status == 403
        await set_acls(node, reading[0])
        key = {"topic_name": queue.name, "partition_id": 0, "key": "a", "end_offset": 1}
        assert (await api("POST", f"{queue.path}/jobs:cancel-key", json=key, headers=bob)).status == 403
        copy = {"topic_name": queue.name, "partition_id": 0, "offset": 0, "seal": ""}
        assert (await api("POST", f"{path}:check-copy", json=copy, headers=bob)).status == 403
        assert [row["dead_count"] for row in (await api("GET", f"{C}/share-groups", headers=bob)).body["data"]] == [0]
        await set_acls(node, *reading)
        assert (await api("POST", f"{path}:retry", json={}, headers=bob)).body["cleared_count"] == 1


async def test_q6_a_client_that_may_only_describe_a_group_gets_no_key_and_its_backup_loses_no_letter(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=CLOSED) as api:
        node = api.cluster.running_nodes[0]
        everything = [allow("ANONYMOUS", Operation.ALL, kind, "*") for kind in KINDS]
        await set_acls(node, *everything)
        queue = await failed_queue(api, "a")

        async def backed_up():
            (entry,) = decode_checkpoint((await api("GET", f"{C}/topics/-/state")).body, label="the answer").groups[
                queue.name
            ]
            return entry

        assert (await backed_up()).queue.letters.seal_key
        await set_acls(node, everything[1], allow("ANONYMOUS", Operation.DESCRIBE, ResourceType.GROUP, "*"))
        entry = await backed_up()
        assert (entry.queue.letters, entry.queue.dead_count) == (None, 1)
        await set_acls(node, *everything)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
            assert (await api("DELETE", queue.path)).status == 204
        (call,) = queue_restores(queue.name, [(entry, 1)])
        assert (await api("POST", call.target, json=json.loads(call.body))).status == 204
        assert outcome(await retry(queue, node=1)) == (0, {0: "it has no seal"}, 1)
        assert outcome(await retry(queue, 0, node=1)) == (1, {}, 0)


@pytest.mark.ci
async def test_dead_letters_for_an_unavailable_topic_take_only_a_part_of_the_memory(tmp_path, monkeypatch):
    stuck, is_back = [], asyncio.Event()

    async def send_slowly(context, settings, origin, letters):
        if origin.topic == queue.name:
            stuck.append(origin.partition)
            await is_back.wait()
        await dead_letters.send_letters(context, settings, origin, letters)

    monkeypatch.setattr(letter_writer, "send_letters", send_slowly)
    async with group_cluster(tmp_path, size=1) as api:
        budget = api.cluster.running_nodes[0].shares.context.letter_budget.total
        budget.bytes_max = 80_000
        queue = await HttpQueue(api).create(partitions=10)
        for partition in range(10):
            await queue.produce("x" * 10_000, partition=partition)
            await queue.acknowledge("reject", await queue.acquire(1, timeout=30_000))
        await failed_queue(api, "of another queue")
        assert len(stuck) == 2
        is_back.set()
        await queue.described(dead_count=10, lag=0)
        assert budget.held_bytes == 0
