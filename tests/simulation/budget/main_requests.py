"""The requests that have a budget, as clients send them to a simulated cluster of three nodes.

Each function prepares its topic or group, and returns what sends the request once and checks the answer.
"""

import asyncio
import base64
import itertools
import json
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from api.http.protocol.media import JSON, RECORD_BATCH
from broker.groups.host import OFFSETS_TOPIC
from metadata.group_configs import SHARE_START
from metadata.image import Topic
from metadata.requests import AlterGroupConfigsRequest, ConfigChange, CreateTopicRequest
from tests.api.kafka.harness.messages import fetch, fetched, values
from tests.simulation.harness.clients.client_connection import PipelinedConnection, connect
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.process import http_port_of, port_of
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.find_coordinator import FindCoordinatorRequest
from wire.messages.heartbeat import HeartbeatRequest
from wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from wire.messages.offset_commit import OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.messages.sasl_authenticate import SaslAuthenticateRequest
from wire.messages.sasl_handshake import SaslHandshakeRequest
from wire.messages.share_acknowledge import AcknowledgementBatch, AcknowledgePartition, AcknowledgeTopic
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from wire.messages.sync_group import SyncGroupRequest
from wire.record_batch import build_batch
from wire.schema import Buffer

Send = Callable[[], Awaitable[object]]
VALUE: Final = b"x" * 100
STORED_RECORDS: Final = 200
ACCEPT: Final = 1
SETTLE_S: Final = 0.1
USER: Final = "alice"
PASSWORD: Final = "secret"
V3: Final = "/v3/clusters/-"


def login_port_of(node_id: int) -> int:
    return 9_700 + node_id


def _batch(records: int = 1, **producer: int) -> bytes:
    return bytes(build_batch([(None, VALUE, (), MACHINE_EPOCH_MS)] * records, **producer))


class JoiningConnection(PipelinedConnection):
    """Sends the requests of one loop iteration in one packet, so that the node reads them together."""

    def __init__(self) -> None:
        super().__init__()
        self._unsent: list[Buffer] = []

    def _write(self, transport: asyncio.Transport, buffers: list[Buffer]) -> None:
        if not self._unsent:
            asyncio.get_running_loop().call_soon(self._flush, transport)
        self._unsent += buffers

    def _flush(self, transport: asyncio.Transport) -> None:
        transport.write(b"".join(self._unsent))
        self._unsent.clear()


class Clients:
    """Makes the topics, groups and connections that the requests need."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.logs_in = False
        """Whether new connections log in as `USER`."""
        self._numbers = itertools.count()

    async def topic(self, *, partitions: int = 1, replicas: int = 3, configs: tuple[ConfigChange, ...] = ()) -> Topic:
        cluster, name = self.cluster, f"topic-{next(self._numbers)}"
        cluster.ask(
            1, CreateTopicRequest(name=name, partitions_count=partitions, replication_factor=replicas, configs=configs)
        )
        await cluster.until(lambda: cluster.processes[1].node.image.topic(name), "the topic is there", 10)
        await cluster.run_for(SETTLE_S)
        return cluster.processes[1].node.image.topic(name)

    async def filled_topic(self) -> Topic:
        """A topic of one partition, with a batch for each record."""
        topic = await self.topic()
        ask = await self.http(topic.partitions[0].leader)
        await ask(f"/topics/{topic.name}/partitions/0/records", _batch() * STORED_RECORDS)
        return topic

    async def queue(self) -> Topic:
        """A filled topic, which the share group of the same name takes from its start."""
        topic, start = await self.filled_topic(), ConfigChange(name=SHARE_START, value="earliest")
        self.cluster.ask(1, AlterGroupConfigsRequest(group_id=topic.name, changes=(start,)))
        await self.cluster.run_for(SETTLE_S)
        return topic

    async def kafka(self, node_id: int) -> Callable[..., Awaitable[Any]]:
        if not self.logs_in:
            return (await connect(port_of(node_id), JoiningConnection)).send
        ask = (await connect(login_port_of(node_id), JoiningConnection)).send
        await _succeed(ask, ApiKey.SASL_HANDSHAKE, 1, SaslHandshakeRequest("PLAIN"))
        await _succeed(ask, ApiKey.SASL_AUTHENTICATE, 2, SaslAuthenticateRequest(f"\0{USER}\0{PASSWORD}".encode()))
        return ask

    async def coordinator(self) -> Callable[..., Awaitable[Any]]:
        """A connection to the coordinator of all groups."""
        ask = await self.kafka(1)
        while (await ask(ApiKey.FIND_COORDINATOR, 3, FindCoordinatorRequest("any"))).error_code:
            await self.cluster.run_for(SETTLE_S)
        await self.cluster.run_for(SETTLE_S)
        return await self.kafka(self.cluster.processes[1].node.image.topic(OFFSETS_TOPIC).partitions[0].leader)

    async def write(
        self, ask: Callable[..., Any], topic: Topic, batches: dict[int, bytes], *, acks: int, version: int = 11
    ) -> None:
        data = [PartitionProduceData(partition, records) for partition, records in batches.items()]
        request = ProduceRequest(
            acks=acks, timeout_ms=1000, topic_data=[TopicProduceData(topic.name, partition_data=data)]
        )
        answer = await ask(ApiKey.PRODUCE, version, request)
        assert [part.error_code for part in answer.responses[0].partition_responses] == [0] * len(data), answer

    async def http(self, node_id: int) -> Callable[..., Awaitable[Any]]:
        """Connect, and return what sends a GET, or with a document or batches a POST, and returns the answer's JSON."""
        reader, writer = await asyncio.open_connection("127.0.0.1", http_port_of(node_id))

        async def ask(path: str, document: dict[str, Any] | bytes = b"") -> Any:
            is_json = isinstance(document, dict)
            body, kind = (json.dumps(document).encode(), JSON) if is_json else (document, RECORD_BATCH)
            head = f"{'POST' if body else 'GET'} {V3}{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}"
            if self.logs_in:
                head += "\r\nAuthorization: Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
            writer.write(f"{head}\r\nContent-Type: {kind}\r\n\r\n".encode() + body)
            answer = await reader.readuntil(b"\r\n\r\n")
            content = await reader.readexactly(int(answer.lower().partition(b"content-length:")[2].split()[0]))
            assert answer.startswith(b"HTTP/1.1 20"), (answer, content)
            return json.loads(content)

        return ask


