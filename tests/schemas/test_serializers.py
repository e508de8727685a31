"""The serializers of confluent-kafka, unchanged, with a node as their registry."""

import asyncio
import contextlib
import json
from pathlib import Path

import pytest
from google.rpc import status_pb2

from tests.schemas.examples import ORDER, ORDERS
from wire.record_batch import iterate_batches

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.ci,
    pytest.mark.filterwarnings("ignore::DeprecationWarning"),
]
STATUS = Path(status_pb2.__file__).with_name("status.proto").read_text()
TEA = {"id": 1, "item": "tea"}


@pytest.fixture
def closing():
    with contextlib.ExitStack() as stack:
        yield stack


def serializers(kind, url, closing, **settings):
    from confluent_kafka.schema_registry import SchemaRegistryClient, avro, json_schema, protobuf  # noqa: PLC0415 - slow

    writer, reader = (closing.enter_context(SchemaRegistryClient({"url": url})) for _ in range(2))
    if kind == "AVRO":
        return avro.AvroSerializer(writer, json.dumps(ORDER), conf=settings), avro.AvroDeserializer(reader)
    if kind == "JSON":
        text = json.dumps(ORDERS["JSON"] | {"title": "Order"})
        return json_schema.JSONSerializer(text, writer, conf=settings), json_schema.JSONDeserializer(None, None, reader)
    return protobuf.ProtobufSerializer(status_pb2.Status, writer, settings), protobuf.ProtobufDeserializer(
        status_pb2.Status, {}, reader
    )


@pytest.mark.parametrize("kind", ORDERS)
async def test_a_serializer_and_a_node_read_what_the_other_wrote(api, name, kind, closing):
    from confluent_kafka.serialization import SerializationContext  # noqa: PLC0415 - slow

    await api.ready(name, 1)
    value, document, settings = TEA, TEA, {}
    if kind == "PROTOBUF":
        value, document = (
            status_pb2.Status(code=5, message="gone"),
            {"code": 5, "message": "gone", "details": []},
        )
        await api.register(f"{name}-value", STATUS[STATUS.index("syntax =") :], kind)
        settings = {"auto.register.schemas": False}
    serialize, deserialize = await asyncio.to_thread(
        serializers, kind, api.cluster.url("", node=2), closing, **settings
    )
    context = SerializationContext(name, "value")
    written = await asyncio.to_thread(serialize, value, context)
    await api.write(name, data=written, headers={"Content-Type": "application/octet-stream"})
    assert [one["data"] for one in await api.decoded(name)] == [document]
    await api.write(name, json={"value": {"data": document}})
    leader = api.cluster.leader(api.cluster.running_nodes[0].image.topic(name)).node
    [replica] = [one for one in leader.replicas() if one.topic == name]
    stored = next(iterate_batches(replica.fetch_now(1, max_bytes=1000).slice.data)).records()[0].value
    assert await asyncio.to_thread(deserialize, stored, context) == value
