"""What a log shipper loses leaves a trace on the node, and the routes for records do not mislead a shipper."""

import gzip
import json

import pytest
from structlog.testing import capture_logs

from api.http.early_refusal import encode_refusal
from api.http.routing.overload import overloaded
from api.http.settings import HttpSettings
from broker.health.conditions import Condition
from broker.health.lost_lines import line_notices
from broker.refusals.lines import LineRefusals
from broker.refusals.tallies import KINDS_MAX, NOTICE_MS
from tests.api.http.conftest import quick
from tests.api.http.harness.logins import basic
from tests.api.http.harness.raw_connection import RawConnection
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError

TOPIC = "/v3/clusters/-/topics/t"
NDJSON = {"Content-Type": "application/x-ndjson"}
JSON = {"Content-Type": "application/json"}
V2 = {"Content-Type": "application/vnd.kafka.json.v2+json"}
FLUENT_BIT = {"User-Agent": "Fluent-Bit"}
FLUENT_BIT_BUFFER_BYTES = 4096
LARGE = b'"%b"' % (b"secret" * 500)
RECORD = b'{"value":{"type":"JSON","data":%b}}'


def notices(cluster):
    node = cluster.nodes[0]
    return line_notices(node.counts.refused_lines, 1, node.clock.monotonic_ms())


def v2_body(values):
    return b'{"records":[%b]}' % b",".join(b'{"value":%b}' % value for value in values)


@pytest.mark.ci
async def test_the_log_the_metrics_and_the_health_of_every_node_name_what_was_not_stored(tmp_path):
    async with RealCluster(tmp_path, 3, http=HttpSettings()) as cluster:

        async def ask(node_id, method, path, body=None):
            async with cluster.client.request(method, cluster.url(path, node=node_id), data=body) as response:
                return response.status, await response.text()

        await cluster.create("t", max_message_bytes="500")
        with capture_logs() as logged:
            for _ in range(2):
                body = b"a\n%b\n%b\nb" % (LARGE, LARGE)
                assert await ask(1, "POST", f"{TOPIC}/lines", body) == (200, '{"stored":2,"left_out":2}')
            assert (await ask(1, "POST", f"{TOPIC}ypo/lines", b"a"))[0] == 503
        assert [(entry["event"], entry["topic"]) for entry in logged if entry["event"].startswith("lines ")] == [
            ("lines left out", "t"),
            ("lines refused", "typo"),
        ]
        metrics = (await ask(1, "GET", "/metrics"))[1]
        assert 'kraft_lines_left_out_total{topic="t"} 4' in metrics
        assert 'kraft_line_requests_refused_total{topic="typo",status="503"} 1' in metrics
        third = cluster.running_nodes[2]
        await until(lambda: Condition.LINES_REFUSED in {found.condition for found in third.health().findings})
        health = (await ask(3, "GET", "/v3/clusters/-/health"))[1]
        assert "node 1 has left out 4 lines for topic t" in health
        assert "kraft topic config t -c max.message.bytes=" in health
        assert "topic 'typo' does not exist: create it" in health
        assert '"reasons":[]' in health


def test_failed_logins_give_one_notice_and_like_retries_displace_no_other():
    refusals = LineRefusals()
    with capture_logs() as logged:
        for number in range(2 * KINDS_MAX):
            refusals.add_refusal(f"topic-{number}", 401, "log in", exists=True, now_ms=0)
    assert [entry["event"] for entry in logged] == ["shipper login failed"]
    refusals.add_refusal("typo", 503, "missing", exists=False, now_ms=1)
    refusals.add_refusal("web", 413, "too large", exists=True, now_ms=1)
    refusals.add_left_out("web", 3, "too long", now_ms=1)
    for number in range(10):
        refusals.add_refusal(f"topic-{number}", 503, "no leader", exists=True, now_ms=2)
    texts = [finding.text for finding in line_notices(refusals, 7, 2)]
    assert ["3 lines" in texts[0], "topic web with status 413" in texts[1], "topic typo" in texts[2]] == [True] * 3
    (login,) = (text for text in texts if "credentials" in text)
    assert login.startswith("node 7 has refused 400 requests")
    assert line_notices(refusals, 7, 2 + NOTICE_MS) == []


