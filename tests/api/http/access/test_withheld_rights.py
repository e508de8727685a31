"""Checks inside handlers, which the matrix of `test_rights.py` does not reach.

Each test asks as a client that may do everything, and as one that is denied a single permission.
"""

import asyncio
from unittest.mock import AsyncMock

import pytest
import pytest_asyncio
from msgspec import Raw, msgpack

from api.http.broker_calls import answer_fetch
from api.http.reads.leader_reads import FetchQuery, FetchRecords
from api.http.routing.context import CONTEXT
from api.http.topics import topic_summaries
from archive.checkpoints import decode_checkpoint
from archive.schedule_pages import page_of
from archive.schedules import Schedule, Timing
from broker.access.identity import Identity
from broker.transactions.hanging import Hanging, HangingCause, HangingList
from kraft_log.core.queues.ref_texts import scheduled_ref, written_ref
from metadata.access.access_state import AccessControl
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.requests import SetAccessControlRequest
from tests.api.http.harness import previews
from tests.api.http.harness.job_refs import declared
from tests.api.http.harness.job_refs import schedule as schedule_job
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.rights import CLOSED, allow, deny, set_acls
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.asyncio(loop_scope="module")

TOPIC, GROUP, CLUSTER = ResourceType.TOPIC, ResourceType.GROUP, ResourceType.CLUSTER
EVERYTHING = [
    allow("*", Operation.ALL, CLUSTER),
    *(allow("*", Operation.ALL, kind, "*") for kind in (TOPIC, GROUP, ResourceType.TRANSACTIONAL_ID)),
]
LIMIT = "share.delivery.count.limit"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("withheld"), size=1, settings=CLOSED) as made:
        await set_acls(made.cluster.running_nodes[0], *EVERYTHING)
        yield made


@pytest_asyncio.fixture(loop_scope="module")
async def node(api):
    (only,) = api.cluster.running_nodes
    yield only
    await set_acls(only, *EVERYTHING)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def queue(api):
    """A queue with one dead letter."""
    made = await HttpQueue(api).create("job", topic={"retention_ms": "987654321"})
    await made.acknowledge("reject", await made.acquire(timeout=30_000))
    await made.described(dead_count=1)
    return made


async def withhold(node, operation, resource_type, name=CLUSTER_NAME):
    await set_acls(node, *EVERYTHING, deny("*", operation, resource_type, name))


async def listed(api, path, name):
    """Return the only row of a list that has this name in a field."""
    (row,) = (row for row in (await api("GET", C + path)).body["data"] if name in row.values())
    return row


@pytest.mark.parametrize(
    ("path", "field", "operation", "resource_type", "permitted", "denied"),
    [
        ("/share-groups", "dead_count", Operation.DESCRIBE, GROUP, 1, None),
        ("/share-groups", "dead_count", Operation.DESCRIBE, TOPIC, 1, 0),
        ("/consumer-groups", "held_up_count", Operation.DESCRIBE, TOPIC, 7, 0),
        ("/topics/-/summaries", "retention_ms", Operation.DESCRIBE_CONFIGS, TOPIC, 987654321, None),
    ],
)
async def test_a_list_hides_a_field(
    api, node, queue, monkeypatch, path, field, operation, resource_type, permitted, denied
):
    held_up = property(lambda _: {queue.name: 7}, lambda *_: None)  # the coordinator would count them again
    monkeypatch.setattr("broker.groups.share.group.ShareGroup.held_up_counts", held_up, raising=False)
    assert (await listed(api, path, queue.name))[field] == permitted
    await withhold(node, operation, resource_type, queue.name)
    assert (await listed(api, path, queue.name)).get(field) == denied


async def test_the_list_of_queues_hides_a_group(api, node, queue):
    assert await listed(api, "/share-groups", queue.name)
    await set_acls(node, *EVERYTHING, deny("*", Operation.DESCRIBE, GROUP, "*"), deny("*", Operation.DESCRIBE, CLUSTER))
    assert (await api("GET", f"{C}/share-groups")).body["data"] == []


