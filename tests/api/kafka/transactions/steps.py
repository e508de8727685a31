"""The steps of a conversation: each sends a request and returns the answer as text.

A conversation has one name for its transactional id, its group and its topic of two partitions. Requests have the
newest version, and the producer id and epoch of the last answer, unless the step says `v=`, `producer=` or `epoch=`.
Producer ids are numbered as they appear: `p1`. `to=0,missing:1` are partitions of this topic and of another.
"""

import asyncio
from collections import Counter
from typing import Any

from tests.api.kafka.harness.messages import batch, fetch, fetched, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from wire.answer_errors import error_codes
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.add_partitions_to_txn import AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction
from wire.messages.create_topics import CreatableTopic
from wire.messages.describe_producers import DescribeProducersTopic
from wire.messages.join_group import JoinGroupRequestProtocol
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsTopic
from wire.messages.offset_commit import OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.offset_delete import OffsetDeleteRequestPartition, OffsetDeleteRequestTopic
from wire.messages.offset_fetch import OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics
from wire.messages.txn_offset_commit import TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic
from wire.messages.update_features import FeatureUpdateKey
from wire.messages.write_txn_markers import WritableTxnMarker, WritableTxnMarkerTopic
from wire.schema import Message

PASSING = {
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
}
"""Whether a client sees them depends on time, so the request is repeated."""
UNKNOWN_PRODUCER_ID = 987_654_321


def name_of(code: int) -> str:
    return ErrorCode(code).name if code else "ok"


def listed(texts) -> str:
    return ", ".join(sorted(texts)) or "nothing"


async def pause() -> None:
    await asyncio.sleep(0.02)  # sleeps: between two requests that ask for a state


