"""`POST T/lines` stores every line that the topic can take, and gives 503 for whatever a retry could fix."""

import asyncio
import bz2
import codecs
import gzip
import io
import itertools
import json
import lzma
import tarfile
import zipfile
import zlib

import cramjam
import pytest

from api.http.writes import line_bodies, lines
from broker.errors import OutcomeUnknownError
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterAclsRequest, AlterUserRequest
from tests.api.http.conftest import quick
from tests.api.http.harness.logins import basic
from tests.api.http.harness.quota_requests import limit
from tests.api.http.harness.raw_connection import RawConnection
from tests.api.kafka.harness.rights import allow, deny
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch

LINES = "/v3/clusters/-/topics/t/lines"
AS_JSON = {"Content-Type": "application/json"}
CHUNKED = "Transfer-Encoding: chunked"
EVENTS = [b'{"log":"GET /page/%d 200"}' % number for number in range(50)]
TEXT = b"\n".join(EVENTS)
ODD = [b'{"a":NaN}', b'{"a":"\\ud83d"}', b'{"a":"caf\xe9"}', b'{"a":[{"b":1},{"c":"},{"}]}']
PRETTY = json.dumps({"a": [1, 2]}, indent=2).encode()
SMALL_BODIES = pytest.mark.parametrize("settings", [quick(body_bytes_max=10_000)], ids=[""])


@pytest.fixture(autouse=True)
def short_polls(monkeypatch):
    monkeypatch.setattr(line_bodies, "POLL_INTERVAL_S", 0.01)


def stored(cluster, partition=0):
    return [record.value for record in cluster.records("t", partition)]


def is_retry(response):
    return response.status == 503 and int(response.headers["Retry-After"]) > 0


def encoded(name):
    return {"Content-Encoding": name}


async def begin_upload(connection, cluster, *headers):
    """Send a whole line and an unfinished one, and wait until the first is stored."""
    await connection.send_head("POST", LINES, CHUNKED, *headers)
    await connection.send_chunk(b"first\nunfini")
    await until(lambda: stored(cluster) == [b"first"])


async def response_of(connection):
    head = await connection.read_head()
    return head.status, json.loads(await connection.read_body(head))


BODIES = {
    "array": (b"[%b]" % b",".join(EVENTS), AS_JSON, EVENTS),
    "odd array": (b"[%b]" % b",".join(ODD), {"Content-Type": "application/x.logs+JSON; charset=utf-8"}, ODD),
    "series": (b"".join(EVENTS), AS_JSON, EVENTS),
    "pretty after a line": (b"{}\n%b%b" % (PRETTY, PRETTY), AS_JSON, [b"{}", PRETTY, PRETTY]),
    "text called JSON": (b"[INFO] a\n[WARN] b", AS_JSON, [b"[INFO] a", b"[WARN] b"]),
    "a broken line of JSON": (b'{"a":"cu\n{"b":1}\n', AS_JSON, [b'{"a":"cu', b'{"b":1}']),
    "array called text": (b"[1,2]", {"Content-Type": "text/plain"}, [b"[1,2]"]),
    "form": (b"a=1&b=%20 +", {"Content-Type": "application/x-www-form-urlencoded"}, [b"a=1&b=%20 +"]),
    "crlf": (b"a\r\n\r\n \t\n caf\xe9\rb \nlast", {}, [b"a", b" caf\xe9\rb ", b"last"]),
    "gzip": (gzip.compress(TEXT), encoded("gzip"), EVENTS),
    "unnamed gzip": (gzip.compress(TEXT), {}, EVENTS),
    "unnamed gzip of an array": (gzip.compress(b"[1,2]"), AS_JSON, [b"1", b"2"]),
    "deflate": (zlib.compress(TEXT), encoded("deflate"), EVENTS),
    "zstd": (bytes(cramjam.zstd.compress(TEXT)), encoded("zstd"), EVENTS),
    "dense zstd": (bytes(cramjam.zstd.compress(b"a" + b"\n" * 1_100_000 + b"b")), encoded("zstd"), [b"a", b"b"]),
    "snappy": (bytes(cramjam.snappy.compress_raw(TEXT)), encoded("snappy"), EVENTS),
    "unnamed zstd": (bytes(cramjam.zstd.compress(TEXT)), {}, EVENTS),
    "pzstd": (b"P*M\x18\4\0\0\0size" + bytes(cramjam.zstd.compress(TEXT)), {}, EVENTS),
    "bom": (b"\xef\xbb\xbfa\n\xef\xbb\xbfb", {}, [b"a", b"\xef\xbb\xbfb"]),
    "bom in gzip": (gzip.compress(codecs.BOM_UTF8 + TEXT), {}, EVENTS),
    "bom before an array": (codecs.BOM_UTF8 + b"[1,2]", AS_JSON, [b"1", b"2"]),
    "only a bom": (codecs.BOM_UTF8, {}, []),
    "half a magic": (b"BZh9", {}, [b"BZh9"]),
    "a magic in the second line": (b"a\nPK\3\4\n\xff\xfe", {}, [b"a", b"PK\3\4", b"\xff\xfe"]),
    "zeros and invalid UTF-8": (b"\xffa\0b\0\n\0\0", {}, [b"\xffa\0b\0", b"\0\0"]),
    "nothing": (b"", encoded("zstd"), []),
    "empty array": (b"[]", AS_JSON, []),
}


