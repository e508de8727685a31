"""A client or a command that meets a node of an older release says so, once."""

import pytest

from cli.main import run
from kraft_log import Client, Refused
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.protocol.older_nodes import older_node_notice

REFUSAL = b'{"error_code": 400, "message": "unknown field"}'
ADVICE = "upgrade the nodes before their clients"


@pytest.fixture
def newer_client(monkeypatch):
    monkeypatch.setattr("kraft_log.core.protocol.older_nodes.VERSION", "99.0.0")


@pytest.mark.parametrize(
    ("answer", "is_older"),
    [
        (Answer(200, {"kraft-cluster": "shop"}, b"{}"), True),
        (Answer(400, {}, REFUSAL), True),
        (Answer(400, {"kraft-release": "2.9.5"}, REFUSAL), True),
        (Answer(400, {"kraft-release": "2.10.0"}, REFUSAL), False),
        (Answer(400, {"kraft-release": "3.0.0"}, REFUSAL), False),
        (Answer(200, {}, b"{}"), False),
        (Answer(404, {}, b"<title>a proxy's page</title>"), False),
        (Answer(401, {}, REFUSAL), False),
    ],
)
def test_only_a_nodes_own_response_shows_its_release(monkeypatch, answer, is_older):
    monkeypatch.setattr("kraft_log.core.protocol.older_nodes.VERSION", "2.10.3")
    assert (older_node_notice("a:8082", answer) is not None) == is_older


def test_a_node_of_the_same_release_causes_no_notice(kraft_cluster, caplog, capfd):
    with Client(kraft_cluster.http_url) as kraft, pytest.raises(Refused):
        kraft.api.get_topic("missing")
    assert run(["-b", kraft_cluster.http_url, "topic", "describe", "missing"]) == 3
    assert ADVICE not in caplog.text + capfd.readouterr().err


@pytest.mark.usefixtures("newer_client")
def test_a_client_warns_once(kraft_cluster, caplog):
    with Client(kraft_cluster.http_url) as kraft:
        for _ in range(2):
            with pytest.raises(Refused):
                kraft.api.get_topic("missing")
    assert caplog.text.count(ADVICE) == 1


@pytest.mark.usefixtures("newer_client")
def test_a_command_says_it_only_if_it_fails(kraft_cluster, capfd):
    assert run(["-b", kraft_cluster.http_url, "topic", "list"]) == 0
    assert ADVICE not in capfd.readouterr().err
    assert run(["-b", kraft_cluster.http_url, "topic", "describe", "missing"]) == 3
    assert capfd.readouterr().err.count(ADVICE) == 1
