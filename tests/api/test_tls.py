"""A cluster whose every link is encrypted, as its operator makes it: certificates of a private authority, three files.

Checks what works then, which clients are refused, and how each invalid file is refused.
"""

import contextlib
import os
import socket
import ssl
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import confluent_kafka
import pytest
from cryptography.hazmat.primitives import serialization

from api.process.node_tls import NodeTls, read_node_tls
from broker.configuration.config import ConfigError, load_config
from kraft.peers.frames import (
    MAX_HELLO_FRAME_BYTES,
    OLDEST_PROTOCOL_VERSION,
    PROTOCOL_VERSION,
    FrameKind,
    FrameReader,
    Hello,
    decode_body,
    encode_frame,
)
from runtime.tls.renewed_context import RenewedContext
from tests.api.secure_cluster import HEADER_TIMEOUT_MS, TOPICS, Authority, SecureCluster, SecureNode
from tests.waiting import wait_until

KRAFT = Path(sys.executable).parent / "kraft"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureCluster]:
    cluster = SecureCluster(tmp_path_factory.mktemp("secure"))
    try:
        yield cluster.start()
    finally:
        cluster.close()


def record(partition: int, text: str) -> dict[str, Any]:
    return {"partition_id": partition, "value": {"type": "STRING", "data": text}}


# -- HTTP ------------------------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_any_node_takes_any_request_although_only_a_private_authority_vouches_for_the_others(
    cluster: SecureCluster,
) -> None:
    one, two, three = cluster.nodes
    leaders = cluster.create("orders", 3, through=one)
    partition = next(partition for partition, leader in leaders.items() if leader == 1)
    for node in (two, three):
        wait_until(lambda node=node: node.ask("GET", f"{TOPICS}/orders")[0] == 200, "all know the topic")
    status, receipt, headers = two.ask("POST", f"{TOPICS}/orders/records", record(partition, "paid"))
    assert (status, receipt["offset"]) == (200, 0), receipt
    assert headers["X-Leader-Url"] == one.url
    status, fetched, _ = three.ask("GET", f"{TOPICS}/orders/partitions/{partition}/records?offset=0")
    assert (status, [each["value"]["data"] for each in fetched["records"]]) == (200, ["paid"])


