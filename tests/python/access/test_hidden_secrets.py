"""N3: no error, frame, log line or event of Sentry has the login, a record's content or a job's arguments."""

import asyncio
import dataclasses
import json
import os
import subprocess
import sys
import traceback
from pathlib import Path

import pytest

from archive.s3_settings import choose_settings
from archive.store_url import parse_store_url
from cli.client.login import Login, TokenLogin
from kraft_log import AsyncClient, Client, Record, Unavailable
from kraft_log.core.access.client_properties import read_client_properties, read_properties
from kraft_log.core.access.tokens import TokenFile
from kraft_log.core.runtimes.blocking_runtime import run
from tests.cli.harness.closed_port import closed_port
from tests.python.harness.leaks import chain_of, places_of, shown

MARK = os.urandom(8).hex()
ERRORS_BY_WAY = {
    "refused": {"Refused"},
    "wrong login": {"Refused"},
    "bad certificate": {"Refused", "Unavailable"},
    "unreachable": {"Unavailable"},
    "timed out": {"Unavailable", "OutcomeUnknown"},
}
CELERYS_OWN_FRAMES = {
    "login in celery.app.base:send_task",
    "payload in celery.app.base:send_task",
    "payload in celery.app.amqp:send_task_message",
    "payload in kombu.messaging:publish",
    "payload in kombu.messaging:_publish",
    "payload in sentry_sdk.integrations.celery:apply_async",
    "payload in sentry_sdk.integrations.celery:sentry_publish",
}
"""They call the transport, so no exception has them yet when it leaves Kraft."""


@pytest.mark.parametrize(
    "reported",
    [
        pytest.param(r"^[an]|Celery| (send|enqueue|relay), ", id="some_events", marks=pytest.mark.ci),
        pytest.param("", id="all_events", marks=pytest.mark.long),
    ],
)
def test_each_public_call_fails_in_each_way_without_a_leak(reported, tmp_path):
    program = [sys.executable, "-m", "tests.python.access.failing_calls", tmp_path, reported]
    ended = subprocess.run(program, cwd=Path(__file__).parents[3], capture_output=True, timeout=300, check=False)
    assert ended.returncode == 0, ended.stderr
    report = json.loads(ended.stdout)

    assert {place: calls for place, calls in report["leaks"].items() if place not in CELERYS_OWN_FRAMES} == {}
    assert "payload in kombu.messaging:publish" in report["leaks"], "the sweep does not find what is there"
    assert report["events_count"] is None or report["events_count"] > 30
    assert set(report["calls"]) == {name for name in dir(Client) if not name.startswith("_")} - {"close"}
    assert [name for name, error in report["errors"].items() if error is None] == []
    for name, error in report["errors"].items():
        call, _, way = name.partition(", ")
        assert not way or call == "Celery" or error in ERRORS_BY_WAY[way], name


def test_every_source_of_a_secret_gives_a_text_that_hides_it(tmp_path, monkeypatch):
    (tmp_path / "secret").write_text(MARK)
    (tmp_path / "client.properties").write_text(
        f'sasl.jaas.config=Module required username="shop" password="{MARK}";\nssl.key.password={MARK}\n'
    )
    keys = {"AWS_ACCESS_KEY_ID": MARK, "AWS_SECRET_ACCESS_KEY": MARK, "AWS_SESSION_TOKEN": MARK}
    clients = [Client("a", user="shop", password=MARK), Client("a", token=MARK), Client("a", token=lambda: MARK)]
    monkeypatch.setenv("KRAFT_PASSWORD", MARK)
    clients.append(Client("a", user="shop"))
    monkeypatch.setenv("KRAFT_PASSWORD_FILE", str(tmp_path / "secret"))
    clients.append(Client("a", user="shop"))
    headers = [run(client._settings.authorization(None)) for client in clients]
    headers += [Login("shop").authorization, TokenLogin(TokenFile(tmp_path / "secret")).authorization]
    others = [
        [(vars(client._settings), client._settings.secrets()) for client in clients],
        Login("shop", tmp_path / "secret").read_password(),
        read_properties(tmp_path / "client.properties"),
        read_client_properties(tmp_path / "client.properties"),
        choose_settings(parse_store_url("s3://bucket?endpoint=http://127.0.0.1:1"), keys),
    ]

    assert {str(header).partition(" ")[0] for header in headers} == {"Basic", "Bearer"}
    assert {repr(header) for header in headers} == {"<secret>"}
    assert MARK not in shown(others)


def test_a_traceback_keeps_its_lines_and_the_applications_variables(kraft_cluster, topic):
    def messages():
        own = "of the generator"
        yield own
        raise LookupError

    def send():
        with Client(f"127.0.0.1:{closed_port()}") as kraft:
            try:
                own = "of the handler"
                raise KeyError(own)  # noqa: TRY301 - it becomes the context
            except KeyError:
                kraft.list_topics()

    with pytest.raises(Unavailable) as unavailable:
        send()
    with pytest.raises(LookupError) as lookup:
        Client(kraft_cluster.http_servers).send_many(topic, messages())

    printed = "".join(traceback.format_exception(unavailable.value))
    assert "in list_topics\n    return run(" in printed
    assert "socket.py" in printed
    assert "tests.python.access.test_hidden_secrets:send" in places_of(
        ["of the handler"], chain_of(unavailable.value)[-1]
    )
    assert "tests.python.access.test_hidden_secrets:messages" in places_of(["of the generator"], lookup.value)


@pytest.mark.ci
def test_djangos_error_page_and_pythons_own_report_show_the_lines_of_empty_frames():
    pytest.importorskip("django")
    program = f"""
import sys, django.conf, django.views.debug, kraft_log
django.conf.settings.configure(SECRET_KEY="a")
django.setup()
try:
    kraft_log.Client("127.0.0.1:{closed_port()}").list_topics()
except kraft_log.Unavailable:
    reporter = django.views.debug.ExceptionReporter(None, *sys.exc_info())
    print(reporter.get_traceback_text(), len(reporter.get_traceback_html()))
    raise
"""
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)

    assert "in list_topics\n    return run(" in ended.stdout, ended.stderr
    assert "in list_topics\n    return run(" in ended.stderr


def test_a_callback_keeps_its_variables_and_may_raise_a_frozen_exception():
    @dataclasses.dataclass(frozen=True)
    class NoTokenError(Exception):
        pass

    def token():
        own = MARK
        raise NoTokenError from KeyError(len(own))

    with pytest.raises(NoTokenError) as raised:
        Client("http://127.0.0.1:1", token=token).list_topics()

    assert "tests.python.access.test_hidden_secrets:token" in places_of([MARK], raised.value)


async def test_a_failed_send_leaves_the_background_tasks_running(kraft_cluster, topic):
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        await kraft.create_topic(topic, partitions=1, configs={"max.message.bytes": 1000}, exist_ok=True)
        sends = [kraft.send(topic, MARK * 2**17), kraft.send(topic, "small")]
        error, receipt = await asyncio.gather(*sends, return_exceptions=True)

        assert places_of([MARK], error) == set()
        assert receipt.offset == 0
        assert (await kraft.send(topic, "later")).offset == 1


@pytest.mark.parametrize("decode", [Record.json, lambda record: record.json(int), Record.text.fget])
def test_a_value_that_cannot_be_decoded_is_in_no_frame_of_kraft(decode):
    with pytest.raises(ValueError, match=r"decode|offset") as raised:
        decode(Record(value=MARK.encode() + b"\xff"))

    assert {place for place in places_of([MARK], raised.value) if not place.startswith("tests.")} == set()
