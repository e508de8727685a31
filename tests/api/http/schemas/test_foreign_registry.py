"""A node gets the schemas of records from the registry of schema.registry.url, whatever that answers."""

import asyncio
import base64
from urllib.parse import quote

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from api.http.schemas import foreign_registry as reads
from broker.configuration.config import ConfigError, load_config
from cli.local.ports import free_ports
from tests.api.http.conftest import quick
from tests.api.http.harness.schema_registries import schema_registry
from tests.api.slow_reader import server_tls

SCHEMAS = "/v3/clusters/-/topics/t/schemas"


@pytest.fixture
async def registry():
    async with schema_registry() as made:
        yield made


@pytest.fixture
def settings(registry):
    return quick(schema_registry_url=registry.url)


@pytest.fixture(autouse=True)
async def topic(api):
    await api.topic()


async def test_a_schema_comes_with_all_that_it_refers_to_and_is_asked_for_once(api, registry):
    registry.add(42, "Order", "a/b")
    registry.add("a%2Fb", "int", "c")
    registry.add("c", "long", "a/b")
    expected = {"schema_id": 42, "schema_type": "AVRO", "schema": '"Order"', "references": ['"long"', '"int"']}
    assert [(await api("GET", f"{SCHEMAS}/42")).body for _ in range(2)] == [expected] * 2
    login = f"Basic {base64.b64encode(b'kraft:s3cret').decode()}"
    assert [request.headers["Authorization"] for request in registry.requests] == [login] * 3


@pytest.mark.ci
async def test_a_registry_over_https_is_trusted_by_the_authorities_of_the_system(registry, tmp_path, monkeypatch):
    registry.add(1, "int")
    server = RawTestServer(registry.answer)
    await server.start_server(ssl=server_tls(tmp_path))
    before, after = (reads.RegistryOverHttp(f"https://127.0.0.1:{server.port}") for _ in range(2))
    try:
        with pytest.raises(reads.ForeignRegistryError, match="no certificate that this node trusts"):
            await before.find(1)
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
        assert (await after.find(1)).schema.source.text == '"int"'
    finally:
        await asyncio.gather(before.close(), after.close(), server.close())


async def test_only_the_last_schemas_are_kept(api, registry, monkeypatch):
    monkeypatch.setattr("broker.schemas.client.KEPT_BYTES_MAX", 2000)
    for schema_id in (1, 2, 2, 1):
        registry.add(schema_id, "int")
        assert (await api("GET", f"{SCHEMAS}/{schema_id}")).status == 200
    assert [request.path[-1] for request in registry.requests] == ["1", "2", "1"]


@pytest.mark.parametrize(("schema_id", "status"), [("7", 404), ("-1", 400), ("..%2Fconfig", 400), ("2147483648", 400)])
async def test_an_id_without_a_schema_is_refused(api, schema_id, status):
    assert (await api("GET", f"{SCHEMAS}/{schema_id}")).status == status


FAILURES = {
    "status 401": {"status": 401, "text": "s3cret"},
    "status 302": {"status": 302, "headers": {"Location": "/schemas/ids/1"}},
    "something other than a schema": {"text": "<html>s3cret"},
    "more than 1,048,576 bytes": {"text": " " * 1_100_000},
    "did not respond": None,
}


@pytest.mark.sampled(2)
@pytest.mark.parametrize("problem", FAILURES)
async def test_a_failure_of_the_registry_is_named_and_not_kept(api, registry, problem, monkeypatch):
    is_over = asyncio.Event()

    async def fail():
        if FAILURES[problem] is None:
            await is_over.wait()
        return web.Response(**FAILURES[problem] or {})

    registry.answers["/schemas/ids/42"] = fail
    with monkeypatch.context() as patch:
        if FAILURES[problem] is None:
            patch.setattr(reads, "ANSWER_S", 0.01)
        answer = await api("GET", f"{SCHEMAS}/42")
    is_over.set()
    assert answer.status == 502
    assert problem in answer.body["message"]
    assert "s3cret" not in answer.body["message"]
    registry.add(42, "int")
    assert (await api("GET", f"{SCHEMAS}/42")).status == 200


async def test_references_have_an_end(api, registry, monkeypatch):
    monkeypatch.setattr(reads, "REFERENCES_MAX", 1)
    registry.add(42, "int", "a", "b")
    registry.add("b", "int")
    assert "more than 1 others" in (await api("GET", f"{SCHEMAS}/42")).body["message"]


@pytest.mark.parametrize("settings", [quick()], ids=[""])
async def test_without_the_setting_the_schemas_are_those_of_our_registry(api):
    answer = await api("GET", f"{SCHEMAS}/42")
    assert answer.status == 404
    assert "lacks schema 42" in answer.body["message"]


async def test_a_registry_that_is_down_is_named():
    client = reads.RegistryOverHttp(f"http://127.0.0.1:{free_ports(1)[0]}")
    with pytest.raises(reads.ForeignRegistryError, match="cannot be reached"):
        await client.find(42)
    await client.close()


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    "password", ["ab/cd+ef==", "/ab", "12/ab", "a#b", "a?b", "a@b", "a:b,c", "[a] b", "100%", "ä", "€"]
)
async def test_a_password_may_have_any_character(registry, password):
    registry.add(1, "string")
    address = registry.url.rpartition("@")[2]
    for written in (password, quote(password, safe="")):
        config, _ = load_config(None, {}, [f"schema.registry.url=http://KEY:{written}@{address}"])
        client = reads.RegistryOverHttp(config.schema_registry_url)
        await client.find(1)
        await client.close()
        sent = base64.b64decode(registry.requests[-1].headers["Authorization"].removeprefix("Basic "))
        assert sent.decode("utf-8" if password == "€" else "latin-1") == f"KEY:{password}"


@pytest.mark.parametrize("url", ["https://host/a@b", "https://host:8081/a@b/c", "https://u:p@host/a@b"])
def test_an_at_sign_in_the_path_begins_no_host(url):
    assert load_config(None, {}, [f"schema.registry.url={url}"])[0].schema_registry_url == url


@pytest.mark.parametrize(
    "url", ["u:s3cret@host", "ftp://u:s3cret@host", "http://u:s3cret@", "http://u:s3cret@h?x", "http://u:s3cret@[",
            "http://u:s3cret@a,http://u:s3cret@b", "http://u:s3cret#host"],
)  # fmt: skip
def test_a_refused_address_does_not_show_its_password(url):
    with pytest.raises(ConfigError, match="expected one address") as caught:
        load_config(None, {}, [f"schema.registry.url={url}"])
    assert "s3cret" not in str(caught.value)
