"""Requests that are sent without waiting for answers take effect in their order, as one at a time would."""

import asyncio
from types import SimpleNamespace

import pytest

from api.kafka.flow.record_checks import RecordChecks
from api.kafka.order.request_order import RequestOrder
from api.kafka.order.request_scope import Scope, State
from api.kafka.order.served_api import Access, ServedApi
from api.kafka.registry import HANDLERS, load_api
from api.kafka.rights.needs import nothing
from broker.access.identity import ANONYMOUS, Identity
from tests.api.kafka.harness.messages import fetch, fetched, produce, produced, values
from tests.api.kafka.harness.raw_client import RawClient
from wire.errors import ErrorCode
from wire.messages import ApiKey, incremental_alter_configs
from wire.messages.config_resources import TOPIC
from wire.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from wire.messages.describe_topic_partitions import DescribeTopicPartitionsRequest, TopicRequest
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.headers import RequestHeader
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics

EARLIEST, LATEST = -2, -1


def list_offsets(timestamp: int, partition: int = 0) -> ListOffsetsRequest:
    return ListOffsetsRequest(-1, 0, [ListOffsetsTopic("t", [ListOffsetsPartition(partition, -1, timestamp)])])


def listed(answer) -> int:
    return answer.topics[0].partitions[0].offset


def committing(group: str, offset: int) -> OffsetCommitRequest:
    topics = [OffsetCommitRequestTopic("t", partitions=[OffsetCommitRequestPartition(0, offset)])]
    return OffsetCommitRequest(group, topics=topics)


def committed(group: str) -> OffsetFetchRequest:
    partition = OffsetFetchRequestTopics("t", partition_indexes=[0])
    return OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group, topics=[partition])])


async def coordinator(client: RawClient, *groups: str) -> None:
    """Until the partitions of these groups were read."""
    await client.ask(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest(coordinator_keys=list(groups)))
    async with asyncio.timeout(30):
        for group in groups:
            while (await client.ask(ApiKey.OFFSET_FETCH, committed(group), 9)).groups[0].error_code:  # noqa: ASYNC110 - another end
                await asyncio.sleep(0.01)  # sleeps: the pause of a client that retries


async def answers(client: RawClient, *requests) -> list:
    """To requests that are all sent at once; each is an API and a request, and a version where it matters."""
    for request in requests:
        client.send(*request)
    return [await client.answer() for _ in requests]


# -- over a real node ------------------------------------------------------------------------------------------------


async def test_a_client_that_asks_right_behind_a_write_sees_it(cluster, client):
    """By name and by id: the requests mean the same partition."""
    topic = await cluster.create("t")
    delete = DeleteRecordsRequest([DeleteRecordsTopic("t", [DeleteRecordsPartition(0, -1)])], 30_000)
    found = await answers(
        client,
        (ApiKey.PRODUCE, produce(topic.topic_id, b"a", b"b")),
        (ApiKey.LIST_OFFSETS, list_offsets(LATEST)),
        (ApiKey.FETCH, fetch(topic.topic_id, 0, max_wait_ms=0)),
        (ApiKey.DELETE_RECORDS, delete),
        (ApiKey.PRODUCE, produce("t", b"stays"), 12),
        (ApiKey.LIST_OFFSETS, list_offsets(EARLIEST)),
        (ApiKey.LIST_OFFSETS, list_offsets(LATEST)),
    )
    assert [produced(found[0]).base_offset, listed(found[1])] == [0, 2]
    assert values(fetched(found[2])) == [b"a", b"b"]
    assert found[3].topics[0].partitions[0].low_watermark == 2
    assert [produced(found[4]).base_offset, listed(found[5]), listed(found[6])] == [2, 2, 3]


async def test_a_fetch_session_reads_what_was_written_on_its_connection(cluster, client):
    topic = await cluster.create("t")
    opened = await client.ask(ApiKey.FETCH, fetch(topic.topic_id, session_epoch=0))
    again = fetch(topic.topic_id, session_id=opened.session_id, session_epoch=1, max_wait_ms=0)
    again = type(again)(**{name: getattr(again, name) for name in again.__struct_fields__} | {"topics": []})
    _, found = await answers(client, (ApiKey.PRODUCE, produce(topic.topic_id, b"v")), (ApiKey.FETCH, again))
    assert values(fetched(found)) == [b"v"]


@pytest.mark.ci
async def test_a_committed_offset_is_the_last_that_was_committed(cluster, client):
    await cluster.create("t")
    await coordinator(client, "g")
    asked = (ApiKey.OFFSET_FETCH, committed("g"), 9)

    def commit(offset: int):
        return ApiKey.OFFSET_COMMIT, committing("g", offset), 9

    offsets = []
    for offset in range(1, 20, 2):
        found = await answers(client, commit(offset), commit(offset + 1), asked)
        offsets.append(found[2].groups[0].topics[0].partitions[0].committed_offset)
    assert offsets == list(range(2, 21, 2))
    found = await answers(client, commit(30), (ApiKey.DELETE_GROUPS, DeleteGroupsRequest(["g"])), asked)
    assert [one.error_code for one in found[1].results] == [0]
    assert found[2].groups[0].topics[0].partitions[0].committed_offset == -1


