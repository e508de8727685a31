"""`--command-config`: kraft and its shims read the file that Kafka's tools read."""

import pytest

from cli.client.bootstrap import servers
from cli.client.client_properties import certificates_in, read_client_properties
from cli.kafka_tools.topics import kafka_topics
from cli.security.client_settings import Connection, java, librdkafka
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation

LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="alice" password="wonderland";'
SASL = f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN}\n"


def test_command_config_reads_what_client_config_writes(tmp_path):
    at = Connection(
        bootstrap_servers="a:1", security_protocol="SASL_SSL", mechanism="SCRAM-SHA-512", user="al ice",
        password='a"b\\c é € 😀', authority="-----BEGIN\nMII=\nEND-----",
    )  # fmt: skip
    (tmp_path / "client.properties").write_text("\n".join(java(at)), encoding="ascii")
    found = read_client_properties(tmp_path / "client.properties")
    assert (found.user, found.password) == ("al ice", 'a"b\\c é € 😀')
    assert (found.authority, found.is_encrypted) == (at.authority, True)
    assert "😀" not in repr(found)


def test_command_config_reads_the_file_for_librdkafka_which_has_no_escapes(tmp_path):
    at = Connection(
        bootstrap_servers="a:1", security_protocol="SASL_SSL", mechanism="SCRAM-SHA-512", user="DOMAIN\\tom",
        password='a"=\\n é\\', authority_file="/ca.pem",
    )  # fmt: skip
    (tmp_path / "file").write_text("\n".join(librdkafka(at)), encoding="utf-8")
    found = read_client_properties(tmp_path / "file")
    assert (found.user, found.password, str(found.authority_file)) == (at.user, at.password, "/ca.pem")


@pytest.mark.parametrize("protocol", ["", "security.protocol=SSL"])
def test_servers_may_have_the_name_of_their_listener(away, protocol):
    (away / "file").write_text(f"bootstrap.servers=SASL_SSL://127.0.0.2:9092, SASL_SSL\\://[::1]\\:9102\n{protocol}")
    assert [*map(str, servers(Invocation(command_config="file")))] == ["https://127.0.0.2:8082", "https://[::1]:8092"]


def test_a_file_of_certificates_loses_what_an_editor_has_added():
    block = "-----BEGIN CERTIFICATE-----\nMII=\n-----END CERTIFICATE-----\n"
    assert certificates_in(f"\ufeff{block}# für Köln\n{block}".replace("\n", "\r\n")) == block * 2


def test_kafkas_other_spellings_are_read(tmp_path):
    file = tmp_path / "client.properties"
    file.write_text(
        "security.protocol : sasl_ssl\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=x.ScramLoginModule required \\\n"
        "  username='alice' \\\n  password=wonderland;\nssl.truststore.type=PEM\nssl.truststore.location=/ca.pem\n"
    )
    found = read_client_properties(file)
    assert (found.user, found.password, str(found.authority_file)) == ("alice", "wonderland", "/ca.pem")


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("security.protocol=TLS", "expected one of PLAINTEXT"),
        ("security.protocol=SASL_SSL", "sasl.mechanism=GSSAPI"),
        ("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=x required password=secret;", "username="),
        ("security.protocol=SSL\nssl.truststore.location=/x.jks", "ssl.truststore.type=JKS"),
        ("bootstrap_server=a:1", "expected bootstrap.servers"),
        ("security.protocol=SASL_SSL\nsasl.mechanisms=PLAIN\nsasl.username=a", "needs sasl.username and sasl.password"),
        ("=secret", "expected key=value"),
    ],
)
def test_a_file_that_does_not_help_is_refused_without_its_secrets(tmp_path, text, reason):
    (tmp_path / "client.properties").write_text(text)
    with pytest.raises(Failure, match=reason) as refused:
        servers(Invocation(command_config=str(tmp_path / "client.properties")))
    assert "secret" not in refused.value.message


def test_kraft_and_the_shims_log_in_with_it(kraft, cluster, away):
    (away / "client.properties").write_text(SASL)
    assert kraft("topic", "list", "--command-config", "client.properties").code == 0
    shim = ("shims", "kafka-topics", "--bootstrap-server", f"http://{cluster.address}")
    assert kraft(*shim, "--command-config", "client.properties", "--list").code == 0
    created = kraft(*shim, "--command-config", "client.properties", "--create", "--topic", "t")
    assert (created.code, created.err) == (0, "")
    assert [*cluster.topics] == ["t"]
    assert cluster.authorizations == ["Basic YWxpY2U6d29uZGVybGFuZA=="] * 3


def test_the_file_alone_leads_to_the_cluster(away, monkeypatch):
    (away / "client.properties").write_text(f"bootstrap.servers=127.0.0.2:9092,127.0.0.2:9102\n{SASL}")
    monkeypatch.setenv("KRAFT_DATA_DIR", str(away / "none"))
    found = servers(Invocation(command_config="client.properties"))
    assert [str(server) for server in found] == ["127.0.0.2:8082", "127.0.0.2:8092"]
    assert {server.access.login.user for server in found} == {"alice"}
    assert [str(server) for server in servers(Invocation("127.0.0.2:7", command_config="client.properties"))] == [
        "127.0.0.2:7"
    ]


def test_the_http_listener_of_an_encrypted_broker_is_expected_at_the_usual_distance(away):
    (away / "client.properties").write_text("security.protocol=SSL\n")
    arguments = ["--bootstrap-server", "127.0.0.2:9102", "--command-config", "client.properties"]
    with kafka_topics.make_context("kafka-topics", [*arguments, "--create", "--topic", "t"]) as context:
        translated = kafka_topics.invoke(context)
    assert translated[:4] == ["--command-config", "client.properties", "-b", "https://127.0.0.2:8092"]
