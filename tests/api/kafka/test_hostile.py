"""Bytes that are no request: their connection closes, and the node and its other connections go on."""

import asyncio
import random
import struct

import pytest

from tests.api.kafka.harness.messages import batch, fetch, fetched, produce, produced, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.connection import ClientConnection
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.metadata import MetadataRequest

SEED = 7_031


def header(key: int, version: int, *, flexible: bool = False) -> bytes:
    return struct.pack(">hhih", key, version, 1, -1) + (b"\0" if flexible else b"")


def framed(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


NO_REQUESTS = {
    "a negative length": struct.pack(">i", -1),
    "the greatest length": struct.pack(">i", 2**31 - 1) + b"x",
    "a length beyond the limit": struct.pack(">i", 100 * 2**20 + 1),
    "an empty frame": framed(b""),
    "half a header": framed(b"\0\0\0"),
    "an unknown key": framed(header(999, 0)),
    "a key that is for other brokers": framed(header(4, 0)),
    "a negative key": framed(header(-1, 0)),
    "an unknown version": framed(header(ApiKey.METADATA, 99, flexible=True)),
    "a negative version": framed(header(ApiKey.METADATA, -1)),
    "a client id that is longer than the frame": framed(struct.pack(">hhih", 3, 1, 1, 32_000)),
    "an array longer than the frame": framed(header(ApiKey.METADATA, 1) + struct.pack(">i", 2**31 - 1)),
    "an array of a negative count": framed(header(ApiKey.METADATA, 1) + struct.pack(">i", -2)),
    "a request cut short": framed(header(ApiKey.FETCH, 4) + b"\0\0"),
    "a varint without end": framed(header(ApiKey.METADATA, 12, flexible=True) + b"\xff" * 12),
    "records longer than the frame": framed(
        header(ApiKey.PRODUCE, 3)
        + struct.pack(">hhiih", -1, 1, 1000, 1, 1) + b"t" + struct.pack(">iii", 1, 0, 2**31 - 1)
    ),
    "another protocol": b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
    "TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(100),
}  # fmt: skip


@pytest.mark.sampled(4)
@pytest.mark.parametrize("name", NO_REQUESTS)
async def test_what_is_no_request_ends_its_connection_and_nothing_else(cluster, client, name):
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    client.writer.write(NO_REQUESTS[name])
    assert await client.closed() == b""
    assert (await other.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"))).error_code == 0
    assert cluster.nodes[0].node.failure is None
    other.close()
    await until(lambda: not cluster.nodes[0].listener.connections)
    assert cluster.context.bytes_in_flight.held_bytes == 0


@pytest.mark.sampled(4)
@pytest.mark.parametrize("name", NO_REQUESTS)
async def test_requests_in_front_of_what_is_no_request_are_answered(cluster, client, name):
    """More of them than are handled at once, and all in one read."""
    topic = await cluster.create("t")
    requests = [(ApiKey.PRODUCE, produce(topic.topic_id, batch(b"%d" % number))) for number in range(100)]
    wire = ClientConnection("x")
    client.writer.write(b"".join(b"".join(wire.send(key, 13, one)[1]) for key, one in requests) + NO_REQUESTS[name])
    answers = wire.receive(await client.closed())
    assert [produced(answer).base_offset for _, answer in answers] == list(range(100))


async def test_a_client_id_that_is_no_utf8_is_one(client):
    """Kafka reads U+FFFD there."""
    assert (await client.ask(ApiKey.METADATA, MetadataRequest(), instead=(b"raw", b"r\xff\xfe"))).brokers


async def test_input_that_is_no_request_is_logged_once(cluster, capsys):
    for _ in range(5):
        client = await RawClient.connect(cluster.nodes[0].listener.port)
        client.writer.write(framed(header(999, 0)))
        await client.closed()
        client.close()
    assert capsys.readouterr().out.count("what came is no request") == 1


async def test_a_request_that_is_too_large_is_logged_with_the_setting_that_allows_it(client, capsys):
    client.writer.write(struct.pack(">i", 100 * 2**20 + 1))
    assert await client.closed() == b""
    logged = capsys.readouterr().out
    assert "104857601 bytes" in logged
    assert "socket.request.max.bytes=104857600" in logged


async def test_an_unknown_version_of_api_versions_gets_the_known_ones_in_version_0(cluster, client):
    """KIP-511; the connection goes on."""
    client.writer.write(framed(header(ApiKey.API_VERSIONS, 99, flexible=True) + b"\x05any\x051.0\0"))
    size, correlation_id, code, count, key, first, last = struct.unpack(">iihihhh", await client.reader.readexactly(20))
    assert (size, correlation_id, code, count) == (16, 1, ErrorCode.UNSUPPORTED_VERSION, 1)
    assert (key, first, last) == (ApiKey.API_VERSIONS, 0, 5)
    assert (await client.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"))).error_code == 0


@pytest.mark.sampled(2)
@pytest.mark.parametrize("version", range(5))
async def test_every_advertised_api_is_served(client, version):
    answer = await client.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"), version)
    advertised = {one.api_key: (one.min_version, one.max_version) for one in answer.api_keys}
    expected = {0: (0, 13), 1: (4, 18), 2: (1, 11), 3: (0, 13), 18: (0, 5), 22: (0, 5), 23: (2, 4)}
    assert expected.items() <= advertised.items()
    assert advertised.keys() <= API.keys()


async def test_trailing_bytes_are_ignored(cluster, client):
    """librdkafka leaves three on a request for all topics."""
    wire = ClientConnection("x")
    _, buffers = wire.send(ApiKey.METADATA, 9, MetadataRequest(topics=None))
    frame = b"".join(bytes(one) for one in buffers)[4:] + b"\0\0\0"
    client.writer.write(framed(frame))
    ((_, answer),) = wire.receive(await client.reader.read(1 << 16))
    assert answer.cluster_id == cluster.cluster_id


@pytest.mark.sampled(1)
@pytest.mark.parametrize("rest", [b"x", batch(b"v")[:-1]], ids=["one byte", "half a batch"])
async def test_an_incomplete_batch_after_a_whole_one_is_ignored(cluster, client, rest):
    """Kafka does so."""
    topic = await cluster.create("t")
    for base_offset in (0, 1):
        answer = produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, records=batch(b"v") + rest)))
        assert (answer.error_code, answer.base_offset) == (ErrorCode.NONE, base_offset)
    assert values(fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id)))) == [b"v", b"v"]


