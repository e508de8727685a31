"""What needs no cluster: the generated files, the twins' signatures, the imports, the rules for retries and nodes.

The errors of a request never hide that an attempt may have changed something (S15).
"""

import asyncio
import inspect
import json
import subprocess
import sys

import msgspec
import pytest

import kraft_log
from kraft_log import AsyncClient, Client, Message, OutcomeUnknown, Refused, Unavailable
from kraft_log.core.access.addresses import parse_server
from kraft_log.core.producing.producer import Producer
from kraft_log.core.protocol.calls import Answer, Call
from kraft_log.core.protocol.retries import Attempts, NoAnswerError
from kraft_log.core.requests.requester import read_answer
from kraft_log.core.requests.session import Session, usable_nodes
from kraft_log.core.runtimes.async_runtime import AsyncRuntime
from scripts.python_api import generated


def test_the_generated_files_are_current():
    stale = [path.name for path, source in generated().items() if source != path.read_text(encoding="utf-8")]
    assert not stale, "run scripts/check --fix"


def test_both_clients_have_the_same_methods_with_the_same_arguments():
    def surface(client):
        methods = inspect.getmembers(client, inspect.isfunction)
        return {
            name: [
                (argument.name, argument.kind, argument.default)
                for argument in inspect.signature(method).parameters.values()
            ]
            for name, method in methods
            if not name.startswith("_")
        }

    assert surface(AsyncClient) == surface(Client)
    assert all(getattr(kraft_log, name).__name__ == name for name in kraft_log.__all__)


@pytest.mark.ci
def test_the_blocking_client_imports_nothing_slow():
    program = "import sys; from kraft_log import Client; Client('a').api; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert not {"aiohttp", "asyncio", "pydantic", "kraft_log.api_types"}.intersection(modules)


@pytest.mark.ci
def test_the_package_can_be_read_without_aiohttp():
    program = (
        "import asyncio, pydoc, sys; sys.modules['aiohttp'] = None; from kraft_log import *;"
        "print(pydoc.render_doc('kraft_log')); asyncio.run(AsyncClient('127.0.0.1:1').send('t', 'v'))"
    )
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert "AsyncConsumer" in ended.stdout
    assert "pip install aiohttp" in ended.stderr


def error(status, **fields):
    return Answer(status, {}, json.dumps({"error_code": status, "message": "no", **fields}).encode())


REFUSED, BROKEN = NoAnswerError("a", "refused", is_sent=False), NoAnswerError("a", "broken", is_sent=True)
READ = Call("GET", "/")
WRITE = Call("POST", "/", is_write=True, is_repeatable=False)
IDEMPOTENT = WRITE._replace(is_repeatable=True)


@pytest.mark.parametrize(
    ("call", "failures", "expected"),
    [
        (READ, [BROKEN, error(503, outcome="unknown"), error(404)], Refused),
        (READ, [REFUSED, REFUSED], Unavailable),
        (WRITE, [REFUSED, error(503, outcome="not_written"), error(429), error(507)], Unavailable),
        (WRITE, [error(503), BROKEN], OutcomeUnknown),
        (WRITE, [error(503, outcome="unknown")], OutcomeUnknown),
        (WRITE, [error(500, error_code=50002)], Refused),
        (WRITE, [error(504)], OutcomeUnknown),
        (IDEMPOTENT, [BROKEN, error(403)], OutcomeUnknown),
        (IDEMPOTENT, [error(503, outcome="unknown"), REFUSED, REFUSED], OutcomeUnknown),
    ],
)
def test_only_the_last_failure_ends_a_request_and_doubt_is_never_forgotten(call, failures, expected):
    attempts = Attempts(call, {}, servers_count=2, timeout_s=30, now_s=0)

    def meet(failure):
        (attempts.on_refusal if isinstance(failure, Answer) else attempts.on_silence)(failure, 1)

    for failure in failures[:-1]:
        meet(failure)
    with pytest.raises(expected):
        meet(failures[-1])


@pytest.mark.parametrize(
    ("given", "advertised", "expected"),
    [
        ("localhost:1", ["127.0.0.1:1", "127.0.0.1:2"], ["localhost:1", "127.0.0.1:2"]),
        ("https://a:1", ["a:1", "b:1", "localhost:2"], ["https://a:1", "https://b:1"]),
        ("localhost:5000", ["localhost:8082"], []),
        ("proxy:1", ["a:1", "b:1"], []),
        ("localhost:1", ["localhost:1", "b:1"], ["localhost:1"]),
    ],
)
def test_a_login_goes_only_to_addresses_that_surely_are_this_clusters(given, advertised, expected):
    listeners = {node_id: parse_server(address)[1:3] for node_id, address in enumerate(advertised)}
    assert [*map(str, usable_nodes([parse_server(given)], listeners, has_login=True).values())] == expected


@pytest.mark.parametrize(
    "arguments",
    [
        {"servers": "https://a:ses,ame@b"},
        {"servers": ""},
        {"password": "sesame"},
        {"user": "a", "token": "sesame"},
        {"timeout_s": 0},
    ],
)
def test_bad_arguments_are_refused_without_their_secret(arguments):
    with pytest.raises(ValueError) as failure:
        Client(**arguments)
    assert "ses" not in str(failure.value)


async def test_a_list_lacks_what_any_of_its_pages_lacks():
    pages = {
        "/": {
            "data": [1],
            "metadata": {"next": "https://proxy/kafka/?after=1"},
            "unanswered": ["a"],
            "is_complete": True,
        },
        "/?after=1": {"data": [2], "metadata": {"next": None}, "unanswered": ["a", "b"], "is_complete": False},
    }

    async def request(call):
        return Answer(200, {}, json.dumps(pages[call.target]).encode())

    whole = await read_answer(request, READ, {})
    assert (whole["data"], whole["unanswered"], whole["is_complete"]) == ([1, 2], ["a", "b"], False)


class CountedWrites(AsyncRuntime):
    """A topic with one partition, whose node answers after an iteration of the event loop."""

    def __init__(self):
        super().__init__()
        self.sizes = []

    async def exchange(self, attempt):
        if "/records" in attempt.call.target:
            self.sizes.append(len(msgspec.msgpack.decode(attempt.call.body)["records"]))
        await asyncio.sleep(0)
        fields = {"data": [], "partitions_count": 1, "producer_id": 1, "producer_epoch": 0, "offsets": [{"offset": 0}]}
        return Answer(200, {"content-type": "application/vnd.kraft.partial+json"}, json.dumps(fields).encode())


async def test_senders_that_have_missed_a_request_share_the_next_ones_with_the_others():
    node = CountedWrites()
    producer = Producer(Session(Client("127.0.0.1:1")._settings, node))

    async def sender(*, is_late):
        while is_late and not node.sizes:  # noqa: ASYNC110 - until the first request is under way
            await asyncio.sleep(0)
        for _ in range(5):
            await producer.send("t", Message(b""), schema=False)

    await asyncio.gather(*(sender(is_late=number >= 6) for number in range(8)))
    assert node.sizes == [6, 8, 8, 8, 8, 2]