@pytest.mark.parametrize("settings", [quick(batch_records_max=3)], ids=[""])
@pytest.mark.parametrize(
    ("path", "body", "headers", "condition"),
    [
        ("/lines?key=secret", b"a\n" + LARGE, {}, Condition.LINES_LEFT_OUT),
        (f"/lines?key={'secret' * 50}", b"a", {}, Condition.LINES_REFUSED),
        ("/lines", b"secret", {"Content-Encoding": "gzip"}, Condition.LINES_REFUSED),
        ("/lines", b"secret", basic("secret"), Condition.LINES_REFUSED),
        ("/lines", b"secret", basic("secret", "wrong"), Condition.SHIPPER_LOGIN_FAILED),
        ("/lines", b"secret", {"Authorization": "secret"}, Condition.SHIPPER_LOGIN_FAILED),
        ("/records", b"1\n" + LARGE, NDJSON, Condition.LINES_LEFT_OUT),
        ("/records", LARGE, NDJSON, Condition.LINES_REFUSED),
        ("/records", b"secret", NDJSON, Condition.LINES_REFUSED),
        ("/partitions/0/records", b'"secret"\n' * 4, NDJSON, Condition.LINES_REFUSED),
        ("/records", b'[{"secret":1}]', JSON | FLUENT_BIT, Condition.LINES_REFUSED),
        ("/records", RECORD % b"1" + b'{"secret":1}', JSON | FLUENT_BIT, Condition.LINES_LEFT_OUT),
    ],
    ids=range(12),
)
async def test_a_loss_leaves_a_trace_that_quotes_no_line_key_or_user(api, cluster, path, body, headers, condition):
    await api.topic(max_message_bytes="500")
    cluster.apply_acls("root", "secret")
    with capture_logs() as logged:
        await api("POST", TOPIC + path, data=body, headers=basic("root") | headers)
    (notice,) = notices(cluster)
    (entry,) = (entry for entry in logged if entry["event"].startswith(("lines ", "shipper ")))
    assert notice.condition is condition
    assert "secret" not in f"{notice.text} {entry}"


async def test_a_broken_chunk_gets_400_and_is_not_quoted(api, cluster):
    await api.topic()
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", f"{TOPIC}/lines", "Transfer-Encoding: chunked")
        await connection.send_chunk(b"first\nunfini")
        await until(lambda: cluster.records("t"))
        await connection.send(b"secret\r\n")
        assert (await connection.read_head()).status == 400
    assert [record.value for record in cluster.records("t")] == [b"first"]
    (notice,) = notices(cluster)
    assert "secret" not in notice.text


@pytest.mark.parametrize("missing_bytes", [0, 1], ids=["whole", "cut"])
@pytest.mark.parametrize("media_type", ["text/plain", "application/json"])
async def test_a_sender_that_leaves_before_its_body_is_stored_leaves_a_trace(api, cluster, media_type, missing_bytes):
    await api.topic()
    body = b'{"a":"%b"}\n' % (b"secret" * 1_000) * 300
    async with RawConnection(cluster.listeners[0].port) as connection:
        length = f"Content-Length: {len(body) + missing_bytes}"
        await connection.send_head("POST", f"{TOPIC}/lines", length, f"Content-Type: {media_type}")
        await connection.send(body)
    await until(lambda: notices(cluster) or len(cluster.records("t")) == 300)
    if missing_bytes or len(cluster.records("t")) < 300:
        (notice,) = notices(cluster)
        assert "1 request with lines for topic t" in notice.text
        assert "the sender closed its connection" in notice.text
        assert cluster.nodes[0].counts.refused_lines.refused_totals() == {("t", 499): 1}


@pytest.mark.parametrize("headers", [{"Host": "logs.example.com"}, {"Origin": "https://logs.example.com"}], ids=str)
async def test_the_notice_for_a_refused_host_or_origin_names_the_setting(api, cluster, headers):
    await api.topic()
    assert (await api("POST", f"{TOPIC}/lines", data=b"a", headers=headers)).status == 403
    (notice,) = notices(cluster)
    assert "Host or Origin" in notice.text
    assert "logs.example.com" not in notice.text
    assert "http.allowed.hosts" in notice.text
    assert "permission" not in notice.text


async def test_probes_and_other_clients_leave_no_trace_but_a_wrong_method_does(api, cluster):
    assert (await api("GET", f"{TOPIC}/lines")).status == 404
    await api.topic(max_message_bytes="1000")
    assert (await api("POST", "/topics/t", data=v2_body([b"1", LARGE]), headers=V2)).status == 200
    assert (await api("POST", f"{TOPIC}/records", data=b"text", headers=JSON)).status == 400
    assert (await api("POST", f"{TOPIC}/records?expected_offset=7", data=b"1", headers=NDJSON)).status == 412
    assert notices(cluster) == []
    assert (await api("PUT", f"{TOPIC}/lines", data=b"a")).status == 405
    assert "use GET, POST" in notices(cluster)[0].text