def test_a_client_that_speaks_plain_http_to_an_https_port_learns_nothing(cluster: SecureCluster) -> None:
    node = cluster.nodes[0]
    before = node.log()
    with socket.create_connection(("127.0.0.1", node.port), timeout=10) as connection:
        connection.sendall(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n")
        with contextlib.suppress(ConnectionResetError):
            assert connection.recv(1024) == b""
    assert node.is_ready()
    assert [line for line in node.log().removeprefix(before).splitlines() if '"late_ms"' not in line] == []


def test_a_client_that_never_begins_its_handshake_holds_a_connection_no_longer_than_one_without_a_head(
    cluster: SecureCluster,
) -> None:
    address = ("127.0.0.1", cluster.nodes[0].port)
    timeout_s = 30 * HEADER_TIMEOUT_MS / 1000
    with socket.create_connection(address, timeout=timeout_s) as silent, contextlib.suppress(ConnectionResetError):
        assert silent.recv(1) == b""


# -- Kafka -----------------------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_brokers_copy_from_each_other_and_clients_with_a_certificate_read_it(cluster: SecureCluster) -> None:
    one, two, _ = cluster.nodes
    topic = {"topic_name": "copied", "partitions_count": 1, "replication_factor": 3}
    topic["configs"] = [{"name": "min.insync.replicas", "value": "3"}]
    wait_until(lambda: one.ask("POST", TOPICS, topic)[0] in (201, 400), "topic copied is created")
    wait_until(
        lambda: two.ask("POST", f"{TOPICS}/copied/records?acks=-1", record(0, "safe"))[0] == 200,
        "a record is on all three nodes",
    )
    files = cluster.authority.certify("client")
    client = confluent_kafka.Consumer({
        "bootstrap.servers": f"127.0.0.1:{cluster.kafka_ports[1]}", "group.id": "none",
        "security.protocol": "SSL", "ssl.ca.location": str(cluster.authority.file),
        "ssl.certificate.location": str(files.certificate), "ssl.key.location": str(files.key),
    })  # fmt: skip
    client.assign([confluent_kafka.TopicPartition("copied", 0, 0)])
    message = client.poll(30)
    client.close()
    assert message is not None
    assert (message.error(), message.value()) == (None, b"safe")


def test_the_replication_listener_refuses_clients_without_a_certificate(cluster: SecureCluster) -> None:
    context = ssl.create_default_context(cafile=cluster.authority.file)
    address = ("127.0.0.1", cluster.kafka_ports[1])
    with (
        contextlib.suppress(ssl.SSLError, ConnectionError),
        socket.create_connection(address, timeout=30) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as connection,
    ):
        connection.sendall(bytes(100))  # in TLS 1.3 a client learns that it is refused from what comes back
        assert connection.recv(1) == b""


# -- the command line ------------------------------------------------------------------------------------------------


def kraft(*arguments: str, trusted: Path | None, stdin: str = "") -> subprocess.CompletedProcess[str]:
    environment = {name: value for name, value in os.environ.items() if name != "SSL_CERT_FILE"}
    if trusted is not None:
        environment["SSL_CERT_FILE"] = str(trusted)
    return subprocess.run(
        [KRAFT, *arguments], input=stdin, capture_output=True, text=True, timeout=30, env=environment, check=False
    )


@pytest.mark.ci
def test_the_command_line_speaks_https_and_trusts_who_ssl_cert_file_names(cluster: SecureCluster) -> None:
    cluster.create("shell", 1, through=cluster.nodes[0])
    where = ("-b", cluster.nodes[1].url)
    sent = kraft("produce", "shell", *where, trusted=cluster.authority.file, stdin="a\nb\n")
    assert sent.returncode == 0, sent.stderr
    received = kraft("consume", "shell", "-o", "start", "-n", "2", *where, trusted=cluster.authority.file)
    assert (received.returncode, received.stdout) == (0, "a\nb\n"), received.stderr


@pytest.mark.ci
def test_the_command_line_says_how_to_trust_a_private_authority(cluster: SecureCluster, tmp_path: Path) -> None:
    url = cluster.nodes[0].url
    unknown = kraft("topic", "list", "-b", url, trusted=None)
    assert unknown.returncode == 1
    assert f"the certificate at {url} is not trusted" in unknown.stderr
    assert "SSL_CERT_FILE=ca.pem" in unknown.stderr
    assert len(unknown.stderr.splitlines()) == 1
    missing = kraft("topic", "list", "-b", url, trusted=tmp_path / "none.pem")
    assert f"SSL_CERT_FILE={tmp_path / 'none.pem'} is not a file" in missing.stderr
    other_name = kraft(
        "topic", "list", "-b", f"https://localhost:{cluster.nodes[0].port}", trusted=cluster.authority.file
    )
    assert "Hostname mismatch" in other_name.stderr
    assert "SSL_CERT_FILE" not in other_name.stderr


@pytest.mark.ci
def test_the_command_line_suggests_https_when_it_was_given_http(cluster: SecureCluster) -> None:
    node = cluster.nodes[0]
    ended = kraft("topic", "list", "-b", f"127.0.0.1:{node.port}", trusted=None)
    assert ended.returncode == 5
    assert f"if that is an HTTPS listener: -b {node.url}" in ended.stderr


# -- the peer link ---------------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_a_node_whose_certificate_another_authority_signed_stays_outside_and_the_others_go_on(
    cluster: SecureCluster, tmp_path: Path
) -> None:
    one, two, three = cluster.nodes
    foreign = Authority(tmp_path, "foreign").certify("node-2")
    two.stop()
    two.start(f"peer.ssl.certificate={foreign.certificate}", f"peer.ssl.key={foreign.key}")
    try:
        wait_until(lambda: two.reasons() and any("certificate" in reason for reason in three.reasons()), "both refuse")
        cluster.create("without-two", 1, through=one)
        time.sleep(1.0)  # sleeps: a dozen further attempts, each of which could be logged or let in
        assert not two.is_ready()
        assert len([reason for reason in three.reasons() if "certificate verify failed" in reason]) == 1
        assert len(set(two.reasons())) == 1
        assert two.log().count(f"peer.ssl.certificate={foreign.certificate}: ") == 1
        assert two.stop() == 0
    finally:
        two.close()
        two.start().wait_ready()
    assert two.ask("GET", f"{TOPICS}/without-two")[0] == 200


