"""What the conversations with one open Kafka cannot show: order, rights, several nodes, and Kraft's own refusals."""

import pytest
from structlog.testing import capture_logs

from broker.transactions.transaction import HTTP_ID_PREFIX
from metadata.access.acls import Operation, ResourceType
from metadata.requests import ElectLeadersRequest, PartitionName
from tests.api.kafka.harness.messages import batch, produce
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, coordinate, set_acls
from tests.api.kafka.transactions.conversation import KRAFT_SETTINGS
from tests.api.kafka.transactions.steps import Steps
from tests.clusters import RealCluster
from tests.waiting import until
from wire.answer_errors import error_codes
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from wire.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
)
from wire.messages.describe_transactions import DescribeTransactionsRequest
from wire.messages.end_txn import EndTxnRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)

PARTITION = [AddPartitionsToTxnTopic("t", [0])]
OFFSET = [TxnOffsetCommitRequestTopic("t", partitions=[TxnOffsetCommitRequestPartition(0, 7)])]


@pytest.fixture
async def cluster(tmp_path):
    async with RealCluster(tmp_path, settings=KRAFT_SETTINGS) as made:
        yield made


async def prepared(client: RawClient, name: str = "t") -> Steps:
    steps = Steps(client, name)
    await steps.prepare()
    return steps


async def codes_of_a_transaction(steps: Steps) -> set[str]:
    answers = [await steps.init(), await steps.add(), await steps.add(v=5), await steps.add_offsets()]
    answers += [await steps.send_offset(v=5), await steps.commit(v=5)]
    return {answer.removeprefix("0 ") for answer in answers}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("announces", [True, False])
async def test_a_transaction_that_is_sent_without_waiting_takes_effect_in_its_order(cluster, client, announces):
    steps = await prepared(client)
    await steps.init()
    producer = cluster.running_nodes[0].transactions.describe("t").producer
    records = batch(b"1", producer_id=producer.producer_id, producer_epoch=0, base_sequence=0, is_transactional=True)
    announcements = [
        (ApiKey.ADD_PARTITIONS_TO_TXN, AddPartitionsToTxnRequest([], "t", *producer, PARTITION), 3),
        (ApiKey.ADD_OFFSETS_TO_TXN, AddOffsetsToTxnRequest("t", *producer, "t"), 3),
    ]
    requests = [
        *announcements * announces,
        (ApiKey.PRODUCE, produce("t", records=records, transactional_id="t"), 11 if announces else 12),
        (ApiKey.TXN_OFFSET_COMMIT, TxnOffsetCommitRequest("t", "t", *producer, topics=OFFSET), 4 if announces else 5),
        (ApiKey.END_TXN, EndTxnRequest("t", *producer, committed=True), 4 if announces else 5),
        (ApiKey.DESCRIBE_TRANSACTIONS, DescribeTransactionsRequest(["t"]), 0),
    ]
    for request in requests:
        client.send(*request)
    answers = [await client.answer() for _ in requests]
    assert [code for answer in answers for code in error_codes(answer)] == []
    assert answers[-1].transaction_states[0].transaction_state.endswith("Commit")
    await steps.describe()
    assert (await steps.read(), await steps.offsets()) == ("stable 2 of 2, aborted nothing", "0 at 7, 1 at -1")


async def test_each_transaction_of_a_brokers_request_has_its_own_result(cluster, client):
    await (await prepared(client)).init()
    producer = cluster.running_nodes[0].transactions.describe("t").producer
    transactions = [AddPartitionsToTxnTransaction(name, *producer, topics=PARTITION) for name in ("other", "t")]
    answer = await client.ask(ApiKey.ADD_PARTITIONS_TO_TXN, AddPartitionsToTxnRequest(transactions))
    found = {one.transactional_id: error_codes(one) for one in answer.results_by_transaction}
    assert found == {"other": [ErrorCode.INVALID_PRODUCER_ID_MAPPING], "t": []}


async def test_offsets_can_be_added_before_any_group_exists(client):
    steps = Steps(client, "t")
    await steps.find()
    await steps.init()
    assert await steps.add_offsets() == "ok"
    assert (await steps.describe()).endswith("in __consumer_offsets:0")


async def test_the_oldest_clients_get_no_code_that_says_loading(cluster, client):
    """The group's coordinator cannot verify the offsets, since no broker coordinates transactions yet."""
    await cluster.create("t")
    await coordinate(cluster.running_nodes[0])
    request = TxnOffsetCommitRequest("t", "t", topics=OFFSET)
    for version, code in ((1, ErrorCode.COORDINATOR_NOT_AVAILABLE), (2, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)):
        assert error_codes(await client.ask(ApiKey.TXN_OFFSET_COMMIT, request, version)) == [code]


async def test_clients_cannot_use_the_ids_of_nodes(client):
    steps = await prepared(client, f"{HTTP_ID_PREFIX}node.1.0")
    assert await codes_of_a_transaction(steps) == {"TRANSACTIONAL_ID_AUTHORIZATION_FAILED"}
    assert await steps.describe() == "TRANSACTIONAL_ID_NOT_FOUND", "operators may look"


