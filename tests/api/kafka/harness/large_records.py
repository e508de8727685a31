"""A topic with large records, and requests as bytes, for tests of what a node holds in memory."""

from tests.api.kafka.harness.messages import produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from wire.connection import ClientConnection
from wire.errors import ErrorCode
from wire.messages import API, ApiKey


def request_of(key: ApiKey, message) -> bytes:
    _, buffers = ClientConnection("x").send(key, API[key].versions.stop - 1, message)
    return b"".join(map(bytes, buffers))


async def filled(cluster, *, batches: int = 1, bytes_each: int = 900_000):
    topic = await cluster.create("t")
    client = await RawClient.connect(cluster.nodes[0].listener.port)
    for _ in range(batches):
        answer = await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, bytes(bytes_each)))
        assert produced(answer).error_code == ErrorCode.NONE
    client.close()
    return topic
