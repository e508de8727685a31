"""No mistake in an address or a settings file sends a password to a TLS port in clear text (N2)."""

import base64
import contextlib
import json
import socketserver
import threading

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from cli.client.bootstrap import parse_server, servers
from cli.client.http_client import HttpClient
from cli.client.login import Login, ServerAccess
from cli.jobs.worker_sessions import WorkerSession, access_of
from cli.main import run
from cli.mirroring.source_login import read_source_login
from cli.security import client_settings
from cli.security.authority import Authority
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation
from kraft_log import Client, KraftError, Refused
from kraft_log.core.access.client_properties import read_client_properties
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes import blocking_runtime

PASSWORD = "made-up-sesame"
NODE_ERROR = json.dumps({"error_code": 42101, "message": "another cluster"})
PAGES = {
    "node": None,  # it hangs up
    "nginx": (400, "<title>400 The plain HTTP request was sent to HTTPS port</title>"),
    "traefik": (404, "404 page not found"),
    "redirect": (308, NODE_ERROR),
    "login": (401, '{"message": "log in"}'),
    "welcome": (200, "<title>Welcome</title>"),
    "misdirected": (421, ""),
    "gateway": (502, ""),
}
"""What a TLS port may respond to plain HTTP."""


class Listener(socketserver.BaseRequestHandler):
    """Records what someone on the network would see, and responds to plain HTTP with its server's `page`."""

    def handle(self):
        self.server.seen.append(request := self.request.recv(2**16))
        if b" HTTP/1.1\r\n" in request and self.server.page is not None:
            if b"Content-Length" in request and request.endswith(b"\r\n\r\n"):
                self.server.seen.append(self.request.recv(2**16))
            status, body = self.server.page
            head = f"HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
            self.request.sendall((head + body).encode())