@pytest.mark.ci
def test_the_certificate_of_another_node_is_refused(cluster: SecureCluster) -> None:
    one = cluster.nodes[0]
    other = cluster.authority.certify("node-2")
    context = ssl.create_default_context(cafile=str(cluster.authority.file))
    context.load_cert_chain(other.certificate, other.key)
    hello = Hello(
        protocol="kraft-peer", version=PROTOCOL_VERSION, oldest_version=OLDEST_PROTOCOL_VERSION,
        cluster_id=cluster.cluster_id, node_id=3, directory_id=uuid.uuid4().bytes, voters=(1, 2, 3),
    )  # fmt: skip
    log_start = len(one.log())
    reason = "the certificate does not carry the name node-3"
    for _ in range(10):
        with (
            socket.create_connection(("127.0.0.1", cluster.peer_ports[1]), timeout=10) as connection,
            context.wrap_socket(connection, server_hostname="127.0.0.1") as link,
        ):
            link.sendall(encode_frame(FrameKind.HELLO, hello))
            reader = FrameReader(MAX_HELLO_FRAME_BYTES)
            while received := link.recv(4096):
                reader.feed(received)
            frame = reader.next_frame()
        assert frame is not None
        assert frame[0] == FrameKind.REFUSAL
        assert decode_body(*frame).reason == reason
    said = one.log()[log_start:]
    assert said.count(reason) == 1
    assert "disconnected" not in said, "the real node 3 noticed nothing"


# -- files that can't be right ---------------------------------------------------------------------------------------


class Settings(NamedTuple):
    """A node's TLS settings in order, to be spoilt one by one."""

    values: dict[str, object]

    def read(self, **changed: object) -> tuple[NodeTls, list[str]]:
        """`read_node_tls` of these settings; `changed` with underscores for dots, None leaves a key out."""
        values = self.values | {key.replace("_", "."): value for key, value in changed.items()}
        overrides = [f"{key}={value}" for key, value in values.items() if value is not None]
        config, warnings = load_config(None, {}, overrides)
        return read_node_tls(config, warnings), warnings

    def refusal(self, **changed: object) -> str:
        with pytest.raises(ConfigError) as caught:
            self.read(**changed)
        return str(caught.value)


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path, "authority")


@pytest.fixture
def settings(authority: Authority) -> Settings:
    files = authority.certify("node-1")
    return Settings({
        "http.listeners": "https://127.0.0.1:8082",
        "http.ssl.certificate": files.certificate, "http.ssl.key": files.key,
        "peer.ssl.certificate": files.certificate, "peer.ssl.key": files.key,
        "peer.ssl.authorities": authority.file,
        "listeners": "SSL://127.0.0.1:9092",
        "kafka.ssl.certificate": files.certificate, "kafka.ssl.key": files.key,
        "kafka.ssl.authorities": authority.file,
    })  # fmt: skip


FILE_KEYS = (
    "http.ssl.certificate", "http.ssl.key", "http.ssl.authorities",
    "peer.ssl.certificate", "peer.ssl.key", "peer.ssl.authorities",
    "kafka.ssl.certificate", "kafka.ssl.key", "kafka.ssl.authorities",
)  # fmt: skip


@pytest.mark.parametrize("key", FILE_KEYS)
def test_a_file_of_something_else_is_refused_by_its_key(settings: Settings, tmp_path: Path, key: str) -> None:
    nonsense = tmp_path / "nonsense.pem"
    nonsense.write_text("-----BEGIN NONSENSE-----\n")
    assert settings.refusal(**{key: nonsense}).startswith(f"{key}={nonsense}: ")
    assert settings.refusal(**{key: tmp_path / "none"}).startswith(f"{key}={tmp_path / 'none'} ")


