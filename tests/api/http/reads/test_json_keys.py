"""With `format=json`, a key that is not JSON blocks no read of v3, and an error names the key or the value."""

import pytest

from tests.api.http.harness.instance_client import Client
from tests.api.http.harness.real_groups import group_cluster
from tests.api.http.harness.sent_batches import send

TOPIC = "/v3/clusters/-/topics/t"
NDJSON = {"Accept": "application/x-ndjson"}
KEYS = {
    b"ann": {"type": "STRING", "data": "ann"},
    b"": {"type": "STRING", "data": ""},
    b"a\nb": {"type": "STRING", "data": "a\nb"},
    b"\xff": {"type": "BINARY", "data": "/w=="},
    b'{"id":\n7}': {"type": "JSON", "data": {"id": 7}},
    None: None,
}


@pytest.mark.ci
async def test_every_read_of_v3_returns_a_key_that_is_not_json_as_auto_does(tmp_path):
    async with group_cluster(tmp_path, replicas=1) as api:
        await api.replicated("t", [[2]])
        await api.cluster.led("t", 1)
        for key in KEYS:
            await send(api, b'{"lamps":2}', key=key)
        instance = await Client(api, nodes=(1,)).make(["t"])

        async def read(method, path, **options):
            return (await api(method, f"{path}format=json", **options)).body

        consumed = await read("POST", f"{TOPIC}/partitions/-/records:consume?", json={"from_beginning": True})
        polled = (await instance("GET", "/records?format=json&timeout=30000")).body
        wanted_jobs = {"topics": ["t"], "max_records": 10, "timeout": 30_000}
        reads = {
            "fetch": (await read("GET", f"{TOPIC}/partitions/0/records?"))["records"],
            "lines": await read("GET", f"{TOPIC}/partitions/0/records?", headers=NDJSON),
            "consume": consumed["partition_data_list"][0]["records"],
            "poll": polled["partition_data_list"][0]["records"],
            "jobs": (await read("POST", "/v3/clusters/-/share-groups/q/records:acquire?", json=wanted_jobs))["records"],
        }
        for path in ("records:stream?", "partitions/0/records:stream?", "records:stream?contains=lamps&"):
            lines = await read("GET", f"{TOPIC}/{path}offset=earliest&timeout=0&", headers=NDJSON)
            reads[path] = [line for line in lines if "event" not in line]

    expected = [(key, {"type": "JSON", "data": {"lamps": 2}}) for key in KEYS.values()]
    for name, records in reads.items():
        assert [(record["key"], record["value"]) for record in records] == expected, name


@pytest.mark.parametrize(
    ("path", "key", "value", "part", "form"),
    [
        ("/topics/t/partitions/0/records?offset=0", b"ann", b"1", "key", "JSON"),
        ("/topics/t/partitions/0/records?offset=0", b"ann", b"tea", "key", "JSON"),
        ("/topics/t/partitions/0/records?offset=0", b'"ann"', b"tea", "value", "JSON"),
        (f"{TOPIC}/partitions/0/records?format=json", b"ann", b"tea", "value", "JSON"),
        (f"{TOPIC}/partitions/0/records?format=string", b"\xff", b"tea", "key", "valid UTF-8"),
        (f"{TOPIC}/partitions/0/records?format=string", b"ann", b"\xff", "value", "valid UTF-8"),
    ],
)
async def test_the_error_says_whether_the_key_or_the_value_does_not_fit(api, path, key, value, part, form):
    await api.topic()
    await send(api, value, key=key)
    refused = await api("GET", path)
    assert (refused.status, refused.body["next_offset"]) == (422, 1)
    assert f"the {part} of the record at offset 0 of partition 0 of topic 't' is not {form}:" in refused.body["message"]