@pytest.mark.parametrize("settings", [quick(batch_records_max=3)], ids=[""])
@pytest.mark.parametrize(
    ("body", "headers", "status"),
    [
        (b'[{"log":"a"}]', JSON, 400),
        (b'[{"log":"a"}]', NDJSON, 400),
        (b'{"log":"a"}\n{"log":"b"}', JSON, 400),
        (b"a line", {"Content-Type": "text/plain"}, 415),
        (b"a line", {"Content-Type": "application/x-www-form-urlencoded"}, 400),
        (b"a line", NDJSON, 400),
        (b"{}\n" * 4, NDJSON, 422),
    ],
)
@pytest.mark.parametrize("chunked", [None, True])
async def test_the_errors_of_the_route_for_records_name_the_route_for_lines(api, body, headers, status, chunked):
    await api.topic()
    response = await api("POST", f"{TOPIC}/records", data=body, headers=headers, chunked=chunked)
    assert response.status == status
    assert f"POST to {TOPIC}/lines" in response.body["message"]


FLUSHES = {
    "json_lines": (f"{TOPIC}/records", NDJSON, b"\n".join),
    "json_stream": (f"{TOPIC}/records", JSON, lambda values: b"".join(RECORD % value for value in values)),
    "kafka-rest": ("/topics/t", V2, v2_body),
}


@pytest.mark.parametrize(("path", "headers", "encode"), FLUSHES.values(), ids=FLUSHES)
async def test_fluent_bit_gets_responses_that_fit_its_buffer(api, cluster, path, headers, encode):
    async def send(values, more):
        options = {"data": encode(values), "headers": headers | more | {"Accept-Encoding": "identity"}}
        async with cluster.client.post(cluster.url(path), **options) as response:
            head_bytes = sum(len(name) + len(value) + 4 for name, value in response.raw_headers) + 50
            return response.status, head_bytes + len(await response.read()) <= FLUENT_BIT_BUFFER_BYTES

    assert await send([b"1"], FLUENT_BIT) == (503, True)
    await api.topic(max_message_bytes="1000")
    for values in ([b"1"] * 30, [b"1"] * 100, [b"1", *[LARGE] * 20]):
        assert await send(values, FLUENT_BIT) == (200, True)
    assert len(cluster.records("t")) == 131
    assert await send([LARGE] * 20, FLUENT_BIT) == (413, True)
    assert await send([b"1"] * 100, {}) == (200, False), "other clients get every offset"


@pytest.mark.parametrize(
    ("path", "headers", "body"),
    [
        ("/topics/t", V2, b'{"records":[{"partition":0,"value":1},{"partition":1,"value":2}]}'),
        (f"{TOPIC}/records", JSON, b'{"partition_id":0}{"partition_id":1}'),
    ],
)
async def test_fluent_bit_gets_503_if_a_retry_could_fix_any_record(api, cluster, path, headers, body):
    await api.topic(partitions=2)
    full = RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is full")
    cluster.nodes[0].append_failures.append(full)
    assert (await api("POST", path, data=body, headers=headers)).status == 200
    cluster.nodes[0].append_failures.append(full)
    response = await api("POST", path, data=body, headers=headers | FLUENT_BIT)
    assert (response.status, response.body["outcome"], response.headers["Retry-After"]) == (503, "unknown", "1")


@pytest.mark.parametrize(
    "head",
    [
        b"POST /v3/clusters/-/topics/t/lines HTTP/1.1\r\n",
        b"POST /v3/clusters/-/topics/t/lines/?key=a HTTP/1.1\r\n",
        b"POST /topics/t HTTP/1.1\r\nUser-Agent: Fluent-Bit\r\n",
    ],
)
def test_a_shipper_that_is_turned_away_unparsed_gets_503(head):
    lines = encode_refusal(overloaded(), head).splitlines()
    assert {b"HTTP/1.1 503 Service Unavailable", b"Retry-After: 1"} <= set(lines)


PLAIN_LINE = b'{"log":"%b"}\n' % (b"x" * 1013)


@pytest.mark.parametrize("settings", [quick(first_receipt_wait_s=5.0)], ids=[""])
@pytest.mark.parametrize(("lines_before", "status"), [(250, 200), (260, 400), (900, 400)])
async def test_a_chunked_stream_whose_first_256_kib_have_no_record_gets_400(api, cluster, lines_before, status):
    await api.topic()
    body = gzip.compress(PLAIN_LINE * lines_before + RECORD % b"1")
    response = await api(
        "POST", f"{TOPIC}/records", data=body, headers=JSON | {"Content-Encoding": "gzip"}, chunked=True
    )
    assert (response.status, len(cluster.records("t"))) == (status, int(status == 200))


@pytest.mark.parametrize(("lines_count", "status"), [(2, 200), (300, 400)])
async def test_an_open_stream_without_a_record_gets_its_response_from_what_has_arrived(
    api, cluster, lines_count, status
):
    await api.topic()
    body = gzip.compress(PLAIN_LINE * lines_count)
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", f"{TOPIC}/records", "Transfer-Encoding: chunked", "Content-Encoding: gzip")
        await connection.send_chunk(body)
        assert (await connection.read_head()).status == status
        if status == 200:
            assert json.loads((await connection.read_chunk()).splitlines()[0])["outcome"] == "not_written"