@pytest.fixture
def port(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KRAFT_DATA_DIR", str(tmp_path / "none"))
    (tmp_path / "ca.pem").write_bytes(Authority.create("test").certificate)
    (tmp_path / "password").write_text(PASSWORD)
    with socketserver.TCPServer(("127.0.0.1", 0), Listener) as server:
        server.seen, server.page, number = [], PAGES["nginx"], server.server_address[1]
        server.address, server.file = f"127.0.0.1:{number}", tmp_path / "client.properties"
        monkeypatch.setattr("cli.kafka_tools.bootstrap.usual_http_port", lambda _: number)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


def has_leaked(port):
    return any(b"authorization:" in request.lower() or PASSWORD.encode() in request for request in port.seen)


def secure_file(language):
    at = client_settings.Connection(
        bootstrap_servers="127.0.0.1:1", security_protocol="SASL_SSL", mechanism="PLAIN", user="app",
        password=PASSWORD, authority_file="ca.pem",
    )  # fmt: skip
    return "\n".join(getattr(client_settings, language)(at))


def use_everywhere(port):
    """Use the port's settings file in the Python client, a command and a shim."""
    with contextlib.suppress(KraftError, ValueError), Client(port.address, config_file=port.file) as kraft:
        kraft.api.using(patient=False).list_topics()
    options = ["--command-config", str(port.file)]
    assert run(["-b", port.address, *options, "topic", "list"]) != 0
    assert run(["shims", "kafka-topics", "--bootstrap-server", port.address, *options, "--create", "--topic", "t"]) != 0


@st.composite
def mutated_files(draw):
    lines = secure_file(draw(st.sampled_from(["java", "librdkafka", "python"]))).splitlines()
    pieces = st.sampled_from(["", *" \t\n\r\"'#!=:;,\\_.-Ll\xa0\ufeff", " # production", "\\\n"])
    for _ in range(draw(st.integers(1, 4))):
        # Most mutations are in the lines that ask for TLS.
        of_tls = [index for index, line in enumerate(lines) if "ssl" in line.lower()]
        index = draw(st.sampled_from([*of_tls * 3, *range(len(lines))]))
        line, at = lines[index], draw(st.integers(0, len(lines[index])))
        typo = line[:at] + draw(pieces) + line[at + draw(st.integers(0, 2)) :]
        lines[index] = draw(st.sampled_from([typo, "", f"#{line}", line.upper(), line[:at], f"{line}\n{typo}"]))
    return "\n".join(lines)


@pytest.mark.ci
@settings(max_examples=50, deadline=None, suppress_health_check=[*HealthCheck])
@given(text=mutated_files(), page=st.sampled_from([name for name in PAGES if name != "gateway"]))
def test_no_mutation_of_a_secure_file_leaks_its_password(port, text, page):
    port.file.write_text(text, encoding="utf-8")
    port.seen, port.page = [], PAGES[page]
    use_everywhere(port)
    assert not has_leaked(port)
    with contextlib.suppress(Failure):
        source = read_source_login(port.file)
        assert source.tls or not source.mechanism


@pytest.mark.parametrize(
    "line",
    [
        *(f"security.protocol={value}" for value in ("SASL_SLL", '"SASL_SSL"', "SASL_SSL # production", "")),
        *(f"{key}=SASL_SSL" for key in ("security.protocl", "SECURITY_PROTOCOL", "securityprotocol")),
        f"security.protocol=SASL_SSL sasl.password={PASSWORD}",
        'security_protocol="TLS",',
    ],
)
def test_commands_refuse_a_wrong_protocol_and_the_client_uses_tls(port, caplog, line):
    port.file.write_text(f"sasl.mechanism=PLAIN\nsasl.username=app\n\n{line}\nsasl.password={PASSWORD}")
    assert repr(Client(port.address, config_file=port.file)) == f"<Client https://{port.address}>"
    [warning] = caplog.messages
    assert warning.startswith(f"{port.file}, line 4: ")
    assert PASSWORD not in warning.lower()
    for read in (lambda: servers(Invocation(command_config=str(port.file))), lambda: read_source_login(port.file)):
        with pytest.raises(Failure) as refused:
            read()
        assert refused.value.message == warning


@pytest.mark.parametrize("language", ["java", "librdkafka", "python"])
def test_tls_settings_without_a_protocol_mean_tls(port, language):
    port.file.write_text("\n".join(line for line in secure_file(language).splitlines() if "protocol" not in line))
    [server] = servers(Invocation(port.address, command_config=str(port.file)))
    assert (server.scheme, server.access.login.user) == ("https", "app")
    source = read_source_login(port.file)
    assert source.tls is not None
    assert source.mechanism == "PLAIN"


def test_similar_keys_of_other_programs_are_no_mistake(port):
    port.file.write_text("producer.security.protocol=SSL\nsecurity.providers=a\nschema.registry.ssl.ca.location=b\n")
    assert read_client_properties(port.file).security_protocol is None


@pytest.mark.sampled(4)
@pytest.mark.parametrize("page", PAGES)
def test_a_forgotten_https_leaks_nothing(port, connect, page):
    port.page = PAGES[page]
    for login in ({"user": "app", "password": PASSWORD}, {"token": PASSWORD}, {}):
        kraft = connect(port.address, timeout_s=0.05 if page == "gateway" else 30, **login)
        with pytest.raises(KraftError, match={"gateway": "502", "welcome": "200 OK"}.get(page, "write https://")):
            kraft.api.create_user({"user_name": "new", "password": PASSWORD})
    assert not has_leaked(port)


def test_workers_and_registries_have_the_same_rule(port, capfd):
    login = ("--from-user", "app", "--from-password-file", "password")
    assert run(["-b", port.address, "schema", "import", "--from", port.address, *login]) != 0
    assert f"write https://{port.address}" in capfd.readouterr().err
    server = parse_server(port.address)._replace(access=ServerAccess(Login("app", _password=PASSWORD)))
    with pytest.raises(Refused, match="got no password"):
        blocking_runtime.run(WorkerSession(access_of(HttpClient([server]), None, None)).ask(CALLS.list_topics()))
    assert not has_leaked(port)


def test_a_node_gets_the_login_after_one_request_without_it(port, connect):
    port.page = 421, NODE_ERROR.replace("42101", "42199")
    kraft = connect(port.address, token=PASSWORD)
    for _ in range(2):
        with pytest.raises(Refused, match="another cluster"):
            kraft.api.list_topics()
    first, *others = (PASSWORD.encode() in request for request in port.seen)
    assert (first, set(others)) == (False, {True})


@pytest.mark.parametrize(("scheme", "protocol"), [("http://", ""), ("", "security.protocol=SASL_PLAINTEXT")])
def test_the_user_may_choose_plain_text(port, scheme, protocol):
    port.file.write_text(f"{protocol}\nsasl.mechanism=PLAIN\nsasl.username=app\nsasl.password={PASSWORD}")
    port.address = scheme + port.address
    use_everywhere(port)
    requests = [request for request in port.seen if b" HTTP/1.1\r\n" in request]
    assert len(requests) >= 3
    assert all(base64.b64encode(f"app:{PASSWORD}".encode()) in request for request in requests)
