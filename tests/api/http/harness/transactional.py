"""Real nodes for tests of transactions over HTTP: atomic batches, instances, and transactions that stay open."""

import contextlib

from api.http.atomic.transactional_ids import TransactionalId
from broker.appends.in_transaction import append_all
from broker.appends.retries import Retries
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.transactions.calls import AddPartitions, EndTransaction
from broker.transactions.transaction import TransactionPartition
from tests.api.http.harness.real_groups import C, GroupApi, group_cluster
from wire.record_batch import build_batch

BATCH = f"{C}/records:batch"
LONG_TIMEOUTS = {"transaction_timeout": 120_000, "timeout": 120_000}
"""A second attempt on a busy machine would have other offsets."""


def entry(topic, value, **more):
    return {"topic_name": topic, "value": {"type": "STRING", "data": value}, **more}


def consumed(topic, start, end, instance="i"):
    """Of the group that is named as its topic."""
    partitions = [{"topic_name": topic, "partition_id": 0, "from": start, "to": end}]
    return {"consumer_group_id": topic, "instance_id": instance, "partitions": partitions}


def refusal(answer):
    return answer.status, answer.body.get("error_code"), answer.body.get("outcome")


class OpenTransaction:
    """One of another producer, for partition 0 of a topic."""

    def __init__(self, node, topic, name):
        self.node, self.topic = node, topic
        self.id, self.retries = TransactionalId(node, name), Retries(lambda: False, node.leader_changes)

    async def begin(self, values):
        """Each value is a record batch."""
        await self.retries.run(self.node.transactions.make_topic)
        await self.id.initialize(600_000, self.retries)
        named = TransactionPartition(self.topic, 0, self.node.image.topic(self.topic).topic_id)
        await self.id.ask(AddPartitions(self.id.name, self.id.producer, (named,)), self.retries)
        now_ms = self.node.machine.clock.wall_ms()
        if data := b"".join(build_batch([(None, value.encode(), (), now_ms)]) for value in values):
            await append_all(self.node, self.id.name, self.id.producer, {named: data}, self.retries)

    async def end(self, *, commits):
        call = EndTransaction(
            transactional_id=self.id.name, producer=self.id.producer, commits=commits, raises_epoch=True
        )
        await self.id.ask(call, self.retries)
        await self.id.look_up(self.retries)


class TransactionApi(GroupApi):
    async def atomic(self, *entries, node=1, query=LONG_TIMEOUTS, headers=None, **fields):
        body = {"atomic": True, "entries": entries, **fields}
        return await self("POST", BATCH, json=body, node=node, params=query, headers=headers)

    async def open(self, topic, *values, name=None, offset=None):
        """`offset` is pending for the group that is named as the topic."""
        made = OpenTransaction(self.cluster.running_nodes[0], topic, name or topic)
        await made.begin(values)
        if offset is not None:
            commit = OffsetsToCommit(topic, "", None, -1, {TopicPartition(topic, 0): CommittedOffset(offset)})
            participant = self.cluster.members[self.coordinator(topic)].node.participant
            await made.retries.run(
                lambda: participant.commit_offsets(made.id.name, made.id.producer, commit, adds=True)
            )
        return made

    async def abort(self, topic, *values):
        await (await self.open(topic, *values)).end(commits=False)

    async def instance(self, topic, name="i", *, subscribes=False, settings=None, **options):
        """Its path; it reads partition 0 in the group that is named as the topic."""
        body = {"name": name, "auto.offset.reset": "earliest", **(settings or {})}
        assert (await self("POST", f"/consumers/{topic}", json=body, **options)).status == 200
        path = f"/consumers/{topic}/instances/{name}"
        if subscribes:
            answer = await self("POST", f"{path}/subscription", json={"topics": [topic]}, **options)
        else:
            partitions = [{"topic": topic, "partition": 0}]
            answer = await self("POST", f"{path}/assignments", json={"partitions": partitions}, **options)
        assert answer.status == 204, answer
        return path

    async def poll(self, path, **query):
        """The values by offset."""
        answer = await self("GET", f"{path}/records", params={"format": "string", "timeout": 60_000, **query})
        assert answer.status == 200, answer
        parts = answer.body["partition_data_list"]
        return {record["offset"]: record["value"]["data"] for part in parts for record in part["records"]}


@contextlib.asynccontextmanager
async def transaction_cluster(folder, *, size=3, settings=()):
    settings = [f"transaction.state.log.replication.factor={size}", "group.initial.rebalance.delay.ms=0", *settings]
    async with group_cluster(folder, size=size, settings=settings) as api:
        yield TransactionApi(api.cluster)
