"""S23: a living broker that was fenced within its session gives no final answer from what it still believes."""

import asyncio
from contextlib import suppress
from types import SimpleNamespace
from uuid import uuid4

import pytest

from api.http.settings import HttpSettings
from broker.calls.handlers import CallHandlers
from broker.groups.offsets import TopicPartition
from broker.leader_confirmations import LeaderConfirmations, ListLeaderEpochs
from broker.now_or_later import result_of
from broker.producer import Producer
from broker.schemas.calls import GetSchemas, ListSubjects
from broker.transactions.calls import AddPartitions, AwaitEnd, EndTransaction, InitProducer
from broker.transactions.transaction import TransactionPartition
from metadata.commands import FenceBroker, Proposal
from metadata.requests import ConfigChange, CreateTopicRequest
from tests.api.kafka.harness.group_requests import commit, coordinator, joining
from tests.api.kafka.harness.messages import batch, fetch, fetched, produce, produced
from tests.api.kafka.harness.raw_client import OPENED, RawClient
from tests.broker.stand_in_node import stand_in_node
from tests.broker.transactions.retries import retried
from tests.clusters import RealCluster
from tests.waiting import until
from wire.answer_errors import error_codes
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
from wire.messages.heartbeat import HeartbeatRequest
from wire.messages.offset_fetch import OffsetFetchRequest
from wire.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)

SETTINGS = [
    "broker.session.timeout.ms=600000",
    "replica.lag.time.max.ms=600000",
    "auto.leader.rebalance.enable=false",
]
INTERNAL = ("__consumer_offsets", "__transaction_state", "__schemas")


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    """Three nodes; `cluster.old` is not the controller, and leads the topics `t` and `copy` and the internal ones."""
    monkeypatch.setattr("broker.leader_confirmations.REPLICAS_WAIT_S", 30.0)  # also on a busy machine
    monkeypatch.setattr("api.http.backups.batches.WAIT_S", 0.0)
    async with RealCluster(tmp_path, 3, SETTINGS, http=HttpSettings(leader_wait_s=0.0)) as made:
        nodes = made.running_nodes
        await until(lambda: all(node.image.is_served for node in nodes))
        made.old, made.new, made.controller = sorted(made.nodes, key=lambda member: member.node.quorum.is_leader)
        replicas = (tuple(member.node.broker_id for member in (made.old, made.new, made.controller)),)
        for name in ("t", "copy", *INTERNAL):
            configs = (ConfigChange(name="mirror.source", value="elsewhere"),) if name == "copy" else ()
            request = CreateTopicRequest(
                name=name, replicas_assignments=replicas, configs=configs, internal=name in INTERNAL
            )
            await made.controller.node.admin(request, timeout_s=30)
        await until(lambda: all(len(node.replicas()) == 2 + len(INTERNAL) for node in nodes))
        made.replica = made.old.node.replica(made.old.node.image.topic_ids["t"], 0)
        yield made
        while OPENED:
            OPENED.pop().close()


def lose_controller(member, monkeypatch):
    """Let every request of this node to the controller fail, as without a majority of the quorum."""

    async def refuse(*_, **__):
        raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, "the metadata quorum has no leader")

    monkeypatch.setattr(member.node._link, "ask", refuse)


async def fence_unnoticed(cluster, monkeypatch):
    """Fence the old leader, which keeps its session and its image."""
    old, new = cluster.old.node, cluster.new.node
    await until(lambda: old._session.is_up_to_date(old.clock.monotonic_ms()))
    lose_controller(cluster.old, monkeypatch)
    monkeypatch.setattr(old._cluster_image, "_post", lambda _: None)
    fence = Proposal(command=FenceBroker(broker_id=old.broker_id, broker_epoch=old.broker_epoch))
    while not all(replica.is_leader for replica in new.replicas()):  # a heartbeat in flight may undo the first fence
        await cluster.controller.node._controller._propose(fence, timeout_s=30)
        with suppress(TimeoutError, AssertionError):
            await until(lambda: all(replica.is_leader for replica in new.replicas()), timeout_s=2)


