"""A transactional producer that makes its calls to whole nodes step by step."""

from contextlib import closing

from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.replication.fetched import visible_batches
from broker.transactions.calls import (
    AddPartitions,
    AwaitEnd,
    EndTransaction,
    InitProducer,
)
from broker.transactions.transaction import TransactionPartition
from tests.api.kafka.harness.raw_client import RawClient
from tests.broker.transactions.retries import retried
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import build_batch

T0 = TopicPartition("t", 0)


class Writer:
    """A producer with the transactional id `w`, which writes to the topic `t`."""

    def __init__(self, cluster, topic):
        self.cluster, self.topic = cluster, topic
        self.producer = None

    @property
    def node(self):
        return self.cluster.running_nodes[0]

    async def ask(self, call):
        return await retried(lambda: self.node.transactions.call_coordinator("w", call))

    async def start(self, timeout_ms=600_000):
        await retried(self.node.transactions.make_topic)
        self.producer = (await self.ask(InitProducer("w", timeout_ms))).producer
        return self

    async def add(self):
        await self.ask(AddPartitions("w", self.producer, (TransactionPartition("t", 0, self.topic.topic_id),)))

    def request(self, value, sequence=0, partition=0):
        producer_id, epoch = self.producer
        batch = build_batch(
            [(None, value, (), self.node.machine.clock.wall_ms())],
            producer_id=producer_id,
            producer_epoch=epoch,
            base_sequence=sequence,
            is_transactional=True,
        )
        data = TopicProduceData("t", partition_data=[PartitionProduceData(partition, batch)])
        return ProduceRequest("w", -1, 30_000, [data])

    async def send(self, value, partition=0):
        client = await RawClient.connect(self.cluster.leader(self.topic, partition).clients.port)

        async def attempt():
            if code := await produce(client, self.request(value, 0, partition), 12):
                raise RefusedError(ErrorCode.NETWORK_EXCEPTION if code is ErrorCode.NOT_ENOUGH_REPLICAS else code, "")

        with closing(client):
            await retried(attempt)

    async def commit_offset(self, offset):
        await retried(self.node.groups.make_topic)
        commit = OffsetsToCommit("g", "", None, -1, {T0: CommittedOffset(offset)})
        codes = await retried(lambda: self.node.participant.commit_offsets("w", self.producer, commit, adds=True))
        assert codes == {T0: ErrorCode.NONE}

    async def offset(self):
        """The group's committed offset, and whether a transaction may change it."""

        async def attempt():
            core = self.node.groups.shard("g").core
            found = core.offsets.committed("g").get(T0)
            return found and found.offset, T0 in core.offsets.unstable_partitions("g")

        return await retried(attempt)

    async def end(self, *, commits, raises_epoch=True):
        asked = EndTransaction(transactional_id="w", producer=self.producer, commits=commits, raises_epoch=raises_epoch)
        self.producer = await self.ask(asked)
        return await self.ask(AwaitEnd("w"))

    def replica(self, partition=0):
        return self.cluster.leader(self.topic, partition).node.replica(self.topic.topic_id, partition)

    def visible(self, partition=0):
        fetched = self.replica(partition).fetch_now(0, max_bytes=1 << 20, committed_only=True)
        return [record.value for batch in visible_batches(fetched) for record in batch.records()]

    async def restart(self):
        await self.cluster.members[1].stop()
        started = await self.cluster.start_node(1)
        await until(lambda: started.is_ready)


async def produce(client, request, version):
    answer = await client.ask(ApiKey.PRODUCE, request, version)
    return ErrorCode(answer.responses[0].partition_responses[0].error_code)
