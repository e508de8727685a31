"""Kafka's listener settings: names, protocols, advertised addresses, and no unprotected listener by accident."""

from pathlib import Path

import pytest

from broker.access.listener_security import SaslMechanism
from broker.configuration.broker_configs import describe_broker
from broker.configuration.config import ConfigError, Listener, load_config
from broker.configuration.listener_tls import ClientAuth
from metadata.topic_configs import ConfigType
from tests.broker.access.der_names import certificate, der_name


def read(*overrides: str):
    return load_config(None, {}, overrides)[0]


def refusal(*overrides: str) -> str:
    with pytest.raises(ConfigError) as caught:
        load_config(None, {}, overrides)
    message = str(caught.value)
    assert "\n" not in message
    return message


@pytest.fixture
def ssl_files(tmp_path: Path) -> list[str]:
    """kafka.ssl.certificate, .key, .authorities"""
    for name in ("certificate", "key", "authorities"):
        (tmp_path / name).touch()
    return [f"kafka.ssl.{name}={tmp_path / name}" for name in ("certificate", "key", "authorities")]


def test_listeners_of_a_kafka_file_mean_the_same_here():
    config = read(
        "listeners=CLIENTS://127.0.0.1:9092,brokers://127.0.0.1:9094,CONTROLLER://127.0.0.1:9093",
        "controller.listener.names=CONTROLLER",
        "advertised.listeners=CLIENTS://kafka.example.org:19092",
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,CLIENTS:PLAINTEXT,BROKERS:PLAINTEXT,SASL_SSL:SASL_SSL",
        "inter.broker.listener.name=brokers",
    )
    clients, brokers = Listener("CLIENTS", "127.0.0.1", 9092), Listener("BROKERS", "127.0.0.1", 9094)
    assert config.kafka_listeners == (clients, brokers)
    assert config.advertised_kafka == (Listener("CLIENTS", "kafka.example.org", 19092), brokers)
    assert config.replication_listener == "BROKERS"
    assert config.peer_listener == ("127.0.0.1", 9093)


def test_brokers_replicate_over_the_plaintext_listener_or_else_the_first():
    two = "listeners=A://127.0.0.1:9092,PLAINTEXT://127.0.0.1:9094"
    named = "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT"
    assert read(two, named).replication_listener == "PLAINTEXT"
    assert read("listeners=B://127.0.0.1:9092,A://127.0.0.1:9094", named).replication_listener == "B"


@pytest.mark.parametrize(
    ("overrides", "parts"),
    [
        (["listeners=CLIENTS://127.0.0.1:9092"], ["listener.security.protocol.map=CLIENTS:PLAINTEXT"]),
        (["listeners=SASL_SSL://127.0.0.1:9092"], ["kafka.ssl.certificate is not set"]),
        (
            ["listeners=SASL_PLAINTEXT://127.0.0.1:9092", "sasl.enabled.mechanisms=PLAIN,GSSAPI"],
            ["sasl.enabled.mechanisms=PLAIN,GSSAPI", "GSSAPI is not served, only PLAIN"],
        ),
        (
            ["listeners=SASL_PLAINTEXT://127.0.0.1:9092", "listener.name.sasl_plaintext.sasl.enabled.mechanisms=X"],
            ["listener.name.sasl_plaintext.sasl.enabled.mechanisms=X", "X is not served"],
        ),
        (["listeners=PLAINTEXT://127.0.0.1:1,plaintext://127.0.0.1:2"], ["occurs twice"]),
        (["listener.security.protocol.map=A:TLS"], ["NAME:PROTOCOL for each name"]),
        (["listener.security.protocol.map=A:SSL,a:SSL"], ["A occurs twice"]),
        (["advertised.listeners=SSL://127.0.0.1:9092"], ["listeners has no SSL"]),
        (["advertised.listeners=PLAINTEXT://0.0.0.0:9092"], ["one address that reaches this node"]),
        (["inter.broker.listener.name=BROKERS"], ["no such name, only PLAINTEXT"]),
        (["listeners=SSL://127.0.0.1:9092"], ["kafka.ssl.certificate is not set"]),
        (["listeners=PLAINTEXT://127.0.0.1:8082"], ["already used"]),
        (
            ["listeners=SASL_PLAINTEXT://127.0.0.1:9092", "sasl.enabled.mechanisms=OAUTHBEARER"],
            ["needs sasl.oauthbearer.jwks.endpoint.url", "unsigned tokens"],
        ),
        (
            [
                "listeners=SASL_PLAINTEXT://127.0.0.1:9092",
                "sasl.oauthbearer.jwks.endpoint.url=file:/keys",
                "listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer.expected.audience=x",
            ],
            ["all listeners accept the same tokens; set sasl.oauthbearer.expected.audience"],
        ),
        (["sasl.oauthbearer.jwks.endpoint.url=http://10.0.0.1/keys"], ["use https://", "insecure.listeners=true"]),
    ],
)
def test_a_wrong_listener_setting_is_refused_with_the_fix(overrides, parts):
    message = refusal(*overrides)
    for part in parts:
        assert part in message