async def kafka_refusals(member):
    """The codes with which a node answers requests that its state refuses for good."""
    client, topic_id = await RawClient.connect(member.listener.port), member.node.image.topic_ids["t"]
    gap = produce(topic_id, records=batch(b"x", producer_id=7, producer_epoch=0, base_sequence=9))
    later_epoch = OffsetForLeaderEpochRequest(
        topics=[OffsetForLeaderTopic("t", [OffsetForLeaderPartition(partition=0, leader_epoch=9)])]
    )
    return [
        fetched(await client.ask(ApiKey.FETCH, fetch(topic_id, 9))).error_code,
        fetched(await client.ask(ApiKey.FETCH, fetch(topic_id, 9, last_fetched_epoch=0))).error_code,
        produced(await client.ask(ApiKey.PRODUCE, gap)).error_code,
        produced(await client.ask(ApiKey.PRODUCE, gap)).error_code,  # a repeated produce has a way of its own
        (await client.ask(ApiKey.OFFSET_FOR_LEADER_EPOCH, later_epoch)).topics[0].partitions[0].error_code,
        (await client.ask(ApiKey.OFFSET_FETCH, OffsetFetchRequest("g", None), 7)).error_code,
        (await client.ask(ApiKey.HEARTBEAT, HeartbeatRequest("g", 1, "member"))).error_code,
        (await client.ask(ApiKey.JOIN_GROUP, joining("member"))).error_code,
        await commit(client, 1, generation=3, member="member"),
        *filter(None, error_codes(await client.ask(ApiKey.DELETE_GROUPS, DeleteGroupsRequest(["other"])))),
    ]


async def coordinator_refusals(member, producer):
    """As `kafka_refusals`, for transactions and schemas; NONE for an answer that no write proves."""
    host, topic_id = member.node.transactions, member.node.image.topic_ids["t"]
    later = Producer(producer.producer_id, producer.epoch + 5)
    answers = await asyncio.gather(
        host.end(EndTransaction(transactional_id="w", producer=later, commits=True, raises_epoch=False)),
        host.end(EndTransaction(transactional_id="w", producer=producer, commits=True, raises_epoch=False)),
        host.add_partitions(AddPartitions("unknown", producer, ())),
        host.add_partitions(AddPartitions("w", producer, (TransactionPartition("t", 0, topic_id),), verify_only=True)),
        host.await_end(AwaitEnd("w")),
        member.node.coordinators.schema_host.send(GetSchemas([1])),
        member.node.coordinators.schema_host.send(ListSubjects(prefix="", deleted="without")),
        return_exceptions=True,
    )
    return [getattr(answer, "code", ErrorCode.NONE) for answer in answers]


async def outcomes_without_a_write(member):
    """The codes of commands that find nothing to change at this node; a successor might find something."""
    node, client = member.node, await RawClient.connect(member.listener.port)
    deleted = await result_of(node.groups.delete_offsets("g", [TopicPartition("copy", 0)], None))
    forgotten = await client.ask(ApiKey.DELETE_SHARE_GROUP_OFFSETS, DeleteShareGroupOffsetsRequest("other"))
    (moved,) = await asyncio.gather(node.shares.coordinator.copy_starts("jobs", {}, (), None), return_exceptions=True)
    return [
        *(deleted.values() if isinstance(deleted, dict) else [deleted]),
        forgotten.error_code,
        getattr(moved, "code", ErrorCode.NONE),
    ]


async def http_statuses(cluster, member):
    async def status(method, path, **how):
        async with cluster.client.request(method, cluster.url(path, node=member.node.broker_id), **how) as answer:
            return answer.status

    base, record = f"/v3/clusters/{cluster.cluster_id}", {"value": {"type": "STRING", "data": "x"}}
    reached = {"only_forward": True, "offsets": [{"topic_name": "t", "partition_id": 0, "offset": 0}]}
    return await asyncio.gather(
        status("GET", f"{base}/topics/t/partitions/0/records?offset=9"),
        status("GET", f"{base}/topics/t/partitions/0/records?offset=9&max_bytes=0"),
        status("POST", f"{base}/topics/t/partitions/0/records?expected_offset=9&timeout=300", json=record),
        status("POST", f"{base}/topics/t/partitions/0/records:trim", json={"before_offset": 9}),
        status("GET", f"{base}/topics/t/partitions/0/batches?offset=9"),
        status("POST", f"{base}/topics/copy/partitions/0/batches?expected_offset=9&end_offset=9"),
        status("POST", f"{base}/topics/copy/partitions/0/batches?expected_offset=0&end_offset=0"),
        status("GET", f"{base}/consumer-groups/g/offsets"),
        status("GET", f"{base}/consumer-groups/other"),
        status("POST", f"{base}/consumer-groups/g/offsets:commit", json=reached),
    )


