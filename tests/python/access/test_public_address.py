"""Clients and commands work at `https://NAME/kafka`, and give their login to the public port only if it is Kraft's.

Two free ports stand in for 8082 and 443.
"""

import contextlib
import http.client
import http.server
import ssl
import threading

import pytest

from cli.client.bootstrap import parse_server
from cli.client.http_client import HttpClient
from cli.client.login import ServerAccess
from cli.security.authority import Authority
from kraft_log import Unavailable
from tests.cli.harness.closed_port import closed_port
from tests.python.harness.both_clients import values

URL = "https://127.0.0.1/kafka"


class Publisher(http.server.BaseHTTPRequestHandler):
    """Passes `/kafka/...` on to a node, and answers anything else as another service would."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.server.logins.append(self.headers["Authorization"])
        del self.headers["Authorization"]
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, headers, content = 401, [], b'{"error_code": 40101, "message": "log in"}'
        if self.path.startswith("/kafka/"):
            with contextlib.closing(http.client.HTTPConnection(self.server.node)) as node:
                node.request(self.command, self.path.removeprefix("/kafka"), body, dict(self.headers))
                answer = node.getresponse()
                status, headers, content = answer.status, answer.getheaders(), answer.read()
        self.send_response_only(status)
        for name, value in (dict(headers) | {"Content-Length": len(content)}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_POST = do_GET  # noqa: N815 - the base class's name


@pytest.fixture
def public(kraft_cluster, tmp_path, monkeypatch):
    authority = Authority.create("test")
    signed = authority.certify_node(1, ["127.0.0.1"])
    (tmp_path / "proxy.pem").write_bytes(signed.chain + signed.key)
    (tmp_path / "ca.pem").write_bytes(authority.certificate)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "proxy.pem")
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Publisher) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.node, server.logins = kraft_cluster.http_url.removeprefix("http://"), []
        server.ca_file = tmp_path / "ca.pem"
        monkeypatch.setattr("kraft_log.core.access.addresses.FIRST_HTTP_PORT", closed_port())
        monkeypatch.setattr("kraft_log.core.requests.requester.PUBLIC_PORT", server.server_port)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def test_a_client_finds_the_public_port_once_and_without_its_login(public, connect, topic):
    kraft = connect(URL, token="sesame", ca_file=public.ca_file)
    kraft.send_many(topic, list("ab"))
    assert values(kraft.read(topic)) == ["a", "b"]
    for name in "ab":
        kraft.schedule(topic, name, delay_s=3600)
    assert len(kraft.api.list_schedules(topic, limit=1)["data"]) == 2, "the next page has the prefix too"
    assert (public.logins[0], set(public.logins[1:])) == (None, {"Bearer sesame"})


@pytest.mark.sampled(1)
def test_another_service_at_the_public_port_gets_no_login(public, connect):
    with pytest.raises(Unavailable, match=r"connection refused; port \d+ responded with 401"):
        connect("https://127.0.0.1", token="sesame", ca_file=public.ca_file).send("t", "a")
    assert set(public.logins) == {None}


@pytest.mark.sampled(1)
def test_the_usual_port_comes_first_and_a_given_port_is_final(public, connect, monkeypatch):
    with pytest.raises(Unavailable):
        connect(f"https://127.0.0.1:{closed_port()}/kafka", ca_file=public.ca_file).api.list_topics()
    assert public.logins == []
    monkeypatch.setattr("kraft_log.core.access.addresses.FIRST_HTTP_PORT", public.server_port)
    monkeypatch.delattr("kraft_log.core.requests.requester.PUBLIC_PORT")
    assert "data" in connect(URL, ca_file=public.ca_file).api.list_topics()


def test_all_clients_of_a_command_keep_the_port(public):
    given, cluster = [parse_server(URL)._replace(access=ServerAccess(authority_file=public.ca_file))], None
    for _ in range(2):
        with contextlib.closing(HttpClient(given, cluster=cluster)) as client:
            client.api.list_topics()
            cluster = client.cluster
            assert client.server.url == f"https://127.0.0.1:{public.server_port}/kafka"
    assert len(public.logins) == 3