@pytest.mark.parametrize("link", ["http", "peer", "kafka"])
def test_the_key_of_another_certificate_is_refused(settings: Settings, authority: Authority, link: str) -> None:
    key = authority.certify("node-2").key
    message = settings.refusal(**{f"{link}.ssl.key": key})
    assert message.startswith(f"{link}.ssl.key={key}: is not the key of {link}.ssl.certificate=")


@pytest.mark.parametrize("link", ["http", "peer", "kafka"])
def test_a_passphrase_is_refused_and_never_asked_for(settings: Settings, tmp_path: Path, link: str) -> None:
    plain = serialization.load_pem_private_key(Path(str(settings.values["http.ssl.key"])).read_bytes(), None)
    secret = tmp_path / "secret.key"
    encryption = serialization.BestAvailableEncryption(b"opensesame")
    secret.write_bytes(plain.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption))
    assert "without a passphrase" in settings.refusal(**{f"{link}.ssl.key": secret})


@pytest.mark.ci
def test_a_peer_certificate_of_another_node_is_refused_with_the_names_it_has(
    settings: Settings, authority: Authority
) -> None:
    other = authority.certify("node-2")
    message = settings.refusal(peer_ssl_certificate=other.certificate, peer_ssl_key=other.key)
    assert message.startswith(f"peer.ssl.certificate={other.certificate}: ")
    assert "does not carry the name node-1 (its names: node-2)" in message
    message = settings.refusal(kafka_ssl_certificate=other.certificate, kafka_ssl_key=other.key)
    assert message.startswith(f"kafka.ssl.certificate={other.certificate}: ")
    assert "does not carry the name node-1 (its names: node-2)" in message


@pytest.mark.ci
def test_clients_need_no_certificate_where_brokers_do_not_replicate(settings: Settings) -> None:
    two = "PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9094"
    tls, _ = settings.read(listeners=two)
    assert tls.fetcher is None
    assert tls.kafka["SSL"].current.verify_mode == ssl.CERT_NONE
    tls, _ = settings.read(listeners=two, inter_broker_listener_name="SSL")
    assert tls.kafka["SSL"].current.verify_mode == ssl.CERT_REQUIRED


@pytest.mark.sampled(1)
@pytest.mark.parametrize("line_end", ["\n", " ", "\\n"])
def test_certificates_can_stand_in_the_configuration_itself(
    settings: Settings, authority: Authority, line_end: str
) -> None:
    """In one line, as a properties file has them; also with a passphrase."""
    files = authority.certify("node-1")
    private = serialization.load_pem_private_key(files.key.read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"opensesame")
    key = private.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption).decode()
    none = {f"kafka_ssl_{name}": None for name in ("certificate", "key", "authorities")}
    texts = {
        "ssl_keystore_certificate_chain": files.certificate.read_text().strip().replace("\n", line_end),
        "ssl_keystore_key": key.strip().replace("\n", line_end),
        "ssl_truststore_certificates": authority.file.read_text().strip().replace("\n", line_end),
    }
    tls, warnings = settings.read(**none, **texts, ssl_key_password="opensesame")
    assert (tls.kafka["SSL"].current.verify_mode, warnings) == (ssl.CERT_REQUIRED, [])
    assert trusted_names(tls.kafka["SSL"]) == ["authority"]
    message = settings.refusal(**none, **texts, ssl_key_password="wrong")
    assert message.startswith("ssl.keystore.key: can't be used")
    assert "PRIVATE" not in message