async def test_the_sizes_that_a_leader_gives_to_another_node_hide_a_topic(api, node, queue, monkeypatch):
    """The node that responds to the client filters them again, so the response can't show this check."""
    found, led_topics = [], topic_summaries._led_topics

    async def watched(node):
        led = await led_topics(node)
        found.append(queue.name in led)
        return led

    monkeypatch.setattr(topic_summaries, "_led_topics", watched)
    await api("GET", f"{C}/topics/-/summaries")
    await withhold(node, Operation.DESCRIBE, TOPIC, queue.name)
    await api("GET", f"{C}/topics/-/summaries")
    assert found == [True, False]


async def test_the_settings_of_all_brokers_are_refused_without_another_broker_to_ask(api, node):
    assert (await api("GET", f"{C}/brokers/-/configs")).status == 200
    await withhold(node, Operation.DESCRIBE_CONFIGS, CLUSTER)
    assert (await api("GET", f"{C}/brokers/-/configs")).status == 403


async def test_a_summary_of_lags_does_not_count_a_hidden_topic(api, node, queue):
    path = f"{C}/consumer-groups/lagging/lag-summary"
    await api.commit("lagging", {(queue.name, 0): 0})
    assert (await api("GET", path)).body["partitions_count"] == 1
    await withhold(node, Operation.DESCRIBE, TOPIC, queue.name)
    assert (await api("GET", path)).body["partitions_count"] == 0


