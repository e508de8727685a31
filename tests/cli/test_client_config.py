"""`kraft client-config`: each client's own way to write the same facts."""

import socket
import stat

import pytest

from cli.client.bootstrap import servers
from cli.client_config import _describe
from cli.security.client_settings import LANGUAGES, Connection
from cli.terminal.invocation import Invocation

SECURE = {
    "name": "SASL_SSL",
    "security_protocol": "SASL_SSL",
    "sasl_mechanisms": ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"],
    "is_for_replication": False,
    "needs_certificate": False,
    "bootstrap_servers": [f"10.0.0.5:{port}" for port in (9092, 9102, 9112, 9122)],
}
OPEN = SECURE | {"name": "PLAINTEXT", "security_protocol": "PLAINTEXT", "sasl_mechanisms": []}


@pytest.fixture
def describe(cluster):
    def serve(*listeners):
        document = {"listeners": listeners, "http_servers": ["https://10.0.0.5:8082"]}
        cluster.rules.append(lambda _, path: (200, document) if path == "/v3/clusters/-" else None)

    return serve


def test_an_open_cluster_needs_an_address_only(kraft, describe):
    describe(OPEN)
    ended = kraft("client-config", "--for", "java")
    assert ended.out == "bootstrap.servers=10.0.0.5:9092,10.0.0.5:9102,10.0.0.5:9112\nsecurity.protocol=PLAINTEXT\n"


def test_the_password_is_printed_only_on_request(kraft, describe, away):
    describe(SECURE)
    (away / "secret").write_text("wonderland")
    arguments = ("client-config", "--for", "librdkafka", "--user", "alice", "--password-file", "secret")
    ended = kraft(*arguments)
    assert ended.out.splitlines()[3:5] == ["sasl.username=alice", "sasl.password=PASSWORD"]
    assert "Write the password of alice in place of PASSWORD." in ended.err
    assert "sasl.password=wonderland" in kraft(*arguments, "--with-password").out
    assert kraft(*arguments, "--with-password", "--format", "json").code == 2


def test_a_cluster_that_asks_for_a_login_gets_the_applications(kraft, cluster, describe, monkeypatch):
    monkeypatch.setenv("KRAFT_PASSWORD", "wonderland")
    cluster.rules.append(lambda *_: None if cluster.authorizations[-1] else (401, {"message": "log in"}))
    describe(SECURE)
    assert kraft("client-config", "--for", "python", "--user", "alice").code == 0
    assert kraft("client-config", "--for", "python").code == 6


@pytest.mark.ci
def test_a_listener_is_chosen_by_its_name(kraft, describe):
    describe(OPEN | {"is_for_replication": True}, SECURE)
    assert "SASL_SSL" in kraft("client-config", "--for", "java", "--user", "alice").out
    assert "=PLAINTEXT" in kraft("client-config", "--for", "java", "--listener", "plaintext").out
    ended = kraft("client-config", "--for", "java", "--listener", "none")
    assert (ended.code, ended.err) == (3, "kraft: --listener none: the cluster has PLAINTEXT, SASL_SSL\n")


@pytest.mark.ci
def test_a_file_with_the_password_is_private(kraft, describe, away):
    describe(SECURE)
    (away / "secret").write_text("wonderland")
    given = ("--user", "alice", "--password-file", "secret", "--with-password", "-o", "client.properties")
    ended = kraft("client-config", "--for", "java", *given)
    assert (ended.code, ended.out) == (0, "")
    assert 'password="wonderland"' in (away / "client.properties").read_text()
    assert stat.S_IMODE((away / "client.properties").stat().st_mode) == 0o600


@pytest.mark.ci
def test_a_listener_that_needs_certificates_is_named(kraft, describe):
    describe(OPEN | {"name": "SSL", "security_protocol": "SSL", "needs_certificate": True})
    assert "Clients of SSL authenticate with mTLS" in kraft("client-config", "--for", "java").err


def test_a_login_without_a_user_is_refused(kraft, describe):
    describe(SECURE)
    ended = kraft("client-config", "--for", "java")
    assert ended.code == 2
    assert "--user" in ended.err


def test_odd_characters_are_written_as_each_client_reads_them():
    odd = Connection(
        bootstrap_servers="a:1", security_protocol="SASL_SSL", mechanism="PLAIN", user="al", password='a"b\\c é €'
    )
    assert r'password="a\\"b\\\\c \u00e9 \u20ac";' in LANGUAGES["java"](odd)[3]
    assert LANGUAGES["librdkafka"](odd)[4] == 'sasl.password=a"b\\c é €'
    assert LANGUAGES["curl"](odd)[0] == r'user="al:a\"b\\c é €"'
    assert 'a"b' not in repr(odd)


@pytest.mark.parametrize("language", ["librdkafka", "python"])
def test_an_authority_that_only_a_properties_file_has_is_not_left_out(kraft, describe, away, language):
    describe(SECURE)
    (away / "client.properties").write_text("security.protocol=PLAINTEXT\nssl.truststore.certificates=X\n")
    ended = kraft("client-config", "--for", language, "--user", "alice", "--command-config", "client.properties")
    assert "ca.pem" in ended.out
    assert "The application needs ca.pem from the folder security" in ended.err


def test_the_settings_are_those_of_the_server_that_answered(away, cluster, describe):
    describe(OPEN)
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        known = servers(Invocation(bootstrap_servers=f"127.0.0.1:{refusing.getsockname()[1]},{cluster.address}"))
        assert _describe(known, None)[0] == known[1]