async def produce(clients: Clients, *, acks: int, replicas: int, partitions: int = 1, records: int = 1) -> Send:
    """An idempotent producer writes a batch to each of so many partitions of one leader."""
    topic = await clients.topic(partitions=1 if partitions == 1 else 3 * partitions, replicas=replicas)
    leader_id = topic.partitions[0].leader
    led = [index for index, state in enumerate(topic.partitions) if state.leader == leader_id]
    assert len(led) == partitions
    ask, sequences = await clients.kafka(leader_id), itertools.count(0, records)

    async def send() -> None:
        batch = _batch(records, producer_id=0, producer_epoch=0, base_sequence=next(sequences))
        await clients.write(ask, topic, dict.fromkeys(led, batch), acks=acks)

    return send


async def produce_keyed(clients: Clients, *, version: int, configs: tuple[ConfigChange, ...] = ()) -> Send:
    """A producer without an id, as aiokafka and kafkajs are by default, writes 150 current records with keys."""
    topic = await clients.topic(replicas=1, configs=configs)
    leader_id = topic.partitions[0].leader
    ask = await clients.kafka(leader_id)
    now_ms = clients.cluster.processes[leader_id].node.clock.wall_ms()
    batch = bytes(build_batch([(b"%d" % number, VALUE, (), now_ms) for number in range(150)]))
    return partial(clients.write, ask, topic, {0: batch}, acks=-1, version=version)


async def fetch_batches(clients: Clients, *, batches: int) -> Send:
    topic = await clients.filled_topic()
    ask = await clients.kafka(topic.partitions[0].leader)

    async def send() -> None:
        request = fetch(topic.topic_id, 50, partition_max_bytes=batches * len(_batch()))
        assert values(fetched(await ask(ApiKey.FETCH, 17, request))) == [VALUE] * batches

    return send


async def waiting_fetch(clients: Clients) -> Send:
    """A consumer without a session waits for eight partitions of one leader, until its deadline."""
    topic = await clients.topic(partitions=24)
    leader_id = topic.partitions[0].leader
    led = [FetchPartition(index) for index, state in enumerate(topic.partitions) if state.leader == leader_id]
    request = FetchRequest(max_wait_ms=1, min_bytes=1, topics=[FetchTopic(topic_id=topic.topic_id, partitions=led)])
    ask = await clients.kafka(leader_id)

    async def send() -> None:
        (found,) = (await _succeed(ask, ApiKey.FETCH, 16, request)).responses
        assert [partition.error_code for partition in found.partitions] == [0] * 8, found

    return send


async def _succeed(ask: Callable[..., Awaitable[Any]], api_key: ApiKey, version: int, request: object) -> Any:
    answer = await ask(api_key, version, request)
    assert answer.error_code == 0, answer
    return answer


async def classic_heartbeat(clients: Clients) -> Send:
    ask = partial(_succeed, await clients.coordinator())
    joining = JoinGroupRequest("classic", 30_000, 30_000, "", None, "any", [JoinGroupRequestProtocol("any")])
    joined = await ask(ApiKey.JOIN_GROUP, 3, joining)
    member = "classic", joined.generation_id, joined.member_id
    await ask(ApiKey.SYNC_GROUP, 3, SyncGroupRequest(*member))
    return partial(ask, ApiKey.HEARTBEAT, 4, HeartbeatRequest(*member))