def test_a_wildcard_listener_needs_an_advertised_address():
    beyond = ["listeners=PLAINTEXT://0.0.0.0:9092", "insecure.listeners=true"]
    assert "advertised.listeners has no PLAINTEXT" in refusal(*beyond)
    config = read(*beyond, "advertised.listeners=PLAINTEXT://10.0.0.1:9092")
    assert config.advertised_kafka[0].host == "10.0.0.1"


def test_replication_beyond_this_machine_needs_mutual_tls(ssl_files):
    assert "could do anything; make it SASL_SSL" in refusal("listeners=PLAINTEXT://10.0.0.1:9092")
    beyond = "listeners=SSL://10.0.0.1:9092"
    assert "kafka.ssl.authorities is not set" in refusal(beyond, *ssl_files[:2])
    assert "kafka.ssl.key is not set" in refusal(beyond, ssl_files[0])
    config = read(beyond, *ssl_files)
    assert config.kafka_listeners[0].tls
    assert ClientAuth.REQUIRED is config.kafka_tls["SSL"].client_auth
    local = ["listeners=PLAINTEXT://127.0.0.1:9094,SSL://10.0.0.1:9092"]
    assert "could do anything" in refusal(*local, *ssl_files)  # the SSL listener requires no client certificate


def test_certificates_without_an_ssl_listener_give_a_warning(ssl_files):
    _, warnings = load_config(None, {}, ssl_files)
    assert warnings == ["kafka.ssl.certificate has no effect: no entry of listeners is SSL"]


def test_a_listener_with_sasl_asks_for_a_login_as_its_own_settings_say():
    config, warnings = load_config(None, {}, [
        "listeners=OPEN://127.0.0.1:9092,USERS://127.0.0.1:9094,APPS://127.0.0.1:9095",
        "listener.security.protocol.map=OPEN:PLAINTEXT,USERS:SASL_PLAINTEXT,APPS:SASL_PLAINTEXT",
        "connections.max.reauth.ms=60000",
        "listener.name.apps.sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN",
        "listener.name.apps.connections.max.reauth.ms=50000",
        "listener.name.apps.plain.connections.max.reauth.ms=1000",
        "listener.name.apps.sasl.server.max.receive.size=2048",
        "listener.name.others.connections.max.reauth.ms=1",
        "listener.name.apps.plain.sasl.jaas.config=secret",
    ])  # fmt: skip
    assert config.listener_security["OPEN"].mechanisms == ()
    users, apps = config.listener_security["USERS"], config.listener_security["APPS"]
    assert (set(users.mechanisms), users.login_bytes_max) == ({"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"}, 524288)
    assert (apps.mechanisms, apps.login_bytes_max) == (("SCRAM-SHA-512", "PLAIN"), 2048)
    assert users.session_ms_max(SaslMechanism.PLAIN) == 60_000
    assert [apps.session_ms_max(mechanism) for mechanism in apps.mechanisms] == [50_000, 1000]
    assert warnings == [
        "listener.name.apps.plain.sasl.jaas.config (--set) is a setting of Kafka that has no effect here",
        "listener.name.others.connections.max.reauth.ms (--set) has no effect: listeners has no OTHERS",
    ]


def test_mechanisms_of_kafka_that_no_listener_needs_do_not_stop_a_node():
    assert read("sasl.enabled.mechanisms=GSSAPI").listener_security["PLAINTEXT"].mechanisms == ()


# -- certificates ----------------------------------------------------------------------------------------------------


