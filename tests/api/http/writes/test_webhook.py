"""A webhook becomes one record with the sender's exact bytes, under the rules of any write."""

import base64
import gzip

import pytest

from api.http.writes import joined_writes
from metadata.access.acls import Operation, ResourceType
from metadata.requests import AlterAclsRequest
from tests.api.http.harness.logins import basic
from tests.api.http.harness.quota_requests import limit
from tests.api.http.harness.raw_connection import RawConnection
from tests.api.kafka.harness.rights import allow

HOOK = "/v3/clusters/-/topics/t/webhook"


async def stored(api, partition=0):
    """The key, value and headers of each record."""
    records = (await api.fetch("t", partition, "offset=0&format=binary")).body["records"]
    return [
        (
            record["key"] and base64.b64decode(record["key"]["data"]),
            base64.b64decode(record["value"]["data"]),
            [(header["name"], base64.b64decode(header["value"])) for header in record["headers"]],
        )
        for record in records
    ]


async def test_any_body_is_stored_as_it_came_also_through_another_node(two_nodes):
    await two_nodes.replicated("t", [[2]])
    sent = [
        (b'{ "total": 1.50 }\r\n{"a":', {"content-type": "application/json; charset=UTF-8"}),
        (b"payload=%7B%7D&text=a+b", {"content-type": "application/x-www-form-urlencoded"}),
        (b"--x\r\n\xff\x00\r\n--x--", {"content-type": "multipart/form-data; boundary=x"}),
        (b"", {"content-type": "text/plain"}),
        (gzip.compress(b"{}"), {"content-type": "application/json", "content-encoding": "gzip"}),
        (b"\x0b\x00\x80", {"content-type": "application/json", "content-encoding": "br"}),
    ]
    for offset, (body, headers) in enumerate(sent):
        answer = await two_nodes("POST", HOOK, data=body, headers=headers)
        assert (answer.status, answer.body["offset"]) == (200, offset)
    expected = [(None, body, [(name, text.encode()) for name, text in headers.items()]) for body, headers in sent]
    assert await stored(two_nodes) == expected


async def test_chunks_are_joined_and_only_the_named_headers_are_stored(api, cluster):
    await api.topic()
    async with RawConnection(int(cluster.url("").rpartition(":")[2])) as connection:
        await connection.send(
            f"POST {HOOK}?headers=x-SIG,%20X-Absent,x-sig&key_header=X-Id HTTP/1.1\r\nHost: test\r\n".encode()
            + b"Transfer-Encoding: chunked\r\nX-Sig: v1=a, b\r\nX-Id: 7\r\nAuthorization: Basic YTpi\r\n"
            + b"Cookie: a=b\r\nx-sig: caf\xe9\r\n\r\n"
        )
        for chunk in (b'{"a":1}\n', b'{"a":2}', b""):
            await connection.send_chunk(chunk)
        assert (await connection.read_head()).status == 200
    assert await stored(api) == [(b"7", b'{"a":1}\n{"a":2}', [("x-sig", b"v1=a, b"), ("x-sig", b"caf\xe9")])]


async def test_the_url_can_name_no_credentials_no_secret_and_no_weaker_acks(api):
    await api.topic()
    for query, said in {
        "headers=X-Sig,AUTHORIZATION": "never stored",
        "headers=%20Proxy-Authorization": "never stored",
        "headers=cookie": "never stored",
        "key_header=Authorization": "never stored",
        "headers=X-*": "not the name of a header",
        "key_header=a,b": "not the name of a header",
        "token=hunter2": "unknown query parameter",
        "acks=1": "unknown query parameter",
        "hunter2": "without a value",
        "event=push": "name them in params=",
        "params=event&account=7": "'account'",
        "params=*&access_token=hunter2": "may be a secret",
        "params=*&acks=1": "takes only headers, key_header and params",
        "params=*&header=X-Sig": "write headers",
        "params=*&Key-Header=X-Id": "write key_header",
        "param=*": "write params",
        "params=*&headers=a&headers=b": "given twice",
    }.items():
        answer = await api("POST", f"{HOOK}?{query}", data=b"x")
        assert (answer.status, answer.body["outcome"]) == (400, "not_written"), query
        assert said in answer.body["message"]
        assert "hunter2" not in answer.body["message"]
    assert await stored(api) == []


