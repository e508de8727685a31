"""With the same files and environment, the command and the Python client go to the same servers with the same login."""

import base64
import os
from pathlib import Path

import pytest

from cli.jobs.function_environment import function_environment
from cli.terminal.invocation import Invocation
from kraft_log import Client
from kraft_log.core.runtimes.blocking_runtime import run

ALICE = "Basic " + base64.b64encode("alice:wörd".encode()).decode()
BOB = "Basic " + base64.b64encode(b"bob:secret").decode()
SASL = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
JAAS = SASL + "sasl.jaas.config : x required \\\n  username='alice' \\\n  password=wörd;"
OF_TOKENS = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER"


@pytest.fixture
def write(cluster, away, monkeypatch):
    (away / "secret").write_text("secret\n", encoding="utf-16")
    monkeypatch.setenv("KRAFT_COMMAND_CONFIG", "file")
    start = f"metadata.broker.list=OUTSIDE://{cluster.address}\n"
    return lambda text, encoding="utf-8": (away / "file").write_text(start + text, encoding=encoding)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("text", "encoding", "environment", "expected"),
    [
        (JAAS, "latin-1", {}, ALICE),
        (JAAS, "utf-16", {"KRAFT_USER": "", "KRAFT_BOOTSTRAP_SERVER": "", "KRAFT_TOKEN_FILE": ""}, ALICE),
        (JAAS, "utf-8", {"KRAFT_PASSWORD_FILE": "secret"}, ALICE),
        (JAAS, "utf-8", {"KRAFT_USER": "bob", "KRAFT_PASSWORD_FILE": "secret", "KRAFT_TOKEN_FILE": "secret"}, BOB),
        (JAAS, "utf-8", {"KRAFT_TOKEN_FILE": "secret"}, "Bearer secret"),
        (OF_TOKENS, "utf-8", {"KRAFT_TOKEN_FILE": "secret"}, "Bearer secret"),
        ('sasl_plain_username="alice",\nsasl_plain_password="w\\u00f6rd",', "utf-8", {}, ALICE),
        ("[default]\nsasl.username=bob", "utf-8-sig", {"KRAFT_PASSWORD": "secret"}, BOB),
        ("", "utf-8", {}, None),
    ],
)
def test_command_and_client_log_in_alike(kraft, cluster, write, monkeypatch, text, encoding, environment, expected):
    write(text, encoding)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    assert kraft("topic", "list").code == 0
    settings = Client()._settings
    assert [*map(str, settings.servers)] == [cluster.address]
    assert {*cluster.authorizations, run(settings.authorization(None))} == {expected}


@pytest.mark.sampled(2)
@pytest.mark.parametrize("text", [OF_TOKENS, SASL, "=====", "security.protocol=NONE", "security_protocol=protocol"])
def test_the_client_warns_of_a_flaw_that_the_command_refuses(kraft, cluster, write, caplog, text):
    write(text)
    scheme = "https://" if text.endswith(("=NONE", "=protocol")) else ""
    assert [*map(str, Client()._settings.servers)] == [scheme + cluster.address]
    assert caplog.messages[0].partition(";")[0] in kraft("topic", "list").err


@pytest.mark.ci
def test_a_workers_function_gets_the_path_and_the_token_file(away, monkeypatch):
    Path("token").write_text("secret")
    monkeypatch.setenv("KRAFT_USER", "alice")
    invocation = Invocation(token_file="token", typed={"bootstrap_servers", "token_file"})
    servers = Client("https://127.0.0.1:1/kafka", token="other")._settings.servers
    found = function_environment(invocation, lambda: servers)
    monkeypatch.setattr(Client, "_environment", {os.fsdecode(name): os.fsdecode(text) for name, text in found.items()})
    monkeypatch.chdir(away.parent)
    settings = Client()._settings
    assert [*map(str, settings.servers)] == ["https://127.0.0.1:1/kafka"]
    assert run(settings.authorization(None)) == "Bearer secret"


def test_neither_the_command_nor_the_python_client_becomes_anonymous_for_lack_of_a_password(kraft, write):
    write("sasl.username=alice")
    with pytest.raises(ValueError) as refused:
        Client()
    assert str(refused.value) in kraft("topic", "list").err
    assert Client(token="own")._settings.has_login


def test_a_typed_token_file_goes_before_the_environment_and_is_read_for_each_request(kraft, cluster, away, monkeypatch):
    monkeypatch.setenv("KRAFT_USER", "alice")
    assert "token: No such file" in kraft("topic", "list", "--token-file", "token").err
    assert "can't be combined" in kraft("topic", "list", "--token-file", "token", "--user", "a").err
    assert "is empty" in kraft("topic", "list", "--token-file", "").err
    Path("token").write_text("old")
    cluster.rules.append(lambda *_: (away / "token").write_text("new") and None)
    assert kraft("topic", "create", "a", "b", "--token-file", "token").code == 0
    assert [*dict.fromkeys(cluster.authorizations)] == ["Bearer old", "Bearer new"]
