"""Choice of the server, retries, and the exit code of each failure."""

import socket
import ssl
import threading
from contextlib import suppress

import pytest

from cli.client.bootstrap import Server, parse_server
from cli.client.http_client import HttpClient, OutcomeUnknown
from cli.security.authority import Authority
from cli.terminal.failure import Failure
from tests.cli.harness.closed_port import closed_port


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("localhost", Server("http", "localhost", 8082)),
        ("10.0.0.1:80", Server("http", "10.0.0.1", 80)),
        ("http://a:1/", Server("http", "a", 1, chooses_plaintext=True)),
        ("https://a:1", Server("https", "a", 1)),
        ("[::1]:8082", Server("http", "::1", 8082)),
        ("[::1]", Server("http", "::1", 8082)),
        ("[::1]:80/a/b%20c/", Server("http", "::1", 80, prefix="/a/b%20c")),
        ("https://a/kafka", Server("https", "a", 8082, prefix="/kafka", guesses_port=True)),
    ],
)
def test_all_formats_of_servers_are_parsed(text, expected):
    assert parse_server(text) == expected


@pytest.mark.parametrize(
    "text", ["ftp://a:1", "a:b", ":8082", "a:0", "a:70000", "::1:8082", "a/b:1", "a/../b", "a//b", "a/b?c", "a/ä"]
)
def test_an_invalid_server_is_a_usage_error(text):
    with pytest.raises(Failure) as caught:
        parse_server(text)
    assert caught.value.exit_code == 2


def test_a_password_in_an_address_is_refused_and_not_repeated():
    with pytest.raises(Failure) as caught:
        parse_server("https://alice:wonderland@localhost:8082")
    assert (caught.value.exit_code == 2)  # fmt: skip
    assert "--user" in caught.value.message
    assert "wonderland" not in caught.value.message


def test_if_a_server_is_down_the_next_one_is_tried(kraft, cluster):
    ended = kraft("topic", "list", "-b", f"127.0.0.1:{closed_port()},{cluster.address}")
    assert ended.code == 0


def test_the_command_line_wins_over_the_environment_wherever_it_names_a_server(kraft, cluster, monkeypatch):
    """Deleting a topic on the environment's cluster instead of the given one could not be undone."""
    other = f"127.0.0.1:{closed_port()}"
    for arguments in (
        ["-b", other, "topic", "list"], ["topic", "-b", other, "list"], ["topic", "list", "-b", other],
    ):  # fmt: skip
        assert kraft(*arguments).code == 5
    assert cluster.requests == []
    assert kraft("-b", other, "topic", "-b", cluster.address, "list").code == 2, "neither one wins"


def test_no_server_ends_with_5_and_a_hint(kraft):
    ended = kraft("topic", "list", "-b", f"127.0.0.1:{closed_port()}")
    assert ended.code == 5
    assert "connection refused" in ended.err
    assert "kraft doctor" in ended.err


def test_a_node_that_accepts_a_request_without_answering_is_given_up_for_the_next(kraft, cluster, monkeypatch):
    monkeypatch.setattr("kraft_log.core.protocol.retries.READ_ATTEMPT_S", 2)
    with socket.create_server(("127.0.0.1", 0)) as paused:
        ended = kraft("topic", "list", "-b", f"127.0.0.1:{paused.getsockname()[1]},{cluster.address}")
    assert ended.code == 0


def test_a_closed_kafka_port_is_reported_with_the_http_port(kraft, monkeypatch):
    port = closed_port()
    monkeypatch.setattr("cli.client.http_client.usual_http_port", lambda given: 8082 if given == port else None)
    assert "-b 127.0.0.1:8082" in kraft("topic", "list", "-b", f"127.0.0.1:{port}").err


def test_an_open_kafka_port_is_reported_with_the_http_port(kraft, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]

        def hang_up() -> None:
            while True:
                try:
                    connection, _ = listener.accept()
                except OSError:
                    return
                connection.recv(1000)
                connection.close()

        thread = threading.Thread(target=hang_up, daemon=True)
        thread.start()
        monkeypatch.setattr("cli.client.http_client.usual_http_port", lambda given: 8082 if given == port else None)
        ended = kraft("topic", "list", "-b", f"127.0.0.1:{port}")
        listener.shutdown(socket.SHUT_RDWR)
        thread.join(5)
    assert ended.code == 5
    assert "does not speak HTTP" in ended.err
    assert f"if that is an HTTPS listener: -b https://127.0.0.1:{port}" in ended.err
    assert "-b 127.0.0.1:8082" in ended.err