async def test_the_answer_waits_for_all_replicas(api, monkeypatch):
    await api.topic()
    acks, append = [], joined_writes.JoinedWrites.append

    def note_acks(self, topic, partition, records, options, size_bytes):
        acks.append(options.acks)
        return append(self, topic, partition, records, options, size_bytes)

    monkeypatch.setattr(joined_writes.JoinedWrites, "append", note_acks)
    assert (await api("POST", HOOK, data=b"x")).status == 200
    assert acks == [-1]


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "https://a.example"},
        {"Origin": "null"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Host": "evil.example"},
    ],
)
async def test_a_foreign_page_cannot_post(api, headers):
    await api.topic()
    assert (await api("POST", HOOK, data={"a": "b"}, headers=headers)).status == 403
    assert await stored(api) == []


async def test_a_sender_logs_in_and_needs_the_right_to_write(api, cluster):
    await api.topic()
    cluster.apply_acls("alice")
    anonymous = await api("POST", HOOK, data=b"x")
    assert (anonymous.status, anonymous.headers["WWW-Authenticate"][:5]) == (401, "Basic"), "some senders wait for it"
    assert (await api("POST", HOOK, data=b"x", headers=basic("alice"))).status == 403
    cluster.ask(AlterAclsRequest(added=(allow("alice", Operation.WRITE, ResourceType.TOPIC, "t"),)))
    async with cluster.client.post(cluster.url(HOOK).replace("://", "://alice:alice@"), data=b"x") as response:
        assert response.status == 200
    assert cluster.log("t").log_end_offset == 1


async def test_the_limit_of_a_record_counts_its_headers_and_quotas_apply(api):
    await api.topic(max_message_bytes="20000")
    assert (await api("POST", f"{HOOK}?headers=A", data=b"x", headers={"A": "a" * 20_000})).status == 413
    await limit(api, {"client_id": None}, producer_byte_rate=100)
    assert [(await api("POST", HOOK, data=b"x" * 19_000)).status for _ in range(2)] == [200, 429]


async def test_the_parameters_of_a_sender_are_stored_as_they_were_signed(api):
    await api.topic()
    queries = ["headers=X-Sig&bodySHA256=5ccd", "params=a,token&a=1&a=%C3%A9+x&token=t", "params=*&z=1&b=%FF&flag"]
    for query in (*queries, "params=*"):
        assert (await api("POST", f"{HOOK}?{query}", data=b"x")).status == 200
    assert [dict(one[2]).get(":query") for one in await stored(api)] == [*(query.encode() for query in queries), None]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("method", ["GET", "HEAD"])
async def test_a_check_of_the_url_succeeds_for_a_writer_and_stores_nothing(api, cluster, method):
    async def status(target=HOOK, **arguments):
        async with cluster.client.request(method, cluster.url(target), **arguments) as response:
            return response.status

    assert await status() == 404
    await api.topic()
    assert (await api("POST", HOOK, data=b"x")).status == 200
    assert [await status(HOOK + query) for query in ("", "?headers=A&params=*", "?headers=cookie")] == [200, 200, 400]
    assert [await status(data=b"x"), await status(f"{HOOK}?params=*&a=1"), await status(f"{HOOK}?a=1")] == [405] * 3
    cluster.apply_acls("alice")
    assert (await status(), await status(headers=basic("alice"))) == (401, 403)
    cluster.ask(AlterAclsRequest(added=(allow("alice", Operation.WRITE, ResourceType.TOPIC, "t"),)))
    assert await status(headers=basic("alice")) == 200
    assert cluster.log("t").log_end_offset == 1, "only the POST"