@pytest.mark.parametrize(("body", "headers", "expected"), BODIES.values(), ids=BODIES)
async def test_each_line_becomes_a_record_byte_for_byte(api, cluster, body, headers, expected):
    await api.topic()
    response = await api("POST", LINES, data=body, headers=headers)
    assert (response.status, response.body) == (200, {"stored": len(expected), "left_out": 0})
    assert stored(cluster) == expected


async def test_gzip_is_recognized_although_its_first_bytes_arrive_singly(api, cluster):
    await api.topic()
    body = gzip.compress(TEXT)
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", LINES, CHUNKED)
        for piece in (body[:1], body[1:2], body[2:], b""):
            await connection.send_chunk(piece)
            await api("GET", LINES)  # the node reads the piece meanwhile
        assert await response_of(connection) == (200, {"stored": 50, "left_out": 0})


def zipped(text):
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as files:
        files.writestr("access.log", text)
    return archive.getvalue()


def tarred(text):
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as files:
        member = tarfile.TarInfo("access.log")
        member.size = len(text)
        files.addfile(member, io.BytesIO(text))
    return archive.getvalue()


FILES = [
    ("bzip2", bz2.compress(TEXT)),
    ("xz", lzma.compress(TEXT)),
    ("lz4", bytes(cramjam.lz4.compress(TEXT))),
    ("ZIP", zipped(TEXT)),
    ("tar -xOf", tarred(TEXT)),
    ("Parquet", b"PAR1\x15\x04" + TEXT),
    ("Avro", b"Obj\x01\x04" + TEXT),
    ("Office", b"\xd0\xcf\x11\xe0" + TEXT),
    ("UTF-16", codecs.BOM_UTF16_LE + TEXT.decode().encode("utf-16-le")),
    ("UTF-16", codecs.BOM_UTF16_BE + TEXT.decode().encode("utf-16-be")),
]


@pytest.mark.parametrize(("cause", "file"), FILES, ids=[cause for cause, _ in FILES])
async def test_a_packed_file_or_utf_16_gets_415_with_the_cause(api, cluster, cause, file):
    await api.topic()
    for body, headers in ((file, {}), (file, AS_JSON), (gzip.compress(file), encoded("gzip"))):
        response = await api("POST", LINES, data=body, headers=headers)
        assert (response.status, cause in response.body["message"]) == (415, True)
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", LINES, CHUNKED)
        for piece in (file[:1], file[1:200], file[200:]) if "tar" in cause else (file[:1], file[1:]):
            await connection.send_chunk(piece)
            await api("GET", LINES)  # the node reads the piece meanwhile
        assert (await response_of(connection))[0] == 415
    assert stored(cluster) == []


@SMALL_BODIES
async def test_a_body_above_the_limit_goes_to_one_partition_in_order_through_any_node(two_nodes, cluster, monkeypatch):
    monkeypatch.setattr(lines, "PART_BYTES", 1_000)
    monkeypatch.setattr("api.http.writes.line_division.SLICE_BYTES", 2_000)
    await two_nodes.replicated("t", [[2], [2]])
    wanted = [b"line %d" % number for number in range(3_000)]
    assert (await two_nodes("POST", LINES, data=b"\n".join(wanted))).body == {"stored": 3_000, "left_out": 0}
    assert (stored(cluster, 0), stored(cluster, 1)) == (wanted, [])
    assert len(cluster.log("t").batches) > 10
    assert cluster.context(1).in_flight.held_bytes == 0