@pytest.mark.sampled(2)
@pytest.mark.parametrize(("days", "hint"), [(0.5, "has expired; renew it"), (5, "for a private CA, set SSL")])
@pytest.mark.parametrize("guess", [None, 8082], ids=["any port", "a port such as 9443 that looks like a peer port"])
def test_a_certificate_that_is_not_trusted_comes_with_the_way_out(kraft, away, monkeypatch, days, hint, guess):
    monkeypatch.setattr("cli.client.http_client.usual_http_port", lambda _: guess)
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    monkeypatch.setattr("cli.security.authority.NODE_DAYS", days)
    authority = Authority.create("test")
    signed = authority.certify_node(1, ["127.0.0.1"])
    (away / "node.pem").write_bytes(signed.chain + signed.key)
    if "expired" in hint:
        (away / "ca.pem").write_bytes(authority.certificate)
        monkeypatch.setenv("SSL_CERT_FILE", str(away / "ca.pem"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(away / "node.pem")
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def shake_hands() -> None:
            with suppress(OSError):  # the client hangs up
                context.wrap_socket(listener.accept()[0], server_side=True).close()

        thread = threading.Thread(target=shake_hands, daemon=True)
        thread.start()
        ended = kraft("topic", "list", "-b", f"https://127.0.0.1:{listener.getsockname()[1]}")
        thread.join(5)
    assert ended.code == 1, ended.err
    assert hint in ended.err, ended.err


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("status", "code"), [(401, 6), (403, 6), (404, 3), (409, 4), (400, 1), (422, 1), (500, 1), (507, 5)]
)
def test_each_refusal_has_its_exit_code(kraft, cluster, status, code):
    cluster.rules.append(lambda *_: (status, {"error_code": status, "message": "no"}))
    ended = kraft("topic", "list")
    hint = "; log in with --user NAME" if status == 401 else ""
    assert (ended.code, ended.err) == (code, f"kraft: no{hint}\n")


def test_temporary_refusals_are_retried(kraft, cluster):
    left = [503, 503]
    cluster.rules.append(lambda *_: (left.pop(), {"error_code": 50003, "message": "no leader"}) if left else None)
    assert kraft("topic", "list").code == 0
    assert len(cluster.requests) == 3


def test_a_temporary_refusal_is_reported_after_the_timeout(kraft, cluster):
    cluster.rules.append(lambda *_: (503, {"error_code": 50003, "message": "no leader yet"}))
    ended = kraft("topic", "list", "--timeout", "3")
    assert (ended.code, ended.err) == (5, "kraft: no leader yet\n")


def test_a_read_is_repeated_when_the_connection_breaks(kraft, cluster):
    left = ["drop"]
    cluster.rules.append(lambda *_: left.pop() if left else None)
    assert kraft("topic", "list").code == 0


def test_a_write_is_never_repeated_when_the_connection_breaks(cluster):
    cluster.rules.append(lambda method, _: "drop" if method == "POST" else None)
    client = HttpClient([parse_server(cluster.address)], timeout_s=5)
    client.api.list_topics()
    with pytest.raises(OutcomeUnknown, match="may have carried out"):
        client.api.create_topic({"topic_name": "a"})
    assert sum(method == "POST" for method, _ in cluster.requests) == 1


def test_a_connection_closed_while_idle_is_replaced(cluster):
    client = HttpClient([parse_server(cluster.address)], timeout_s=5)
    client.api.list_topics()
    [[connection]] = client.runtime._idle.values()
    connection.sock.shutdown(socket.SHUT_RDWR)
    assert client.api.create_topic({"topic_name": "a"})["topic_name"] == "a"
    client.close()


def test_an_answer_that_is_not_json_is_reported(kraft, cluster):
    cluster.rules.append(lambda *_: (502, None))
    ended = kraft("topic", "list", "--timeout", "1")
    assert ended.code == 5
    assert "502" in ended.err