async def test_a_topic_names_the_operations_that_the_client_may_do(api, node, queue):
    await withhold(node, Operation.WRITE, TOPIC, queue.name)
    answer = await api("GET", f"{C}/topics/{queue.name}?include_authorized_operations=true")
    others = {"READ", "CREATE", "DELETE", "ALTER", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS"}
    assert set(answer.body["authorized_operations"]) == others


@pytest.mark.parametrize("resource_type", [GROUP, TOPIC])
async def test_q6_a_backup_has_the_key_of_the_dead_letters_only_for_a_reader(api, node, queue, resource_type):
    async def letters():
        state = decode_checkpoint((await api("GET", f"{C}/topics/-/state")).body, label="state")
        return state.groups[queue.name][0].queue.letters

    assert await letters() is not None
    await withhold(node, Operation.READ, resource_type, queue.name)
    assert await letters() is None


async def test_a_hanging_transaction_has_its_id_only_for_a_client_that_may_describe_it(api, node, monkeypatch):
    found = Hanging(cause=HangingCause.ORPHANED, topic="t", partition=0, producer_id=1, transactional_id="pay")
    monkeypatch.setattr(
        node.coordinators.hanging_watch, "list_all", AsyncMock(return_value=(HangingList([found], 1), []))
    )
    assert (await listed(api, "/hanging-transactions", "t"))["transactional_id"] == "pay"
    await withhold(node, Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, "pay")
    assert (await listed(api, "/hanging-transactions", "t"))["transactional_id"] is None


@pytest.mark.parametrize(
    ("configs", "operation", "resource_type"),
    [
        ({}, Operation.CREATE, TOPIC),
        ({LIMIT: "3"}, Operation.ALTER_CONFIGS, GROUP),
        ({"errors.deadletterqueue.topic.name": "dlq.other"}, Operation.WRITE, TOPIC),
    ],
)
async def test_a_declaration_needs_the_permission_for_each_of_its_effects(api, node, configs, operation, resource_type):
    queue = await HttpQueue(api).create()
    body = {"topics": [queue.name], "configs": configs}
    await set_acls(node, *EVERYTHING, deny("*", operation, resource_type, "*"), deny("*", Operation.CREATE, CLUSTER))
    refused = await api("PUT", queue.path, json=body)
    assert refused.status == 403
    assert f"needs {operation.name} on" in refused.body["message"]
    await set_acls(node, *EVERYTHING)
    assert (await api("PUT", queue.path, json=body)).status == 200


async def test_a_reader_may_declare_the_settings_that_an_operator_has_set(api, node):
    queue = await HttpQueue(api).create(**{LIMIT: 3})
    await withhold(node, Operation.ALTER_CONFIGS, GROUP, queue.name)
    body = {"topics": [queue.name], "configs": {LIMIT: "3"}, "overwrite": "declared"}
    assert (await api("PUT", queue.path, json=body)).status == 200


async def test_a_reference_shows_no_error_and_cancels_no_schedule_beyond_the_clients_permissions(api, node, queue):
    async def reason():
        query = {"ref": written_ref(queue.name, 0, 0, b"job")}
        job = (await api("GET", f"{queue.path}/jobs:state", params=query)).body
        assert job["state"] == "dead"
        return job["reason"]

    assert await reason() is not None
    await withhold(node, Operation.READ, TOPIC, f"dlq.{queue.name}")
    assert await reason() is None
    await withhold(node, Operation.WRITE, TOPIC, queue.name)
    body = {"ref": scheduled_ref(queue.name, 1, "0" * 32)}
    assert (await api("POST", f"{queue.path}/jobs:cancel-ref", json=body)).status in (401, 403)


async def test_a_job_has_no_reference_without_read_and_none_that_needs_write_without_write(api, node):
    queue, _ = await declared(api)
    scheduled = await schedule_job(queue, "job", delay_s=0, deduplication_id="once")

    async def ref():
        return (await api("GET", f"{queue.path}/jobs", params={"offset": 0, "with_ref": "true"})).body["jobs"][0]["ref"]

    assert (await ref()).startswith(scheduled)
    await withhold(node, Operation.WRITE, TOPIC, queue.name)
    assert await ref() == written_ref(queue.name, 0, 0, b"job")
    await withhold(node, Operation.READ, TOPIC, queue.name)
    assert await ref() is None


async def test_only_an_administrator_restores_schedules_for_another_owner(api, node):
    due_ms = node.machine.clock.wall_ms() + 3_600_000
    schedule = Schedule(schedule_id="a", due_ms=due_ms, timing=Timing(at_ms=due_ms), owner=("User:bob", "127.0.0.1"))

    async def restored(name):
        topic = await api.cluster.create(name)
        page = page_of(topic.topic_id, [Raw(msgpack.encode(schedule))])
        binary = {"Content-Type": "application/octet-stream"}
        answer = await api("POST", f"{C}/topics/{name}/schedules:restore", data=page.packed, headers=binary)
        assert answer.status == 200, answer
        return await listed(api, "/schedule-owners", name)

    assert (await restored("kept"))["owner"] == "User:bob"
    await withhold(node, Operation.ALTER, CLUSTER)
    assert (await restored("taken"))["owner"] == "User:ANONYMOUS"


async def test_only_a_reader_of_the_topic_finds_schedules_by_their_key(api, node):
    await api.cluster.create("reminders")
    path = f"{C}/topics/reminders/schedules"
    for name in "ann", "bob":
        await api("POST", path, json={"id": f"for {name}", "key": {"type": "STRING", "data": name}, "delay_s": 3_600})
    assert [row["id"] for row in (await api("GET", f"{path}?match=bob")).body["data"]] == ["for bob"]
    await withhold(node, Operation.READ, TOPIC, "reminders")
    assert (await api("GET", path)).status == 200
    assert (await api("GET", f"{path}?match=bob")).status == 403


async def test_the_list_of_owners_says_who_may_no_longer_write(api, node):
    await api.cluster.create("later")
    await api("POST", f"{C}/topics/later/schedules", json={"id": "a", "delay_s": 3_600})
    assert (await listed(api, "/schedule-owners", "later"))["may_write"]
    await withhold(node, Operation.WRITE, TOPIC, "later")
    assert not (await listed(api, "/schedule-owners", "later"))["may_write"]


@pytest.mark.parametrize("at_first", [AccessControl.OFF, AccessControl.ON])
async def test_a_waiting_read_ends_when_a_denial_takes_effect(api, node, at_first):
    name = f"quiet-{at_first.name}"
    await api.cluster.create(name)
    await node.admin(SetAccessControlRequest(control=at_first), timeout_s=30)
    waiting = asyncio.create_task(api("GET", f"{C}/topics/{name}/partitions/0/records?offset=0&timeout=10000"))
    await until(lambda: api.cluster.nodes[0].http._app[CONTEXT].interruptions._waits)
    await withhold(node, Operation.READ, TOPIC, name)
    await node.admin(SetAccessControlRequest(control=AccessControl.ON), timeout_s=30)
    assert (await waiting).status == 403


async def test_a_leader_checks_the_client_of_a_forwarded_read_again(api, node, queue):
    """The node that has forwarded the read may not know the newest ACLs."""
    context, wanted = api.cluster.nodes[0].http._app[CONTEXT], FetchQuery(0, None, 1_000, 0, 0, "read_committed")
    call = FetchRecords(queue.topic.topic_id, 0, wanted, Identity("User:bob", "127.0.0.1"))
    assert b"job" in bytes((await answer_fetch(context, call)).data)
    await withhold(node, Operation.READ, TOPIC, queue.name)
    with pytest.raises(RefusedError) as refused:
        await answer_fetch(context, call)
    assert refused.value.code == ErrorCode.TOPIC_AUTHORIZATION_FAILED


@pytest.mark.parametrize("of_topic", [True, False])
async def test_a_preview_of_retention_counts_no_records_of_a_hidden_topic(api, node, queue, of_topic):
    of_defaults = previews.new_settings(None, log_cleanup_policy="compact")
    planned = previews.new_settings(queue.name, cleanup_policy="compact") if of_topic else of_defaults
    found = (await api("POST", f"{C}/changes:preview", json=planned)).body
    assert previews.count(found, "compacted_records") > 0
    await withhold(node, Operation.DESCRIBE, TOPIC, "*")
    found = (await api("POST", f"{C}/changes:preview", json=planned)).body
    assert previews.count(found, "compacted_records") == 0
    assert "you may not describe" in previews.sentences(found)


async def test_the_previews_of_a_loss_name_no_hidden_queue_and_count_no_hidden_topic(api, node, monkeypatch):
    monkeypatch.setattr("api.http.previews.usage.COUNTING_S", 60)  # for a busy machine
    queue = await HttpQueue(api).create("job")
    await queue.acquire(timeout=30_000)
    deletion = previews.proposing("DELETE", f"/topics/{queue.name}")

    async def sentences(planned):
        return previews.sentences((await api("POST", f"{C}/changes:preview", json=planned)).body)

    async def warnings():
        return await sentences(deletion) + await sentences(previews.new_settings(queue.name, retention_ms=1))

    async def of_deletion():
        return await sentences(previews.proposing("DELETE", f"/share-groups/{queue.name}"))

    assert (await warnings()).count("will lose 1 unfinished job") == 2
    assert f"Queue {queue.name} has 1 unfinished job. Its next worker will skip the" in await of_deletion()
    await withhold(node, Operation.DESCRIBE, GROUP, "*")
    assert "will lose" not in await warnings()
    assert await of_deletion() == ""
    assert (await warnings()).count("A queue that you may not describe is affected.") == 2
    assert f"ueue {queue.name}" not in await warnings()
    await withhold(node, Operation.ALL, TOPIC, queue.name)
    assert (await api("POST", f"{C}/changes:preview", json=deletion)).status == 403


async def test_an_empty_atomic_batch_needs_the_permission_to_write_some_topic(api, node):
    batch = {"atomic": True, "entries": [], "writer": "empty", "sequence": 1}
    assert (await api("POST", f"{C}/records:batch", json=batch)).status == 200
    await set_acls(node, allow("*", Operation.READ, TOPIC, "*"), allow("*", Operation.ALTER, CLUSTER))
    assert (await api("POST", f"{C}/records:batch", json=batch)).status in (401, 403)