@SMALL_BODIES
@pytest.mark.parametrize(
    ("body", "headers", "status"),
    [
        (b"{}\n" * 4_000, AS_JSON, 413),
        (gzip.compress(b"a\n" * 6_000), {}, 413),
        (gzip.compress(b"") * 1_000, {}, 413),
        (bytes(cramjam.zstd.compress(b"a\n" * 6_000)), encoded("zstd"), 413),
        (bytes(cramjam.snappy.compress_raw(b"a\n" * 6_000)), encoded("snappy"), 413),
        (gzip.compress(TEXT)[:-9], {}, 400),
        (TEXT, encoded("zstd"), 400),
        (TEXT, encoded("br"), 415),
        (TEXT, {"Content-Type": "application/msgpack"}, 415),
        (TEXT, {"Content-Type": "application/x-protobuf"}, 415),
        (TEXT, {"Content-Type": "multipart/form-data; boundary=a"}, 415),
        (TEXT, {"Producer-Id": "1", "Producer-Epoch": "0", "Producer-Seq": "0"}, 400),
    ],
    ids=range(12),
)
async def test_a_body_that_no_retry_can_fix_is_refused_whole(api, cluster, body, headers, status):
    await api.topic()
    response = await api("POST", LINES, data=body, headers=headers)
    assert (response.status, response.body["outcome"], stored(cluster)) == (status, "not_written", [])


@pytest.mark.parametrize("key", [None, b"k" * 70])
@pytest.mark.parametrize("limit_bytes", [200, 500])
async def test_a_topic_of_tiny_records_leaves_out_exactly_the_lines_that_fit_into_no_batch(
    api, cluster, key, limit_bytes
):
    await api.topic(max_message_bytes=str(limit_bytes))
    sizes = [limit_bytes - 68 - len(key or b"") - less for less in range(8)]
    sent = [b'"%b"' % (b"x" * (size - 2)) for size in sizes]
    fitting = [line for line in sent if len(build_batch([(key, line, (), 0)])) <= limit_bytes]
    assert 0 < len(fitting) < len(sent)
    path = f"{LINES}?key={key.decode()}" if key else LINES
    for body, headers in ((b"\r\n".join(sent), {}), (b"[%b]" % b",".join(sent), AS_JSON)):
        response = await api("POST", path, data=body, headers=headers)
        assert response.body == {"stored": len(fitting), "left_out": len(sent) - len(fitting)}
    assert stored(cluster) == fitting * 2


@pytest.mark.parametrize("key", [None, b"k" * 70])
@pytest.mark.parametrize(
    "configs",
    [{"max_message_bytes": "8262"}, {"max_decompressed_message_bytes": "8262", "compression_type": "gzip"}],
    ids=["batch", "decompressed"],
)
async def test_long_lines_are_stored_whole_in_numbered_parts_of_valid_text(api, cluster, key, configs):
    await api.topic(**configs)
    sent = [b"x" * size for size in range(8_100, 8_270, 3)] + [
        ("x" * shift + "ü€😀" * 3_000).encode() for shift in range(4)
    ]
    path = f"{LINES}?key={key.decode()}" if key else LINES
    assert (await api("POST", path, data=b"\n".join(sent))).body == {"stored": len(sent), "left_out": 0}
    joined = []
    records = iter(cluster.records("t", 0))
    for first in records:
        count = int(dict(first.headers).get("__line.part", b"1/1").split(b"/")[1])
        parts = [first, *itertools.islice(records, count - 1)]
        if count > 1:
            assert [dict(part.headers)["__line.part"] for part in parts] == [
                b"%d/%d" % (n + 1, count) for n in range(count)
            ]
        joined.append("".join(part.value.decode() for part in parts).encode())
    assert joined == sent


async def test_a_long_line_that_is_no_text_is_stored_whole(api, cluster):
    await api.topic(max_message_bytes="1000")
    line = b"a" + b"\x80" * 5_000
    assert (await api("POST", LINES, data=line)).body == {"stored": 1, "left_out": 0}
    assert b"".join(stored(cluster)) == line


async def test_a_key_keeps_the_requests_of_a_sender_where_other_routes_put_that_key(api, cluster):
    await api.topic(partitions=7)
    partition = (await api("POST", "/v3/clusters/-/topics/t/records?key=web1", data=b"0")).body["partition_id"]
    await api("POST", f"{LINES}?key=web1", data=b"1\n2")
    await api("POST", f"{LINES}?key=other&key_header=X-Host", data=b"3", headers={"x-host": "web1"})
    await api("POST", f"{LINES}?key=web1&key_header=X-Host", data=b"4")
    records = cluster.records("t", partition)
    assert [(record.key, record.value) for record in records] == [(b"web1", b"%d" % number) for number in range(5)]
    assert (await api("POST", f"{LINES}?key={'k' * 256}", data=b"a")).status == 200
    for query in (f"key={'k' * 257}", "key_header=X-Long", "key_header=Authorization", "key_header=cookie"):
        for method in ("GET", "POST"):
            assert (await api(method, f"{LINES}?{query}", headers={"X-Long": "k" * 257})).status == 400