def test_kafkas_pem_stores_serve_an_ssl_listener(tmp_path):
    store, trusted = tmp_path / "server.pem", tmp_path / "trusted.pem"
    store.write_text("-----BEGIN CERTIFICATE-----\n")
    trusted.write_text("Bag Attributes\n-----BEGIN CERTIFICATE-----\n")
    (tmp_path / "server.properties").write_text(
        "listeners=PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9094,OWN://127.0.0.1:9095\n"
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,OWN:SASL_SSL\n"
        "ssl.keystore.type=PEM\nssl.keystore.location=server.pem\nssl.key.password=opensesame\n"
        "ssl.truststore.location=trusted.pem\nssl.client.auth=required\n"
        "listener.name.own.ssl.keystore.certificate.chain=C\nlistener.name.own.ssl.keystore.key=K\n"
    )
    config, warnings = load_config(tmp_path / "server.properties", {}, [])
    tls, own = config.kafka_tls["SSL"], config.kafka_tls["OWN"]
    assert (tls.certificate.path, tls.key.path, tls.authorities.path, warnings) == (store, store, trusted, [])
    assert (own.certificate.text, own.key.text, own.authorities) == ("C", "K", None)
    assert (tls.client_auth, own.client_auth) == (ClientAuth.REQUIRED, ClientAuth.NONE), "a login is enough"
    assert "opensesame" not in repr(config)
    assert "text=" not in repr(config)


def test_a_trust_store_of_java_that_no_listener_needs_is_left_alone(tmp_path, ssl_files):
    (tmp_path / "trusted.jks").write_bytes(b"\xfe\xed\xfe\xed")
    listeners = "listeners=PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9094"
    store = f"ssl.truststore.location={tmp_path}/trusted.jks"
    assert read(listeners, *ssl_files[:2], store).kafka_tls["SSL"].authorities is None


def test_the_nodes_own_settings_precede_kafkas_for_all_listeners(tmp_path, ssl_files):
    (tmp_path / "other.pem").write_text("-----BEGIN CERTIFICATE-----\n")
    listeners = ["listeners=PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9094", f"ssl.keystore.location={tmp_path}/no"]
    own = f"listener.name.ssl.ssl.keystore.location={tmp_path}/other.pem"
    assert read(*listeners, *ssl_files).kafka_tls["SSL"].certificate.path.name == "certificate"
    assert read(*listeners, *ssl_files, own).kafka_tls["SSL"].certificate.path.name == "other.pem"


@pytest.mark.parametrize(("content", "kind"), [(b"\xfe\xed\xfe\xed\0\0\0\2", "JKS"), (b"-----BEGIN X", "PKCS12")])
def test_a_store_of_java_is_refused_with_the_commands_that_convert_it(tmp_path, content, kind):
    (tmp_path / "server.jks").write_bytes(content)
    store = [f"ssl.keystore.location={tmp_path}/server.jks", f"ssl.keystore.type={kind}"]
    message = refusal("listeners=SSL://127.0.0.1:9092", *store)
    assert "keytool -importkeystore -srckeystore server.jks" in message
    assert "-out server.pem" in message
    assert len(load_config(None, {}, store)[1]) == 2, "without a listener that needs it, it gives a warning"


@pytest.mark.parametrize(
    ("overrides", "part"),
    [
        (["ssl.client.auth=maybe"], "one of none, requested, required"),
        (["ssl.client.auth=required"], "kafka.ssl.authorities is not set: ssl.client.auth=required for SSL"),
        (["ssl.client.auth=required", "ssl.truststore.location=/nowhere"], "ssl.truststore.location=/nowhere"),
        (["listener.name.ssl.ssl.keystore.key=opensesame"], "ssl.keystore.certificate.chain is not set"),
        (["http.ssl.client.auth=required"], "http.ssl.authorities is not set"),
    ],
)
def test_certificates_that_cannot_be_checked_are_refused(overrides, part, ssl_files):
    listeners = "listeners=PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9094"
    message = refusal(listeners, *ssl_files[:2], *overrides)
    assert part in message
    assert "opensesame" not in message


# -- beyond this machine ---------------------------------------------------------------------------------------------


def test_a_listener_that_lets_in_only_whom_it_knows_needs_no_insecure_listeners(ssl_files):
    apart = ["listeners=PLAINTEXT://127.0.0.1:9092,OUT://10.0.0.1:9094", *ssl_files]
    assert "ssl.client.auth=required" in refusal(*apart, "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUT:SSL")
    for protocol, others in (("SASL_SSL", []), ("SSL", ["ssl.client.auth=required"])):
        names = f"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUT:{protocol}"
        assert load_config(None, {}, [*apart, names, *others])[1] == []


def test_passwords_in_plain_text_give_a_warning():
    beyond = "listeners=SASL_PLAINTEXT://10.0.0.1:9092"
    (warning,) = load_config(None, {}, [beyond])[1]
    assert "passwords cross the network in plain text" in warning
    assert load_config(None, {}, [beyond, "sasl.enabled.mechanisms=SCRAM-SHA-512"])[1] == []