async def consumer_heartbeat(clients: Clients) -> Send:
    topic, ask = (
        await clients.topic(),
        partial(_succeed, await clients.coordinator(), ApiKey.CONSUMER_GROUP_HEARTBEAT, 1),
    )
    joining = ConsumerGroupHeartbeatRequest("new", "member", 0, None, None, 30_000, [topic.name], None, None, [])
    epoch = (await ask(joining)).member_epoch

    async def send() -> None:
        nonlocal epoch
        epoch = (await ask(ConsumerGroupHeartbeatRequest("new", "member", epoch))).member_epoch

    return send


async def commit(clients: Clients) -> Send:
    topic, ask, offsets = await clients.topic(), await clients.coordinator(), itertools.count()

    async def send() -> None:
        committed = OffsetCommitRequestTopic(topic.name, partitions=[OffsetCommitRequestPartition(0, next(offsets))])
        answer = await ask(ApiKey.OFFSET_COMMIT, 8, OffsetCommitRequest("commits", topics=[committed]))
        assert answer.topics[0].partitions[0].error_code == 0, answer

    return send


async def job(clients: Clients) -> Send:
    """One request accepts the last job and takes the next."""
    topic = await clients.queue()
    joining = ShareGroupHeartbeatRequest(topic.name, "worker", 0, None, [topic.name])
    await _succeed(await clients.coordinator(), ApiKey.SHARE_GROUP_HEARTBEAT, 1, joining)
    await clients.cluster.run_for(SETTLE_S)
    ask, epochs = await clients.kafka(topic.partitions[0].leader), itertools.count()
    finished: list[AcknowledgementBatch] = []

    async def send() -> None:
        named = AcknowledgeTopic(topic.topic_id, [AcknowledgePartition(0, list(finished))])
        request = ShareFetchRequest(topic.name, "worker", next(epochs), 500, max_records=1, topics=[named])
        (part,) = (await _succeed(ask, ApiKey.SHARE_FETCH, 2, request)).responses[0].partitions
        (taken,) = part.acquired_records
        assert (part.acknowledge_error_code, taken.last_offset) == (0, taken.first_offset), part
        finished[:] = [AcknowledgementBatch(taken.first_offset, taken.last_offset, [ACCEPT])]

    return send


async def http_write(clients: Clients, *, replicas: int, at_leader: bool = True) -> Send:
    topic = await clients.topic(replicas=replicas)
    ask = await clients.http(topic.partitions[0].replicas[0 if at_leader else 1])
    record = {"key": {"type": "STRING", "data": "key"}, "value": {"type": "STRING", "data": VALUE.decode()}}

    async def send() -> None:
        assert "offset" in await ask(f"/topics/{topic.name}/records", record)

    return send


async def http_read(clients: Clients, *, records: int) -> Send:
    topic = await clients.filled_topic()
    ask = await clients.http(topic.partitions[0].leader)

    async def send() -> None:
        answer = await ask(f"/topics/{topic.name}/partitions/0/records?offset=50&max_records={records}")
        assert len(answer["records"]) == records

    return send


async def http_job(clients: Clients) -> Send:
    topic = await clients.queue()
    ask, queue = await clients.http(topic.partitions[0].leader), f"/share-groups/{topic.name}"

    async def send() -> None:
        (taken,) = (await ask(f"{queue}/records:acquire", {"topics": [topic.name], "timeout": 5000}))["records"]
        assert not (await ask(f"{queue}/records:acknowledge", {"accept": [taken["receipt"]]}))["failures"]

    return send


async def http_create(clients: Clients) -> Send:
    """The topics of all earlier requests exist, so work that grows with their number shows."""
    ask, numbers = await clients.http(1), itertools.count()
    return lambda: ask("/topics", {"topic_name": f"created-{next(numbers)}", "replication_factor": 1})


REQUESTS: Final[dict[str, Callable[[Clients], Awaitable[Send]]]] = {
    "produce of 1 record, acks=1, one replica": partial(produce, acks=1, replicas=1),
    "produce of 150 records, acks=all, one replica": partial(produce, acks=-1, replicas=1, records=150),
    "produce of 1 record with its replication round": partial(produce, acks=-1, replicas=3),
    "produce to 10 partitions with their replication round": partial(produce, acks=-1, replicas=3, partitions=10),
    "fetch of 1 batch": partial(fetch_batches, batches=1),
    "fetch of 100 batches": partial(fetch_batches, batches=100),
    "fetch of 8 partitions that waits": waiting_fetch,
    "heartbeat in a classic group": classic_heartbeat,
    "heartbeat in a group of KIP-848": consumer_heartbeat,
    "commit of 1 offset": commit,
    "job": job,
    "HTTP write of 1 record, one replica": partial(http_write, replicas=1),
    "HTTP write of 1 record through a follower": partial(http_write, replicas=3, at_leader=False),
    "HTTP read of 1 record": partial(http_read, records=1),
    "HTTP read of 100 records": partial(http_read, records=100),
    "HTTP job": http_job,
    "HTTP creation of a topic": http_create,
    "produce of 150 records in version 7 without a producer id": partial(produce_keyed, version=7),
    "produce of 150 records to a compacted topic": partial(
        produce_keyed, version=11, configs=(ConfigChange(name="cleanup.policy", value="compact"),)
    ),
}