@pytest.mark.ci
async def test_metadata_and_settings_are_as_the_changes_before_left_them(cluster, client):
    create = (ApiKey.CREATE_TOPICS, CreateTopicsRequest([CreatableTopic("new", 1, 1)]))
    change = incremental_alter_configs.AlterableConfig("retention.ms", 0, "777")
    resource = incremental_alter_configs.AlterConfigsResource(TOPIC, "new", [change])
    metadata = (ApiKey.METADATA, MetadataRequest([MetadataRequestTopic(name="new")]))
    found = await answers(
        client,
        create,
        (ApiKey.CREATE_PARTITIONS, CreatePartitionsRequest([CreatePartitionsTopic("new", 3, None)], 30_000)),
        (ApiKey.INCREMENTAL_ALTER_CONFIGS, incremental_alter_configs.IncrementalAlterConfigsRequest([resource])),
        metadata,
        (ApiKey.DESCRIBE_TOPIC_PARTITIONS, DescribeTopicPartitionsRequest([TopicRequest("new")])),
        (
            ApiKey.DESCRIBE_CONFIGS,
            DescribeConfigsRequest([DescribeConfigsResource(TOPIC, "new", ["retention.ms"])]),
        ),
        (ApiKey.DELETE_TOPICS, DeleteTopicsRequest([DeleteTopicState("new")], timeout_ms=30_000)),
        metadata,
        create,
        (ApiKey.METADATA, MetadataRequest(None)),
    )
    assert [
        found[0].topics[0].error_code, found[1].results[0].error_code, found[2].responses[0].error_code,
        found[6].responses[0].error_code
    ] == [0, 0, 0, 0]  # fmt: skip
    assert [len(one.topics[0].partitions) for one in found[3:5]] == [3, 3]
    assert found[5].results[0].configs[0].value == "777"
    assert found[7].topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert [
        found[8].topics[0].error_code, found[9].topics[0].name, len(found[9].topics[0].partitions)
    ] == [0, "new", 1]  # fmt: skip


async def test_metadata_ends_a_long_poll(cluster, client):
    topic = await cluster.create("t")
    polling = fetch(topic.topic_id, 0, max_wait_ms=600_000)
    polled, described = await answers(client, (ApiKey.FETCH, polling), (ApiKey.METADATA, MetadataRequest(None)))
    assert (values(fetched(polled)), described.topics[0].name) == ([], "t")


async def test_metadata_behind_a_slow_answer_is_current_when_it_is_sent(cluster, client, monkeypatch):
    monkeypatch.setattr("api.kafka.connection.KafkaConnection._end_long_poll", lambda _: None)
    topic = await cluster.create("t")
    client.send(ApiKey.FETCH, fetch(topic.topic_id, 0, max_wait_ms=60_000))
    client.send(ApiKey.METADATA, MetadataRequest(None))
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    await other.ask(ApiKey.CREATE_TOPICS, CreateTopicsRequest([CreatableTopic("meanwhile", 1, 1)]))
    await other.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))
    other.close()
    assert values(fetched(await client.answer())) == [b"v"]
    assert {described.name for described in (await client.answer()).topics} == {"t", "meanwhile"}


async def test_only_what_was_written_is_waited_for(cluster, client, monkeypatch):
    """All in one iteration of the loop, in which nothing can be answered that takes a disk."""
    monkeypatch.setattr("broker.steps.STEP_S", 60)  # on a busy machine Metadata would pause after its first step
    await cluster.create("t", 2)
    await coordinator(client, "g", "other")
    order, caller = (
        RequestOrder(),
        SimpleNamespace(
            listener=cluster.nodes[0].listener.listener_context,
            client_software="",
            identity=Identity(ANONYMOUS, "127.0.0.1"),
            port=0,
            record_checks=RecordChecks(),
        ),
    )
    pending = []

    def waits(key: ApiKey, request, version: int) -> bool:
        answer = order.answer(caller, load_api(key), RequestHeader(key, version), request)
        pending.extend([answer] * isinstance(answer, asyncio.Future))
        return answer in pending

    assert waits(ApiKey.PRODUCE, produce("t", b"v", partition=1), 12)
    assert waits(ApiKey.OFFSET_COMMIT, committing("g", 1), 9)
    assert [waits(ApiKey.LIST_OFFSETS, list_offsets(LATEST, index), 7) for index in (0, 1)] == [False, True]
    assert [waits(ApiKey.OFFSET_FETCH, committed(group), 9) for group in ("other", "g")] == [False, True]
    assert not waits(ApiKey.METADATA, MetadataRequest(None), 12)
    assert listed((await asyncio.gather(*pending))[2]) == 1


# -- who waits for whom ----------------------------------------------------------------------------------------------