class Steps:
    def __init__(self, client: RawClient, name: str) -> None:
        self._client = client
        self._name = name
        self._producer_ids = [UNKNOWN_PRODUCER_ID]
        self._epoch = 0
        self._sequences: Counter[tuple[int, ...]] = Counter()
        self._member_id = ""

    async def _send(self, key: ApiKey, version: int | None, request: Message) -> Any:
        while not PASSING.isdisjoint(error_codes(answer := await self._client.ask(key, request, version))):
            await pause()
        return answer

    async def _ask(self, key: ApiKey, version: int | None, /, *values: Any, **fields: Any) -> Any:
        return await self._send(key, version, API[key].request(*values, **fields))

    def _sender(self, txn=None, producer=-1, epoch=None) -> tuple[str, int, int]:
        """Transactional id, producer id and epoch; no broker has given out producer 0."""
        return self._name if txn is None else txn, self._producer_ids[producer], self._epoch if epoch is None else epoch

    def _producer(self, producer_id: int) -> str:
        if producer_id not in self._producer_ids:
            self._producer_ids.append(producer_id)
        return f"p{self._producer_ids.index(producer_id)}"

    def _adopt(self, answer: Any) -> str:
        if answer.error_code or answer.producer_id < 0:
            assert (answer.producer_id, answer.producer_epoch) == (-1, -1), answer
            return name_of(answer.error_code)
        self._epoch = answer.producer_epoch
        return f"{self._producer(answer.producer_id)} epoch {self._epoch}"

    def _topics(self, to) -> list[tuple[str, list[int]]]:
        topics: dict[str, list[int]] = {}
        for one in filter(None, str(to).split(",")):
            name, _, index = one.rpartition(":")
            topics.setdefault(name or self._name, []).append(int(index))
        return list(topics.items())

    def _partition(self, topic: str, index: int) -> str:
        return str(index) if topic == self._name else f"{topic}:{index}"

    def _codes(self, topics) -> str:
        return listed(
            f"{self._partition(topic.name, one.partition_index)} {name_of(one.error_code)}"
            for topic in topics
            for one in topic.partitions
        )

    async def prepare(self) -> None:
        """Create the topic, and wait until the one broker coordinates all groups and transactions."""
        assert await self.create_topic() == "ok"
        for kind in (0, 1):
            await self.find(kind=kind)
        await self.offsets()
        await self.describe()
        await self.search()

    # -- the producer

    async def find(self, v=6, kind=1, **sender):
        key, _, _ = self._sender(**sender)
        answer = await self._ask(ApiKey.FIND_COORDINATOR, v, key=key, key_type=kind, coordinator_keys=[key])
        (found,) = answer.coordinators or [answer]
        return f"{name_of(found.error_code)}, broker {found.node_id}"

    async def init(self, v=None, timeout_ms=600_000, until_epoch=-1, **sender):
        """As a new instance, unless an epoch is given; again and again if `until_epoch` is."""
        txn, *current = self._sender(**sender)
        while True:
            answer = await self._ask(ApiKey.INIT_PRODUCER_ID, v, txn, timeout_ms, *current * ("epoch" in sender))
            if answer.error_code or answer.producer_epoch >= until_epoch:
                return self._adopt(answer)

    async def add(self, v=3, to=0, verify=0, **sender):
        topics = [AddPartitionsToTxnTopic(*one) for one in self._topics(to)]
        transaction = AddPartitionsToTxnTransaction(*self._sender(**sender), bool(verify), topics)
        answer = await self._ask(ApiKey.ADD_PARTITIONS_TO_TXN, v, [transaction], *self._sender(**sender), topics)
        results = answer.results_by_transaction[0].topic_results if v >= 4 else answer.results_by_topic_v3_and_below
        return listed(
            f"{self._partition(topic.name, one.partition_index)} {name_of(one.partition_error_code)}"
            for topic in results
            for one in topic.results_by_partition
        )

    async def produce(self, v, to=0, sequence=None, outside=0, **sender):
        """`outside`: as an idempotent producer. `txn=null`: a batch of a transaction in a request without an id."""
        txn, producer_id, epoch = self._sender(**sender)
        key = (producer_id, epoch, to)
        sequence = self._sequences[key] if sequence is None else sequence
        records = batch(
            b"1", producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence, is_transactional=not outside
        )
        named = None if outside or txn == "null" else txn
        request = produce(self._name, records=records, partition=to, transactional_id=named)
        answer = produced(await self._send(ApiKey.PRODUCE, v, request))
        if answer.error_code:
            return name_of(answer.error_code)
        self._sequences[key] = max(self._sequences[key], sequence + 1)
        return f"offset {answer.base_offset}"

    async def commit(self, v, **sender):
        return await self._end(v, sender, committed=True)

    async def abort(self, v, **sender):
        return await self._end(v, sender, committed=False)

    async def _end(self, version, sender, *, committed):
        text = self._adopt(await self._ask(ApiKey.END_TXN, version, *self._sender(**sender), committed))
        await self.describe()
        return text

    # -- the group

    async def add_offsets(self, v=None, **sender):
        return name_of((await self._ask(ApiKey.ADD_OFFSETS_TO_TXN, v, *self._sender(**sender), self._name)).error_code)

    async def send_offset(
        self, v, offset=1, to=0, *, group=None, generation=-1, member="", instance=None, metadata_bytes=0, **sender
    ):
        txn, *producer = self._sender(**sender)
        topics = [
            TxnOffsetCommitRequestTopic(
                name,
                partitions=[
                    TxnOffsetCommitRequestPartition(index, offset, 0, "m" * metadata_bytes) for index in indexes
                ],
            )
            for name, indexes in self._topics(to)
        ]
        membership = (generation, self._member_id if member == "joined" else member, instance)
        group = self._name if group is None else group
        return self._codes(
            (await self._ask(ApiKey.TXN_OFFSET_COMMIT, v, txn, group, *producer, *membership, topics)).topics
        )

    async def commit_offset(self, offset):
        topics = [OffsetCommitRequestTopic(self._name, partitions=[OffsetCommitRequestPartition(0, offset)])]
        return self._codes((await self._ask(ApiKey.OFFSET_COMMIT, 9, self._name, topics=topics)).topics)

    async def offsets(self, v=9, stable=1, every=0):
        topics = None if every else [OffsetFetchRequestTopic(self._name, [0, 1])]
        group = OffsetFetchRequestGroup(
            self._name, topics=None if every else [OffsetFetchRequestTopics(self._name, partition_indexes=[0, 1])]
        )
        answer = await self._ask(ApiKey.OFFSET_FETCH, v, self._name, topics, [group], require_stable=bool(stable))
        (found,) = answer.groups or [answer]
        return listed(
            f"{one.partition_index} at {one.committed_offset} {name_of(one.error_code)}".removesuffix(" ok")
            for topic in found.topics
            for one in topic.partitions
        )

    async def join(self):
        """As the static member `a`."""
        protocols = [JoinGroupRequestProtocol("any")]
        answer = await self._ask(
            ApiKey.JOIN_GROUP, 5, self._name, 600_000, 600_000, self._member_id, "a", "any", protocols
        )
        self._member_id = answer.member_id
        return f"generation {answer.generation_id}"

    async def sync(self, generation):
        return name_of((await self._ask(ApiKey.SYNC_GROUP, 3, self._name, generation, self._member_id, "a")).error_code)

    async def delete_offset(self):
        topics = [OffsetDeleteRequestTopic(self._name, [OffsetDeleteRequestPartition(0)])]
        answer = await self._ask(ApiKey.OFFSET_DELETE, 0, self._name, topics)
        return name_of(answer.error_code) if answer.error_code else self._codes(answer.topics)

    async def delete_group(self):
        return name_of((await self._ask(ApiKey.DELETE_GROUPS, 2, [self._name])).results[0].error_code)

    # -- the reader

    async def read(self, to=0, offset=0):
        request = fetch(self._name, offset, partition=to, isolation_level=1)
        data = fetched(await self._send(ApiKey.FETCH, 12, request))
        if data.error_code:
            return name_of(data.error_code)
        aborted = listed(
            f"{self._producer(one.producer_id)} from {one.first_offset}" for one in data.aborted_transactions or ()
        )
        return f"stable {data.last_stable_offset} of {data.high_watermark}, aborted {aborted}"

    async def latest(self, isolation=1):
        topics = [ListOffsetsTopic(self._name, [ListOffsetsPartition(0, timestamp=-1)])]
        answer = await self._ask(ApiKey.LIST_OFFSETS, 7, -1, isolation, topics)
        return f"offset {answer.topics[0].partitions[0].offset}"

    # -- the operator

    async def create_topic(self):
        answer = await self._ask(ApiKey.CREATE_TOPICS, 7, [CreatableTopic(self._name, 2, 1)], 30_000)
        while not all([(await self.read(index)).startswith("stable") for index in (0, 1)]):
            await pause()
        return name_of(answer.topics[0].error_code)

    async def delete_topic(self):
        answer = await self._ask(ApiKey.DELETE_TOPICS, 5, topic_names=[self._name], timeout_ms=30_000)
        while await self.read() != "UNKNOWN_TOPIC_OR_PARTITION":
            await pause()
        return name_of(answer.responses[0].error_code)

    async def describe(self, until="", **sender):
        """When no marker is on its way, and the state is `until`."""
        txn, _, _ = self._sender(**sender)
        while True:
            (one,) = (await self._ask(ApiKey.DESCRIBE_TRANSACTIONS, 0, [txn])).transaction_states
            if one.error_code:
                return name_of(one.error_code)
            if one.transaction_state.startswith(until) and not one.transaction_state.startswith("Prepare"):
                break
            await pause()
        partitions = listed(self._partition(topic.topic, index) for topic in one.topics for index in topic.partitions)
        return (
            f"{one.transaction_state}, {self._producer(one.producer_id)} epoch {one.producer_epoch}, "
            f"{one.transaction_timeout_ms} ms, {'not ' * (one.transaction_start_time_ms < 0)}started, in {partitions}"
        )

    async def search(self, v=None, states="", producer=None, duration_ms=-1, pattern=None):
        """What ListTransactions has about this conversation's id."""
        producer_ids = [] if producer is None else [self._producer_ids[producer]]
        answer = await self._ask(
            ApiKey.LIST_TRANSACTIONS, v, states.replace(",", " ").split(), producer_ids, duration_ms, pattern
        )
        if answer.error_code:
            return name_of(answer.error_code)
        found = [
            f"{self._producer(one.producer_id)} {one.transaction_state}"
            for one in answer.transaction_states
            if one.transactional_id == self._name
        ]
        return listed([*found, *(f"unknown {state}" for state in answer.unknown_state_filters)])

    async def producers(self):
        answer = await self._ask(ApiKey.DESCRIBE_PRODUCERS, 0, [DescribeProducersTopic(self._name, [0])])
        return listed(
            f"{self._producer(one.producer_id)} epoch {one.producer_epoch}, sequence {one.last_sequence}, "
            f"coordinator {one.coordinator_epoch}, open from {one.current_txn_start_offset}"
            for one in answer.topics[0].partitions[0].active_producers
        )

    async def marker(self, v=None, to=0, commit=0, coordinator=0, level=0, **sender):
        _, *producer = self._sender(**sender)
        topics = [WritableTxnMarkerTopic(*one) for one in self._topics(to)]
        answer = await self._ask(
            ApiKey.WRITE_TXN_MARKERS, v, [WritableTxnMarker(*producer, bool(commit), topics, coordinator, level)]
        )
        return self._codes(topic for one in answer.markers for topic in one.topics)

    async def feature(self, level, v=None, kind=1, validate=0):
        """Set `transaction.version`; `kind` 1 is an upgrade, 2 and 3 are downgrades."""
        update = FeatureUpdateKey("transaction.version", level, kind != 1, kind)
        answer = await self._ask(ApiKey.UPDATE_FEATURES, v, 30_000, [update], bool(validate))
        while not (answer.error_code or validate) and not (await self.features()).endswith(str(level or "nothing")):
            await pause()
        return name_of(answer.error_code)

    async def features(self, v=None):
        answer = await self._ask(ApiKey.API_VERSIONS, v, "test", "1")
        supported, finalized = (
            [one for one in some if one.name == "transaction.version"]
            for some in (answer.supported_features, answer.finalized_features)
        )
        return (
            f"supported {listed(f'{one.min_version}-{one.max_version}' for one in supported)}, "
            f"finalized {listed(f'{one.min_version_level}-{one.max_version_level}' for one in finalized)}"
        )