@pytest.mark.ci
async def test_s23_final_answers_are_given_without_a_controller_but_not_by_a_replaced_leader(cluster, monkeypatch):
    old, client = cluster.old, await RawClient.connect(cluster.old.listener.port)
    first = batch(b"a", producer_id=7, producer_epoch=0, base_sequence=0)
    assert produced(await client.ask(ApiKey.PRODUCE, produce(cluster.replica.key[0], records=first))).error_code == 0
    await coordinator(client)
    assert await commit(client, 1) == ErrorCode.NONE
    producer = (await retried(lambda: old.node.transactions.init_producer(InitProducer("w", 600_000)))).producer
    await until(lambda: old.node.coordinators.schema_host.registry is not None)
    await until(lambda: old.node._session.is_up_to_date(old.node.clock.monotonic_ms()))

    lose_controller(old, monkeypatch)
    assert await kafka_refusals(old) == [
        *(ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.NONE),
        *[ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER] * 2,
        *[ErrorCode.NONE] * 2,
        *[ErrorCode.UNKNOWN_MEMBER_ID] * 3,
        ErrorCode.GROUP_ID_NOT_FOUND,
    ]
    assert await coordinator_refusals(old, producer) == [
        *(ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_TXN_STATE, ErrorCode.INVALID_PRODUCER_ID_MAPPING),
        *[ErrorCode.NONE] * 4,
    ]
    assert await http_statuses(cluster, old) == [416, 416, 412, 416, 409, 412, 200, 200, 404, 200]
    assert await outcomes_without_a_write(old) == [ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.NONE]

    await fence_unnoticed(cluster, monkeypatch)
    assert cluster.replica.is_leader
    assert not cluster.replica.may_be_replaced, "by its session nothing has happened"
    assert await kafka_refusals(old) == [ErrorCode.NOT_LEADER_OR_FOLLOWER] * 5 + [ErrorCode.NOT_COORDINATOR] * 5
    assert await coordinator_refusals(old, producer) == [ErrorCode.NOT_COORDINATOR] * 7
    assert await http_statuses(cluster, old) == [503] * 10
    assert await outcomes_without_a_write(old) == [ErrorCode.NOT_COORDINATOR] * 3


@pytest.mark.ci
async def test_requests_share_a_round_and_the_quorum_confirms_when_a_replica_is_silent(cluster, monkeypatch):
    node, replica = cluster.old.node, cluster.replica
    rounds, pass_barrier = [], LeaderConfirmations._pass_barrier
    monkeypatch.setattr(LeaderConfirmations, "_pass_barrier", lambda own: rounds.append(own) or pass_barrier(own))
    monkeypatch.setattr("broker.leader_confirmations.BARRIER_WAIT_S", 30.0)
    assert await replica.is_confirmed()
    assert rounds == [], "the replicas are proof enough, so the quorum's log gets no entry"

    async def call(broker_id, question, call_for_real=node.calls.call):
        if broker_id == cluster.new.node.broker_id:
            raise RefusedError(ErrorCode.NETWORK_EXCEPTION, "it is not reachable")
        return await call_for_real(broker_id, question)

    monkeypatch.setattr(node.calls, "call", call)
    assert all(await asyncio.gather(*(replica.is_confirmed() for _ in range(100))))
    assert 1 <= len(rounds) < 10, "the hundred share a round, but followers that have just begun to fetch ask too"

    # The barrier brings the news of an election that no replica has reported.
    confirmation = replica.confirmation()
    monkeypatch.setattr(LeaderConfirmations, "_epoch_of", lambda *_: replica.leader_epoch + 1)
    assert not await confirmation

    lose_controller(cluster.old, monkeypatch)
    monkeypatch.setattr(LeaderConfirmations, "_epoch_of", lambda *_: replica.leader_epoch)
    assert not await replica.is_confirmed()

    alone = CreateTopicRequest(name="alone", replicas_assignments=((node.broker_id,),))
    topic_id = (await cluster.controller.node.admin(alone, timeout_s=30)).topic_id
    await until(lambda: topic_id in node.image.topics)
    assert node.replica(topic_id, 0).confirmation() is None, "no other broker could be elected"


async def test_a_replica_that_has_restarted_names_no_epoch_until_it_has_applied_its_own_registration():
    """Until then its image may lack an election that its previous process has acted on."""
    node, handlers = stand_in_node(broker_epoch=None), CallHandlers()
    LeaderConfirmations(node, None, SimpleNamespace(incoming=handlers))
    question = ListLeaderEpochs([(uuid4(), 0)])
    with pytest.raises(RefusedError, match="is starting"):
        await handlers.handle(question)
    node.broker_epoch = 7
    assert await handlers.handle(question) == [-1]