class Handled:
    """Requests that are answered when the test says so."""

    def __init__(self) -> None:
        self.order = RequestOrder()
        self.begun: list[str] = []
        self.scopes_count = 0
        self.requests: list[OffsetCommitRequest] = []
        self.answers: dict[str, asyncio.Future[str]] = {}

    def ask(self, name: str, access: Access | None, *names: str, later: bool = True):
        """`names` are what it concerns; not `later`: answered at once."""

        def handle(*_) -> str | asyncio.Future[str]:
            self.begun.append(name)
            return self.answers.setdefault(name, asyncio.get_running_loop().create_future()) if later else name

        def scope(*_) -> Scope:
            self.scopes_count += 1
            return Scope(State.GROUPS, frozenset(names) if names else None)

        served = ServedApi(handle, nothing, access, scope)
        self.requests.append(OffsetCommitRequest())  # a handler keeps its request
        return self.order.answer(SimpleNamespace(record_checks=RecordChecks()), served, None, self.requests[-1])

    async def end(self, name: str) -> None:
        self.answers[name].set_result(name)
        for _ in range(5):
            await asyncio.sleep(0)  # sleeps: iterations of the loop, not time


@pytest.fixture
async def handled():
    return Handled()


async def test_a_request_waits_for_writes_that_concern_it_and_for_nothing_else(handled):
    handled.ask("poll", Access.READS, "a")
    handled.ask("append", Access.APPENDS, "a")
    handled.ask("another append", Access.APPENDS, "a")
    handled.ask("heartbeat", None)
    handled.ask("read of another", Access.READS, "b")
    read = handled.ask("read", Access.READS, "a", later=False)
    change = handled.ask("change", Access.CHANGES, "a")
    behind = handled.ask("behind the change", Access.APPENDS, "a")
    assert handled.begun == ["poll", "append", "another append", "heartbeat", "read of another"]
    await handled.end("another append")
    assert len(handled.begun) == 5
    await handled.end("append")
    assert handled.begun[5:] == ["read", "change"]
    assert await read == "read"
    await handled.end("change")
    assert await change == "change"
    await handled.end("behind the change")
    assert await behind == "behind the change"


async def test_appends_that_wait_keep_their_order(handled):
    """S14: the second concerns less, and may not overtake."""
    handled.ask("change a", Access.CHANGES, "a")
    handled.ask("change b", Access.CHANGES, "b")
    handled.ask("first", Access.APPENDS, "a", "b")
    handled.ask("second", Access.APPENDS, "a")
    await handled.end("change a")
    assert handled.begun == ["change a", "change b"]
    await handled.end("change b")
    await handled.end("first")
    assert handled.begun[2:] == ["first", "second"]


async def test_a_client_that_asks_for_all_waits_for_any(handled):
    handled.ask("append", Access.APPENDS, "a")
    handled.ask("all", Access.READS)
    assert handled.begun == ["append"]
    await handled.end("append")
    assert handled.begun == ["append", "all"]


async def test_what_is_answered_costs_later_requests_nothing(handled):
    for number in range(3):
        handled.ask(f"append {number}", Access.APPENDS, "a")
        await handled.end(f"append {number}")
    handled.ask("read", Access.READS, "a")
    count = handled.scopes_count
    handled.ask("read again", Access.READS, "a")
    assert handled.scopes_count == count, "not even the question what it reads"


async def test_a_request_that_waits_is_not_carried_out_for_a_connection_that_is_gone(handled):
    append = handled.ask("append", Access.APPENDS, "a")
    change = handled.ask("change", Access.CHANGES, "a")
    change.cancel()
    append.cancel()
    for _ in range(5):
        await asyncio.sleep(0)  # sleeps: iterations of the loop, not time
    assert handled.begun == ["append"]


def test_every_api_that_writes_names_what():
    """An API whose requests change state, and that is not listed here, must declare it or say why not."""
    without = {
        ApiKey.FIND_COORDINATOR,
        ApiKey.JOIN_GROUP,
        ApiKey.HEARTBEAT,
        ApiKey.LEAVE_GROUP,
        ApiKey.SYNC_GROUP,
        ApiKey.SASL_HANDSHAKE,
        ApiKey.SASL_AUTHENTICATE,
        ApiKey.API_VERSIONS,
        ApiKey.OFFSET_FOR_LEADER_EPOCH,
        ApiKey.DESCRIBE_QUORUM,
        ApiKey.UPDATE_FEATURES,
        ApiKey.SHARE_FETCH,  # the epoch of their session orders these two
        ApiKey.SHARE_ACKNOWLEDGE,
        ApiKey.CREATE_DELEGATION_TOKEN,  # these four refuse every request
        ApiKey.RENEW_DELEGATION_TOKEN,
        ApiKey.EXPIRE_DELEGATION_TOKEN,
        ApiKey.DESCRIBE_DELEGATION_TOKEN,
    }
    assert {key for key in HANDLERS if load_api(key).access is None} == without