def test_http_beyond_this_machine_needs_encryption(tmp_path):
    (tmp_path / "pem").touch()
    files = [f"http.ssl.{name}={tmp_path / 'pem'}" for name in ("certificate", "key", "authorities")]
    secure = "http.listeners=https://10.0.0.1:8082"
    assert "make it https://, make a safe cluster with `kraft up --secure`" in refusal(
        "http.listeners=http://10.0.0.1:1"
    )
    assert load_config(None, {}, [secure, *files])[1] == []
    config = read(secure, *files, "http.ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:CN=(.*)/$1/")
    assert config.http_principal_of_certificate(certificate(der_name([("CN", 12, "alice")]))) == "User:alice"


def test_tokens_are_a_way_to_log_in_once_there_are_keys_for_them():
    listener = "listeners=SASL_PLAINTEXT://127.0.0.1:9092"
    keys = ["sasl.oauthbearer.jwks.endpoint.url=http://localhost/keys", "sasl.oauthbearer.expected.audience=kafka, x"]
    assert SaslMechanism.OAUTHBEARER not in read(listener).listener_security["SASL_PLAINTEXT"].mechanisms
    config = read(listener, *keys)
    assert SaslMechanism.OAUTHBEARER in config.listener_security["SASL_PLAINTEXT"].mechanisms
    assert (config.tokens.keys_url, config.tokens.audiences) == ("http://localhost/keys", ("kafka", "x"))


# -- where settings come from ----------------------------------------------------------------------------------------


def test_a_backslash_means_the_same_in_a_properties_file_as_in_kafka(tmp_path):
    file = tmp_path / "server.properties"
    file.write_text(
        r"super.users=User:CN=Smith\\, John;User:Zo\u00eb"
        "\nlog.dirs=a\\\\b\nhttp.ssl.authorities=server.properties\n"
        r"http.ssl.client.auth=requested" + "\n" + r"ssl.principal.mapping.rules=RULE:^CN=(\\w+)\\\\.*$/$1/" + "\n"
    )
    config, _ = load_config(file, {}, [])
    assert config.super_users == (r"User:CN=Smith\, John", "User:Zoë")
    assert [path.name for path in config.log_directories] == ["a\\b"]
    john = certificate(der_name([("CN", 12, "Smith, John")]))
    assert config.http_principal_of_certificate(john) == "User:Smith"


def test_a_listener_has_settings_of_its_own_in_the_environment_too():
    variables = {
        "KAFKA_LISTENERS": "MY_APPS://127.0.0.1:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "MY_APPS:SASL_PLAINTEXT",
        "KAFKA_LISTENER_NAME_MY__APPS_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-512",
        "KAFKA_LISTENER_NAME_MY__APPS_SCRAM___SHA___512_CONNECTIONS_MAX_REAUTH_MS": "5",
    }
    config, warnings = load_config(None, variables, [])
    security = config.listener_security["MY_APPS"]
    assert (security.mechanisms, warnings) == ((SaslMechanism.SCRAM_SHA_512,), [])
    assert security.session_ms_max(SaslMechanism.SCRAM_SHA_512) == 5


def test_secrets_are_never_shown(tmp_path):
    secrets = ["ssl.key.password=opensesame", "ssl.keystore.key=opensesame"]
    config, warnings = load_config(None, {}, [f"node.directory={tmp_path}", *secrets])
    assert "opensesame" not in f"{config}{warnings}{describe_broker(config, {})}"
    assert ConfigType.PASSWORD is next(
        one.type for one in describe_broker(config, {}) if one.name == "ssl.keystore.key"
    )
    file = tmp_path / "server.properties"
    file.write_text("ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nMIIEvQIBADANBgkq\n")
    with pytest.raises(ConfigError, match="line 2: expected key=value") as caught:
        load_config(file, {}, [])
    assert "MIIE" not in str(caught.value)


def test_keys_of_tokens_may_come_unencrypted_if_listeners_may_be_insecure():
    keys = "sasl.oauthbearer.jwks.endpoint.url=http://keycloak:8080/certs"
    config, warnings = load_config(None, {}, [keys, "insecure.listeners=true"])
    assert config.tokens.keys_url == "http://keycloak:8080/certs"
    assert [warning.partition(",")[0] for warning in warnings] == ["sasl.oauthbearer.expected.audience is not set"]