async def test_a_marker_is_audited_and_needs_a_producer_and_a_log_that_can_have_it(client):
    steps = await prepared(client)
    await steps.init()
    refused = "__transaction_state:0 INVALID_TOPIC_EXCEPTION"
    assert await steps.marker(to="__transaction_state:0") == refused
    assert await steps.add(v=5, to="__transaction_state:0") == refused
    assert await steps.marker(epoch=-1) == "0 INVALID_REQUEST"
    with capture_logs() as events:
        assert await steps.marker() == "0 ok"
    (event,) = [one for one in events if one["event"] == "administrative change"]
    assert (event["change"], event["partitions"], event["outcome"]) == ("write abort marker", ["t-0"], "done")
    assert await steps.read() == "stable 1 of 1, aborted nothing"


async def test_a_forbidden_topic_is_neither_added_nor_shown(tmp_path):
    async with RealCluster(tmp_path, settings=[*KRAFT_SETTINGS, *CLOSED]) as cluster:
        node, listener = cluster.running_nodes[0], cluster.nodes[0].listener
        await prepared(await connect_as(listener, "root"))
        await cluster.create("secret")
        own = [
            allow("alice", Operation.ALL, kind, "t")
            for kind in (ResourceType.TRANSACTIONAL_ID, ResourceType.TOPIC, ResourceType.GROUP)
        ]
        await set_acls(node, *own)
        alice = Steps(await connect_as(listener, "alice"), "t")
        await alice.init()
        assert await alice.add(to="0,secret:0") == "0 OPERATION_NOT_ATTEMPTED, secret:0 TOPIC_AUTHORIZATION_FAILED"
        assert (await alice.describe()).startswith("Empty")
        assert await alice.send_offset(v=5, to="0,secret:0") == "0 ok, secret:0 TOPIC_AUTHORIZATION_FAILED"
        await set_acls(node, *own, allow("alice", Operation.CLUSTER_ACTION, ResourceType.CLUSTER))
        assert await alice.add(v=5, to="0,secret:0") == "0 ok, secret:0 ok"
        assert (await alice.describe()).endswith(", in 0")
        assert await alice.marker() == "0 ok"


@pytest.mark.ci
async def test_another_broker_sends_clients_to_the_coordinator_and_the_leader(tmp_path):
    async with RealCluster(tmp_path, size=3, settings=KRAFT_SETTINGS) as cluster:
        topic = await cluster.create("t", replicas=3)
        clients = {node_id: await RawClient.connect(one.listener.port) for node_id, one in cluster.members.items()}
        (found,) = {await Steps(client, "t").find() for client in clients.values()}
        coordinator_id = int(found.removeprefix("ok, broker "))
        assert await Steps(clients[coordinator_id], "t").init() == "p1 epoch 0"
        other = clients[coordinator_id % 3 + 1]
        for request in (
            (ApiKey.INIT_PRODUCER_ID, InitProducerIdRequest("t", 60_000)),
            (ApiKey.ADD_PARTITIONS_TO_TXN, AddPartitionsToTxnRequest([], "t", 0, 0, PARTITION), 3),
            (ApiKey.END_TXN, EndTxnRequest("t")),
            (ApiKey.DESCRIBE_TRANSACTIONS, DescribeTransactionsRequest(["t"])),
        ):
            assert error_codes(await other.ask(*request)) == [ErrorCode.NOT_COORDINATOR]
        assert await Steps(other, "t").search() == "nothing"
        follower = clients[cluster.leader(topic).node.broker_id % 3 + 1]
        assert await Steps(follower, "t").marker() == "0 NOT_LEADER_OR_FOLLOWER"


@pytest.mark.ci
async def test_markers_that_are_written_in_steps_reach_every_partition(client, monkeypatch):
    monkeypatch.setattr("broker.transactions.participant.MARKERS_AT_ONCE", 1)
    steps = await prepared(client)
    await steps.init()
    for partition in range(2):
        await steps.produce(12, to=partition)
    await steps.commit(5)
    await steps.describe(until="CompleteCommit")
    assert [await steps.read(to=partition) for partition in range(2)] == ["stable 2 of 2, aborted nothing"] * 2


@pytest.mark.ci
async def test_t4_a_fenced_producer_is_told_so_at_once_by_a_leader_that_has_moved_away_and_back(tmp_path):
    async with RealCluster(tmp_path, size=3, settings=KRAFT_SETTINGS) as cluster:
        topic = await cluster.create("t", replicas=3)
        clients = {node_id: await RawClient.connect(one.listener.port) for node_id, one in cluster.members.items()}
        coordinator_id = int((await Steps(clients[1], "t").find()).removeprefix("ok, broker "))

        async def elect(node_id):
            wanted = ElectLeadersRequest(
                election="DESIGNATED", partitions=(PartitionName(name="t", partition=0),), leader=node_id
            )
            await cluster.members[node_id].node.admin(wanted, timeout_s=30)
            await until(lambda: cluster.members[node_id].node.replica(topic.topic_id, 0).knows_high_watermark)

        await elect(coordinator_id)
        steps = Steps(clients[coordinator_id], "t")
        assert [await steps.init(), await steps.add(), await steps.produce(v=9)] == ["p1 epoch 0", "0 ok", "offset 0"]
        await elect(coordinator_id % 3 + 1)
        assert await steps.init() == "p1 epoch 2"
        await elect(coordinator_id)
        assert await steps.produce(v=9, epoch=0, sequence=1) == "INVALID_PRODUCER_EPOCH"
