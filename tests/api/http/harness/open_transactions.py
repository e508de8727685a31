"""Open transactions on real nodes, for tests of what operators see and do."""

from broker.producer import Producer
from broker.replication.replica import ACKS_ALL
from broker.transactions import hanging, orphans, search
from broker.transactions.calls import AddPartitions, AwaitEnd, EndTransaction, InitProducer
from broker.transactions.transaction import TransactionPartition
from tests.broker.transactions.retries import retried
from tests.waiting import until
from wire.record_batch import build_batch

UNKNOWN_PRODUCER = Producer(4242, 3)
"""No coordinator knows it."""


def hang_at_once(monkeypatch):
    """A trouble counts at the first check, which the test makes; a busy machine makes no broker count as away."""
    monkeypatch.setattr(hanging, "SUSPECT_MS", 0)
    monkeypatch.setattr(hanging, "LASTING_MS", 0)
    monkeypatch.setattr(hanging, "CHECK_INTERVAL_S", 3600)
    monkeypatch.setattr(search, "ANSWER_WAIT_S", 60)
    monkeypatch.setattr(orphans, "BARRIER_WAIT_S", 60)


class Transactions:
    def __init__(self, cluster):
        self.cluster = cluster

    @property
    def node(self):
        return self.cluster.running_nodes[0]

    async def start(self):
        """Wait until all coordinators answer."""
        await retried(self.node.transactions.make_topic)
        nodes, shards = self.cluster.running_nodes, self.node.transactions.settings.topic_partitions
        await until(lambda: all(node.transactions.has_topic for node in nodes))
        await until(lambda: shards == sum(len([*node.coordinators.transaction_search.shards()]) for node in nodes))
        return self

    async def ask(self, call):
        return await retried(lambda: self.node.transactions.call_coordinator(call.transactional_id, call))

    async def init(self, name, timeout_ms=600_000):
        return (await self.ask(InitProducer(name, timeout_ms))).producer

    async def begin(self, name, topic, partition=0):
        producer = await self.init(name)
        named = TransactionPartition(topic, partition, self.node.image.topic(topic).topic_id)
        await self.ask(AddPartitions(name, producer, (named,)))
        await self.write(producer, topic, partition)
        return producer

    async def commit(self, name, producer, *, waits=True):
        await self.ask(EndTransaction(transactional_id=name, producer=producer, commits=True, raises_epoch=True))
        if waits:
            await self.ask(AwaitEnd(name))

    async def write(self, producer, topic, partition=0, sequence=0):
        """Append a record without the coordinator's word."""
        batch = build_batch(
            [(None, b"open", (), self.node.machine.clock.wall_ms())],
            producer_id=producer.producer_id,
            producer_epoch=producer.epoch,
            base_sequence=sequence,
            is_transactional=True,
        )
        replica = self.replica(topic, partition)
        offset = replica.append_now(batch, acks=ACKS_ALL, in_transaction=True).last_offset
        await until(lambda: replica.high_watermark > offset)

    def replica(self, name, partition=0):
        topic = self.node.image.topic(name)
        return self.cluster.leader(topic, partition).node.replica(topic.topic_id, partition)

    async def check(self):
        """Have every node look for hanging transactions; returns the causes."""
        for node in self.cluster.running_nodes:
            await node.coordinators.hanging_watch.check()
        return sorted(
            one.cause for node in self.cluster.running_nodes for one in node.coordinators.hanging_watch.summary
        )