@pytest.mark.ci
async def test_mutated_requests_never_break_the_node(cluster):
    """Random damage to real requests: an answer or a closed connection, and the memory is given back."""
    print(f"seed {SEED}")  # noqa: T201 - shown where this fails
    chance = random.Random(SEED)
    topic = await cluster.create("t")
    wire = ClientConnection("fuzz")
    requests = [
        wire.send(ApiKey.PRODUCE, 13, produce(topic.topic_id, b"v")),
        wire.send(ApiKey.PRODUCE, 3, produce("t", b"v")),
        wire.send(ApiKey.FETCH, 17, fetch(topic.topic_id)),
        wire.send(ApiKey.FETCH, 4, fetch("t")),
        wire.send(ApiKey.METADATA, 12, MetadataRequest()),
        *(wire.send(key, API[key].versions.stop - 1, API[key].request()) for key in (2, 18, 22, 23)),
    ]
    frames = [b"".join(bytes(buffer) for buffer in buffers) for _, buffers in requests]

    async def attack() -> None:
        frame = bytearray(chance.choice(frames))
        for _ in range(chance.randint(1, 4)):
            frame[chance.randrange(len(frame))] = chance.choice([0, 1, 127, 128, 255, chance.randrange(256)])
        if chance.random() < 0.2:
            del frame[chance.randrange(len(frame)) :]
        client = await RawClient.connect(cluster.nodes[0].listener.port)
        client.writer.write(bytes(frame))
        client.writer.write_eof()
        await client.closed()
        client.close()

    for _ in range(30):
        await asyncio.gather(*(attack() for _ in range(10)))
    assert cluster.nodes[0].node.failure is None
    await until(lambda: not cluster.nodes[0].listener.connections)
    assert cluster.context.bytes_in_flight.held_bytes == 0


def changed(records: bytes, at: int, layout: str, value: int) -> bytes:
    copy = bytearray(records)
    struct.pack_into(layout, copy, at, value)
    return bytes(copy)


GOOD = batch(b"v", b"w")
BAD_BATCHES = {
    "nothing": (None, ErrorCode.INVALID_RECORD),
    "no bytes": (b"", ErrorCode.INVALID_RECORD),
    "half a batch": (GOOD[:40], ErrorCode.CORRUPT_MESSAGE),
    "a batch without its end": (GOOD[:-1], ErrorCode.CORRUPT_MESSAGE),
    "two batches": (GOOD + GOOD, ErrorCode.INVALID_RECORD),
    "another CRC": (changed(GOOD, 17, ">I", 7), ErrorCode.CORRUPT_MESSAGE),
    "a changed record": (GOOD[:-1] + b"\7", ErrorCode.CORRUPT_MESSAGE),
    "a negative length": (changed(GOOD, 8, ">i", -1), ErrorCode.CORRUPT_MESSAGE),
    "a length beyond everything": (changed(GOOD, 8, ">i", 2**31 - 1), ErrorCode.CORRUPT_MESSAGE),
    "the old format": (changed(GOOD, 16, ">b", 1), ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT),
    "a format of the future": (changed(GOOD, 16, ">b", 3), ErrorCode.CORRUPT_MESSAGE),
    "too large": (batch(bytes(2 << 20)), ErrorCode.MESSAGE_TOO_LARGE),
}


@pytest.mark.sampled(4)
@pytest.mark.parametrize("name", BAD_BATCHES)
async def test_a_batch_that_is_none_is_refused_and_nothing_written(cluster, client, name):
    records, code = BAD_BATCHES[name]
    topic = await cluster.create("t")
    answer = produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, records=records)))
    assert (answer.error_code, answer.base_offset) == (code, -1), answer
    assert cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_end_offset == 0
    assert produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))).base_offset == 0