@pytest.mark.parametrize(
    ("configs", "status"),
    [
        ({"cleanup_policy": "compact"}, 400),
        ({"cleanup_policy": "compact,delete"}, 400),
        ({"confluent_value_schema_validation": "true"}, 400),
        ({"mirror_source": "a backup"}, 503),
    ],
)
async def test_a_topic_that_would_lose_the_lines_refuses_them_and_its_probe(api, cluster, configs, status):
    await api.topic(**configs)
    assert (await api("POST", f"{LINES}?key=a", data=TEXT)).status == status
    assert (await api("GET", LINES)).status == status
    assert stored(cluster) == []


async def test_probes_succeed_if_a_write_would_and_no_request_creates_the_topic(two_nodes, cluster):
    async def statuses():
        return [(await two_nodes(method, LINES)).status for method in ("GET", "HEAD", "POST")]

    assert await statuses() == [404, 404, 503]
    assert is_retry(await two_nodes("POST", LINES, data=TEXT))
    assert cluster.image.topic("t") is None
    await two_nodes.replicated("t", [[2]])
    assert (await statuses(), stored(cluster)) == ([200, 200, 200], [])
    cluster.fence(2)
    assert await statuses() == [503, 503, 503]


@pytest.mark.parametrize(
    ("failure", "outcome"),
    [
        (RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is full"), "not_written"),
        (RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "the leader is full"), "not_written"),
        (RefusedError(ErrorCode.NOT_ENOUGH_REPLICAS, "too few"), "not_written"),
        (RefusedError(ErrorCode.MESSAGE_TOO_LARGE, "the limit was just lowered"), "not_written"),
        (RefusedError(ErrorCode.INVALID_TIMESTAMP, "a clock is wrong"), "not_written"),
        (OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "no commit"), "unknown"),
    ],
    ids=str,
)
async def test_every_failure_of_an_append_gets_503(api, cluster, failure, outcome):
    await api.topic()
    cluster.nodes[0].append_failures.append(failure)
    response = await api("POST", LINES, data=TEXT)
    assert is_retry(response)
    assert (response.body["outcome"], response.body["message"]) == (outcome, failure.message)


@pytest.mark.plants_bug
async def test_a_bug_gets_503_so_that_the_shipper_keeps_its_lines(api, cluster, monkeypatch):
    await api.topic()
    monkeypatch.setattr(lines, "json_values", lambda _: 1 / 0)
    response = await api("POST", LINES, data=b"[1]", headers=AS_JSON)
    assert is_retry(response)
    assert response.body["outcome"] == "unknown"
    assert cluster.nodes[0].counts.refused_lines.refused_totals() == {("t", 503): 1}


async def test_a_node_without_memory_for_requests_gives_503(api, cluster):
    await api.topic()
    in_flight = cluster.context(1).in_flight
    in_flight.add_unchecked(in_flight.bytes_max)
    for headers in ({}, AS_JSON):
        assert is_retry(await api("POST", LINES, data=TEXT, headers=headers))
    in_flight.add_unchecked(-in_flight.bytes_max)
    assert stored(cluster) == []


@pytest.mark.parametrize("encoding", ["identity", "zstd"])
async def test_a_whole_body_needs_memory_for_its_copy_too(api, cluster, encoding):
    await api.topic()
    text = b'{"a":1}' + b" " * 1_000_000
    body = text if encoding == "identity" else bytes(cramjam.zstd.compress(text))
    headers = AS_JSON | {"Content-Encoding": encoding}
    in_flight = cluster.context(1).in_flight
    taken_bytes = in_flight.bytes_max - 1_900_000
    in_flight.add_unchecked(taken_bytes)
    assert is_retry(await api("POST", LINES, data=body, headers=headers))
    in_flight.add_unchecked(-taken_bytes)
    assert (await api("POST", LINES, data=body, headers=headers)).body["stored"] == 1


@pytest.mark.parametrize("framing", [CHUNKED, "Content-Length: 1000"])
async def test_the_unfinished_line_of_a_cut_body_is_not_stored(api, cluster, framing):
    await api.topic()
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", LINES, framing)
        await (connection.send_chunk if framing == CHUNKED else connection.send)(b"first\nunfini")
        await until(lambda: stored(cluster) == [b"first"] and cluster.context(1).in_flight.held_bytes)
    await until(lambda: not cluster.context(1).in_flight.held_bytes)
    assert stored(cluster) == [b"first"]


