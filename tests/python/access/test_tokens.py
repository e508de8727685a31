"""A worker, consumer or reader outlasts a failing token function with its own last token. Other calls do not."""

import asyncio
import json
import math
import time

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from kraft_log import AsyncClient, Client, testing
from kraft_log.core.access import tokens

KEY = ec.generate_private_key(ec.SECP256R1())


def signed(lifetime_s=600):
    return jwt.encode({"sub": "app", "iat": time.time(), "exp": time.time() + lifetime_s}, KEY, "ES256", {"kid": "a"})


class Provider:
    def __init__(self):
        self.token = signed()
        self.is_down = False

    def __call__(self):
        if self.is_down:
            raise ConnectionError("no answer for the secret sesame")
        return self.token

    async def fetch(self):
        await asyncio.sleep(0)
        return self()


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    file = tmp_path_factory.mktemp("tokens") / "keys.json"
    key = jwt.algorithms.ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "a"}
    file.write_text(json.dumps({"keys": [key]}))
    with testing.cluster(
        settings={"sasl.oauthbearer.jwks.endpoint.url": file.as_uri(), "sasl.oauthbearer.expected.issuer": "*"}
    ) as cluster:
        yield cluster.http_servers


@pytest.fixture
def other(servers):
    with Client(servers) as client:
        yield client


@pytest.fixture
def topic(other):
    name = f"t{len(other.api.list_topics_v2())}"
    other.create_topic(name, partitions=1)
    other.send(name, "a")
    return name


def test_a_running_reader_and_consumer_go_on_but_lend_their_token_to_no_call(connect, servers, other, topic, caplog):
    provider = Provider()
    kraft = connect(servers, token=provider)
    reader = kraft.read(topic, follow=True)
    with kraft.consume(topic, group=topic) as consumer:
        assert next(reader).text == next(consumer).text == "a"
        provider.is_down = True
        other.send(topic, "b")
        assert next(reader).text == next(consumer).text == "b"
        for call in (kraft.api.list_topics, lambda: next(kraft.read(topic))):
            with pytest.raises(ConnectionError):
                call()
        with kraft.atomic(commit=consumer):
            pass
    assert [lag["current_offset"] for lag in other.api.list_consumer_lags(topic)["data"]] == [2]
    assert caplog.text.count("has raised ConnectionError") == 2
    assert "sesame" not in caplog.text


async def test_a_worker_with_an_async_function_finishes_its_jobs(servers, other, topic):
    provider, done = Provider(), []

    async def handle(job):
        provider.is_down = True
        done.append(job.text)

    other.send(topic, "b")
    async with AsyncClient(servers, token=provider.fetch, timeout_s=math.inf) as kraft:
        await kraft.work(topic, handle, group=topic, drain=True)
    assert done == ["a", "b"]
    with Client(servers, token=provider.fetch) as blocking, pytest.raises(TypeError, match="use AsyncClient"):
        blocking.api.list_topics()


async def test_the_function_is_tried_again_and_an_expired_token_is_not_kept(monkeypatch):
    monkeypatch.setattr(tokens, "RETRY_S", 0)
    monkeypatch.setattr(tokens, "SLOW_FAILURE_FACTOR", 0)
    provider, last = Provider(), tokens.LastToken()
    first = await last.renew(provider.fetch)
    provider.is_down, provider.token = True, signed(-1)
    assert await last.renew(provider.fetch) == first
    provider.is_down = False
    assert provider.token == await last.renew(provider.fetch)
    provider.is_down = True
    with pytest.raises(ConnectionError):
        await last.renew(provider.fetch)


def test_a_token_file_is_read_again_and_may_be_empty_while_its_token_is_valid(tmp_path):
    file = tokens.TokenFile(str(tmp_path / "token"))
    valid, expired = signed(), signed(-1)
    for content, expected in ((f"{valid}\n", valid), ("", valid), (expired, expired)):
        file.path.write_text(content)
        assert file.read() == expected
    file.path.unlink()
    with pytest.raises(ValueError, match="No such file"):
        file.read()
