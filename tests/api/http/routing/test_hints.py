"""The error about a guessed URL, method or body ends with a command that works when it is pasted."""

import asyncio
import json
import re

import pytest
from aiohttp.test_utils import make_mocked_request

from api.http.hints.curl import curl
from api.http.routes import routes
from tests.programs import skip_without

C = "/v3/clusters/-"
RECORDS = f"{C}/topics/t/records"
AS_IT_IS = f"{RECORDS} -H 'Content-Type: application/octet-stream'"


async def command_for(api, method, path, body=None, **options):
    options.setdefault("headers", {"Content-Type": "application/x-www-form-urlencoded"})  # as `curl -d` does
    response = await api(method, path, data=body, **options)
    assert 400 <= response.status < 500, response
    return response.body["message"].partition(", run: ")[2]


async def test_guess_gets_the_request_that_was_meant(api):
    await api.topic()
    for method, path, body, meant in [
        ("GET", "/health", None, f"{C}/health"),
        ("GET", "/api/v1/topics", None, f"{C}/topics"),
        ("GET", f"{C}/queues", None, f"{C}/share-groups"),
        ("GET", "/groups/queues/lag", None, f"{C}/consumer-groups/queues/lags"),
        ("DELETE", "/topics/t", None, f"{C}/topics/t -X DELETE"),
        ("DELETE", "/v3/clusters/other/topic/t", None, "/v3/clusters/other/topics/t -X DELETE"),
        ("PUT", "/topics/a", None, f"""{C}/topics -X POST -d $'{{"topic_name":"a"}}'"""),
        ("POST", "/produce/t", "hi", f"{AS_IT_IS} -d 'hi'"),
        ("POST", "/topics/t", "hi", f"{AS_IT_IS} -d 'hi'"),
        ("POST", RECORDS, "it's", f"{AS_IT_IS} --data-binary @FILE"),
        ("POST", RECORDS, b"\xff\x1b", f"{AS_IT_IS} --data-binary @FILE"),
        ("POST", RECORDS, "x" * 501, f"{AS_IT_IS} --data-binary @FILE"),
        ("POST", "/users", '{"user_name":"a","password":"b"}', f"{C}/users -X POST --data-binary @FILE"),
        ("PUT", "/topics/t/configs", None, f"{C}/topics/t/configs:alter -X POST --data-binary @FILE"),
    ]:
        assert await command_for(api, method, path, body) == f"curl {api.cluster.url('', node=1)}{meant}"
    assert await api.values() == []


async def test_faulty_record_is_not_offered_to_be_stored_as_it_is(api):
    await api.topic()
    for body in (
        '{"value":{"type":"STRING","data":"a"},"partition":0}',
        '{"valeu":{"type":"STRING","data":"a"}}',
        '{"value": "a"',
        '{"partition_id":"a"}',
        '{"key":"k","value":"v","partition":0}',
    ):
        assert await command_for(api, "POST", RECORDS, body) == ""


async def test_example_of_a_trim_deletes_nothing(api):
    response = await api("DELETE", f"{C}/topics/t/partitions/0/records")
    assert '{"before_offset":0}' in response.body["message"]


async def test_read_does_not_lead_to_a_complete_change(api):
    for path in ("brokers/1/drained", "quorum/voters/1", "transactions/a/abort"):
        assert await command_for(api, "GET", f"{C}/{path}") == ""


async def test_change_of_the_cluster_does_not_lead_to_a_change_of_the_schema_registry(api):
    for method in ("PUT", "DELETE"):
        assert "-X" not in await command_for(api, method, f"{C}/configs")


def test_command_for_tls_has_a_place_for_the_ca():
    request = make_mocked_request("GET", "/", headers={"Host": "node"}).clone(scheme="https")
    assert curl(request, "/docs") == "curl --cacert CA_FILE https://node/docs"


async def test_hint_reveals_nothing_about_a_topic(api):
    before = await api("DELETE", "/topics/t")
    await api.topic()
    after = await api("DELETE", "/topics/t")
    assert (after.status, after.body) == (405, before.body)


async def test_unknown_path_names_the_cheat_sheet(api):
    response = await api("GET", "/xyzzy")
    assert response.status == 404
    assert "/console/manual/start/cheat-sheet.md" in response.body["message"]


@pytest.mark.long
async def test_only_a_delete_leads_to_a_delete_and_no_short_path_fails(api):
    for template in {route.path for route in routes()}:
        path = "/api" + re.sub(r"\{.*?\}", "1", template.removeprefix("/v3/clusters/{cluster_id}"))
        for method in ("GET", "POST", "PUT"):
            assert "-X DELETE" not in await command_for(api, method, path, '{"a":1}'), path


@pytest.mark.ci
@pytest.mark.parametrize("is_raw", [True, False], ids=["from the raw JSON", "from the decoded message"])
async def test_pasted_command_does_what_was_meant(api, tmp_path, monkeypatch, is_raw):
    skip_without("curl")
    monkeypatch.setenv("no_proxy", "*")

    async def paste(*guess, **options):
        command = await command_for(api, *guess, **options)
        text = json.dumps(command, ensure_ascii=False)[1:-1] if is_raw else command
        shell = await asyncio.create_subprocess_exec("bash", "-c", text, cwd=tmp_path, stdout=asyncio.subprocess.PIPE)
        return (await shell.communicate())[0].decode()

    await paste("POST", "/topics", '{"name": "t", "partitions": 1}')
    await paste("POST", RECORDS, 'say "$(touch a)" `touch b`; ü')
    await paste("POST", RECORDS, "@file", headers={"Content-Type": "text/plain"})
    await paste("POST", "/topics/t/messages", '{"key": "k", "value": "tea"}')
    await paste("PUT", RECORDS, '{"value": {"type": "STRING", "data": "cake"}}')
    assert await api.values() == ['say "$(touch a)" `touch b`; ü', "@file", "tea", "cake"]
    assert "cake" in await paste("GET", RECORDS)
    await paste("POST", RECORDS, json.dumps([{"value": {"type": "STRING", "data": text}} for text in "ab"]))
    assert (await api.values())[4:] == ["a", "b"]
    read = json.loads(await paste("GET", f"{C}/topics/t/partitions/0/records/2"))
    assert [record["value"]["data"] for record in read["records"]] == ["tea"]
    await paste("PUT", "/topics/t/config", '{"retention.ms": 86400000}')
    assert (await api("GET", f"{C}/topics/t/configs/retention.ms")).body["value"] == "86400000"
    assert "t';$(>c)" in await paste("DELETE", "/topics/t';$(>c)")
    await paste("DELETE", "/topics/t")
    assert (await api("GET", "/topics")).body == []
    assert list(tmp_path.iterdir()) == []