@pytest.mark.parametrize("settings", [quick(body_bytes_max=100_000)], ids=[""])
async def test_a_line_that_is_too_long_is_not_held_while_it_arrives(api, cluster):
    await api.topic(max_message_bytes="1000")
    async with RawConnection(cluster.listeners[0].port) as connection:
        await begin_upload(connection, cluster)
        await connection.send_chunk(b"x" * 3_000_000)
        await until(lambda: cluster.context(1).in_flight.held_bytes == 1)
        await connection.send_chunk(b"\nlast")
        await connection.send_chunk(b"")
        assert await response_of(connection) == (200, {"stored": 2, "left_out": 1})


@pytest.mark.parametrize("settings", [quick(body_deadline_s=0.15)], ids=[""])
async def test_a_body_below_the_least_rate_ends_with_503(api, cluster):
    await api.topic()
    async with RawConnection(cluster.listeners[0].port) as connection:
        await begin_upload(connection, cluster)
        status, error = await response_of(connection)
    assert (status, error["outcome"], stored(cluster)) == (503, "unknown", [b"first"])
    assert "1,000 bytes a second" in error["message"]


async def test_a_stopping_node_ends_a_body_with_503(api, cluster):
    await api.topic()
    async with RawConnection(cluster.listeners[0].port) as connection:
        await begin_upload(connection, cluster)
        cluster.context(1).drain()
        status, error = await response_of(connection)
    assert (status, "stopping" in error["message"], stored(cluster)) == (503, True, [b"first"])


@pytest.mark.parametrize(
    ("change", "status"),
    [
        (AlterAclsRequest(added=(deny("ann", Operation.WRITE, ResourceType.TOPIC, "t"),)), 403),
        (AlterUserRequest(name="ann", credentials=credentials_of("new", salt=b"salt")), 401),
    ],
    ids=["permission", "login"],
)
async def test_a_body_ends_with_the_permission_or_the_login(api, cluster, change, status):
    await api.topic()
    cluster.apply_acls("ann")
    cluster.ask(AlterAclsRequest(added=(allow("ann", Operation.WRITE, ResourceType.TOPIC, "t"),)))
    async with RawConnection(cluster.listeners[0].port) as connection:
        await begin_upload(connection, cluster, f"Authorization: {basic('ann')['Authorization']}")
        cluster.ask(change)
        await connection.send_chunk(b"shed\n")
        await connection.send_chunk(b"")
        assert (await response_of(connection))[0] == status
    assert stored(cluster) == [b"first"]


async def test_a_refused_login_or_permission_does_not_reveal_whether_the_topic_exists(api, cluster):
    await api.topic()
    cluster.apply_acls("ann")
    for headers, status in (({}, 401), (basic("ann", "wrong"), 401), (basic("ann"), 403)):
        for path in (LINES, LINES.replace("/t/", "/missing/")):
            for method in ("GET", "POST"):
                assert (await api(method, path, headers=headers)).status == status


async def test_a_quota_counts_the_stored_bytes_and_refuses_the_next_request(api, cluster):
    await api.topic()
    await limit(api, {"client_id": None}, producer_byte_rate=1_000)
    assert (await api("POST", LINES, data=b"\n" * 100_000 + b"a", chunked=True)).status == 200
    assert (await api("POST", LINES, data=gzip.compress((b"x" * 992 + b"\n") * 100))).body["stored"] == 100
    refused = await api("POST", LINES, data=b"a")
    assert is_retry(refused)
    assert 80 <= int(refused.headers["Retry-After"]) <= 91, "100 kB, less the 10 kB that it may use at once"
    assert is_retry(await api("GET", LINES))
    assert len(stored(cluster)) == 101


@pytest.mark.parametrize("ending", ["the body arrives", "the quota is raised"])
async def test_a_quota_slows_a_body_that_is_still_arriving(api, cluster, ending):
    await api.topic()
    await limit(api, {"client_id": None}, producer_byte_rate=1_000)
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", LINES, CHUNKED)
        await connection.send_chunk(b"x" * 50_000 + b"\n")
        await until(lambda: stored(cluster))
        await connection.send_chunk(b"second\n")
        await asyncio.sleep(8 * line_bodies.POLL_INTERVAL_S)  # sleeps: nothing may happen meanwhile
        assert len(stored(cluster)) == 1
        if ending == "the quota is raised":
            await limit(api, {"client_id": None}, producer_byte_rate=1_000_000)
            await until(lambda: len(stored(cluster)) == 2)
        await connection.send_chunk(b"")
        assert await response_of(connection) == (200, {"stored": 2, "left_out": 0})