@pytest.mark.ci
def test_a_certificate_without_the_nodes_name_serves_clients_that_log_in(
    settings: Settings, authority: Authority
) -> None:
    files = authority.certify("kafka.example.com")
    own = {"kafka_ssl_certificate": files.certificate, "kafka_ssl_key": files.key}
    at = {"listeners": "SASL_SSL://127.0.0.1:9092", "advertised_listeners": "SASL_SSL://Kafka.Example.com:9092"}
    tls, warnings = settings.read(**own, **at)
    assert (tls.kafka["SASL_SSL"].current.verify_mode, warnings) == (ssl.CERT_NONE, [])
    _, (warning,) = settings.read(**own, **at | {"advertised_listeners": "SASL_SSL://other.example.com:9092"})
    assert "does not carry the name node-1" in warning


@pytest.mark.ci
def test_a_wrong_file_stops_the_process_with_one_line(cluster: SecureCluster, tmp_path: Path) -> None:
    spare = SecureNode(1, tmp_path, 0, cluster.authority.file)
    (tmp_path / "server.properties").write_text((cluster.nodes[0].directory / "server.properties").read_text())
    code, said = spare.refused(f"peer.ssl.authorities={tmp_path / 'server.properties'}")
    assert code == 2
    assert len(said.splitlines()) == 1, said
    assert f"peer.ssl.authorities={tmp_path / 'server.properties'}: holds no certificate" in said


# -- whom the proxy trusts -------------------------------------------------------------------------------------------


def trusted_names(context: RenewedContext | None) -> list[str]:
    assert context is not None
    found: list[Mapping[str, Any]] = context.current.get_ca_certs()
    return [value for each in found for part in each["subject"] for key, value in part if key == "commonName"]


@pytest.mark.ci
def test_the_proxy_trusts_http_ssl_authorities_alone_else_those_of_the_peer_link_too(
    settings: Settings, tmp_path: Path
) -> None:
    outside = Authority(tmp_path, "outside").file
    assert trusted_names(settings.read(http_ssl_authorities=outside)[0].proxy) == ["outside"]
    assert "authority" in trusted_names(settings.read()[0].proxy)
    behind_a_gateway = {"http_listeners": "http://127.0.0.1:8082", "http_ssl_certificate": None, "http_ssl_key": None}
    tls, _ = settings.read(**behind_a_gateway, advertised_http_listeners="https://kraft.example:443")
    assert tls.listener is None
    assert "authority" in trusted_names(tls.proxy)


def test_http_ssl_authorities_without_https_give_a_warning(settings: Settings) -> None:
    plain = {"http_listeners": "http://127.0.0.1:8082", "http_ssl_certificate": None, "http_ssl_key": None}
    tls, warnings = settings.read(**plain, http_ssl_authorities=settings.values["peer.ssl.authorities"])
    assert (tls._replace(kafka={}, fetcher=None, peer=None, lifetimes={}, authorities={}), len(warnings)) == (
        NodeTls(None, None),
        1,
    )
    assert "http.ssl.authorities has no effect" in warnings[0]


@pytest.mark.regression
def test_a_node_that_does_not_trust_the_leader_says_so_and_ends_in_good_order(
    cluster: SecureCluster, tmp_path: Path
) -> None:
    one, two, _ = cluster.nodes
    leaders = cluster.create("distrust", 3, through=one)
    partition = next(partition for partition, leader in leaders.items() if leader == 1)
    two.stop()
    try:
        two.start(f"http.ssl.authorities={Authority(tmp_path, 'outside').file}").wait_ready()
        status, _, _ = two.ask("POST", f"{TOPICS}/distrust/records", record(partition, "x"))
        assert status == 200, "records take the replication listener, whose authorities are right"
        status, refusal, _ = two.ask("GET", f"{TOPICS}/distrust/partitions/{partition}/offset")
        assert status == 503
        assert "presents a certificate" in refusal["message"]
        assert "http.ssl.authorities" in refusal["message"]
        with (
            socket.create_connection(("127.0.0.1", two.port)) as connection,
            ssl.create_default_context(cafile=str(cluster.authority.file)).wrap_socket(
                connection, server_hostname="127.0.0.1"
            ),
        ):
            assert two.stop() == 0, "an idle client that never says goodbye delays nothing"
    finally:
        two.close()
        two.start().wait_ready()
