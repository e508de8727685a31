"""Kafka's own `kafka-transactions`, and its readers of `__transaction_state`, at three nodes."""

import asyncio
import json
import subprocess

import pytest

from broker.replication.replica import ACKS_ALL
from tests.api.http.harness.open_transactions import Transactions
from tests.broker.nodes import LONG_TIMEOUTS
from tests.clients.installation import MissingError, environment_of, java_tools
from tests.clusters import RealCluster
from tests.waiting import until
from wire.record_batch import build_batch

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
SETTINGS = [*LONG_TIMEOUTS, "transaction.state.log.num.partitions=1", "default.replication.factor=3"]
PARTITION_OPTIONS = ("--topic", "t", "--partition", "0")


@pytest.fixture
def tool():
    try:
        java = java_tools()
    except MissingError as error:
        pytest.skip(str(error))

    def call(name, options):
        command = [*java, f"org.apache.kafka.tools.{name}", *options]
        ended = subprocess.run(
            command, capture_output=True, env=environment_of("java"), check=False, timeout=120, text=True
        )
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    return lambda name, *options: asyncio.to_thread(call, name, options)


@pytest.fixture
async def transactions(tool, tmp_path):
    async with RealCluster(tmp_path, 3, SETTINGS) as cluster:
        await cluster.create("t", 1, 3)
        yield await Transactions(cluster).start()


async def test_kafka_transactions_finds_and_ends_an_orphan_and_an_ongoing_one(tool, transactions):
    async def table(*options, columns=()):
        out = await tool("TransactionsCommand", "--bootstrap-server", transactions.cluster.bootstrap, *options)
        lines = [[cell.strip() for cell in line.split("\t")] for line in out.splitlines() if "\t" in line]
        return sorted([line[lines[0].index(column)] for column in columns] for line in lines[1:])

    replica = transactions.replica("t")
    old = [(None, b"", (), transactions.node.machine.clock.wall_ms() - 3_600_000)]
    orphan = build_batch(old, producer_id=4242, producer_epoch=3, base_sequence=0, is_transactional=True)
    replica.append_now(orphan, acks=ACKS_ALL, in_transaction=True)
    producer_id = str((await transactions.begin("billing", "t")).producer_id)

    assert await table("list", columns=("TransactionalId", "TransactionState")) == [["billing", "Ongoing"]]
    assert await table(
        "describe", "--transactional-id", "billing", columns=("ProducerId", "TransactionTimeoutMs", "TopicPartitions")
    ) == [[producer_id, "600000", "t-0"]]
    assert await table(
        "describe-producers", *PARTITION_OPTIONS, columns=("CurrentTransactionStartOffset", "ProducerId")
    ) == [["0", "4242"], ["1", producer_id]]
    for where in (("--broker-id", "2"), ("--topic", "t", "--max-transaction-timeout", "0")):
        assert await table("find-hanging", *where, columns=("ProducerId", "StartOffset")) == [["4242", "0"]]
    await table("abort", *PARTITION_OPTIONS, "--start-offset", "0")
    assert replica.last_stable_offset == 1
    await table("forceTerminateTransaction", "--transactionalId", "billing")
    await until(lambda: replica.last_stable_offset == 4)
    assert len(replica.log.aborted_transactions(0, 4)) == 2


async def test_kafkas_formatter_and_decoder_read_the_coordinators_log(tool, transactions, tmp_path):
    await transactions.commit("billing", await transactions.begin("billing", "t"))
    log = transactions.replica("__transaction_state").log
    consumed = await tool(
        "consumer.ConsoleConsumer",
        *("--bootstrap-server", transactions.cluster.bootstrap, "--topic", "__transaction_state", "--partition", "0"),
        *("--offset", "earliest", "--max-messages", str(log.log_end_offset)),
        *("--formatter", "org.apache.kafka.tools.consumer.TransactionLogMessageFormatter"),
    )
    records = json.loads("[" + consumed[consumed.index('{"key"') :].replace("}{", "},{") + "]")
    assert {one["key"]["data"]["transactionalId"] for one in records} == {"billing"}
    values = [one["value"]["data"] for one in records]
    assert list(dict.fromkeys(one["transactionStatus"] for one in values)) == [
        "Empty",
        "Ongoing",
        "PrepareCommit",
        "CompleteCommit",
    ]
    assert values[-2]["transactionPartitions"] == [{"topic": "t", "partitionIds": [0]}]

    file = next(tmp_path.rglob("__transaction_state-0*/*.log"))
    dumped = await tool("DumpLogSegments", "--transaction-log-decoder", "--files", str(file))
    payloads = [line.partition("payload: ")[2] for line in dumped.splitlines() if "payload: " in line]
    assert [json.loads(one)["data"] for one in payloads] == values
