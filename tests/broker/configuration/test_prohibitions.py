"""A setting of Kafka that forbids something holds or is reported. Only an ignored protection stops a node."""

import ssl
from contextlib import closing

import pytest

from api.connection_count import ConnectionCount
from broker.configuration.config import ConfigError, load_config
from cli.diagnosis.node_file import file_findings
from runtime.tls.contexts import CIPHERS, client_context, server_context
from tests.api.certificate_kinds import NAMES, ROOT, Kind, issue
from tests.api.handshakes import node_tls, refusal
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.raw_client import RawClient
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState

ALL_1_3 = "TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256"
AES_256 = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
V2, V3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
TWO = "listeners=PLAINTEXT://127.0.0.1:9092,SASL_PLAINTEXT://127.0.0.1:9094"


@pytest.mark.sampled(2)
@pytest.mark.parametrize("setting", [
    "create.topic.policy.class.name=com.example.Policy", "alter.config.policy.class.name=com.example.Policy",
    "authorizer.class.name=org.apache.ranger.Authorizer", "principal.builder.class=com.example.Builder",
    "client.quota.callback.class=com.example.Quotas", "ssl.engine.factory.class=com.example.Fips",
    "listener.name.sasl_plaintext.plain.sasl.server.callback.handler.class=com.example.Ldap",
    "security.inter.broker.protocol=SASL_PLAINTEXT", "security.inter.broker.protocol=SSL",
    "max.connection.creation.rate=10", "listener.name.plaintext.max.connections=5", "cordoned.log.dirs=*",
    "delete.topic.enable=no", "max.connections.per.ip.overrides=10.0.0.1", "controller.listener.names=SSL",
    "group.coordinator.rebalance.protocols=classic", "group.coordinator.rebalance.protocols=consumer,streams",
    "group.consumer.migration.policy=disabled", "group.consumer.max.size=5", "group.share.max.size=5",
])  # fmt: skip
def test_what_cannot_hold_is_reported_from_every_source(tmp_path, setting):
    key, _, value = setting.partition("=")
    variable = "KAFKA_" + key.upper().replace("_", "__").replace(".", "_")
    (file := tmp_path / "server.properties").write_text(f"log.dirs=data\n{setting}")
    for config, warnings in (load_config(None, {variable: value}, [TWO]), load_config(file, {}, [TWO])):
        protects = key.startswith(("security.", "controller.")) or (".class" in key and "quota" not in key)
        (unmet,) = config.start_refusals if protects else config.unmet_prohibitions
        assert len(config.start_refusals + config.unmet_prohibitions) == 1
        assert unmet.startswith(f"{setting} (")
        assert (config.replication_listener, warnings) == ("PLAINTEXT", [])
    assert any(one.text.startswith(unmet) for one in file_findings(file, config, starts_from_here=False))


def test_values_that_ask_for_what_a_node_does_are_no_error():
    settings = [
        TWO, "inter.broker.listener.name=SASL_PLAINTEXT", "security.inter.broker.protocol=SASL_PLAINTEXT",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "cordoned.log.dirs=",
        "principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        "max.connection.creation.rate=2147483647", "max.connections.per.ip.overrides=", "ssl.cipher.suites=",
        "group.coordinator.rebalance.protocols=classic,consumer,streams", "ssl.trustmanager.algorithm=PKIX",
        "group.consumer.migration.policy=BIDIRECTIONAL", "group.consumer.max.size=2147483647",
        "group.share.max.size=200",
    ]  # fmt: skip
    for asked in (settings, ["security.inter.broker.protocol=PLAINTEXT"]):
        config, _ = load_config(None, {}, asked)
        assert config.unmet_prohibitions == config.start_refusals == ()


@pytest.mark.parametrize(("setting", "advice"), [
    ("sasl.oauthbearer.jwks.endpoint.url=https://idp/keys", "expected.issuer is not set"),
    ("super.users=User:admin,User:ops", "semicolons"),
    ("super.users=User:admin User:ops", "semicolons"),
    ("super.users=user:admin", "write User:admin"),
    ("super.users=Group:ops", "name each user"),
    ("super.users=User:*", "name each user"),
])  # fmt: skip
def test_a_node_does_not_start_with_tokens_of_any_issuer_or_a_super_user_that_matches_nobody(setting, advice):
    (refused,) = load_config(None, {}, [setting])[0].start_refusals
    assert advice in refused


def test_commas_in_a_super_users_certificate_are_legal():
    config, warnings = load_config(None, {}, ["super.users=User:CN=ops,O=Shop\\, Inc,C=DE;User:admin"])
    assert (config.start_refusals, warnings) == ((), [])


@pytest.mark.parametrize("key", ["rsm.config.storage.aws.secret.access.key", "rlmm.config.security.protocol"])
def test_settings_of_kafkas_storage_plugins_cause_only_a_warning(key):
    config, warnings = load_config(None, {}, [f"{key}=opensesame"])
    assert warnings == [f"{key} (--set) is a setting of Kafka that has no effect here"]
    assert "opensesame" not in str(config)


def test_single_hosts_have_their_own_limit_of_connections():
    config, _ = load_config(None, {}, ["max.connections.per.ip.overrides=10.0.0.1:0, bad, localhost:2,[0::1]:3"])
    count = ConnectionCount(connections_max=99, per_address_max=1, overrides=config.max_connections_per_ip_overrides)
    addresses = ("10.0.0.1", "10.0.0.2", "127.0.0.1", "::1")
    assert [sum(count.add(address, list).refusal is None for _ in range(5)) for address in addresses] == [0, 1, 2, 3]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("value", ["false", "never"])
async def test_topics_stay_if_their_deletion_is_forbidden(tmp_path, value):
    async with group_cluster(tmp_path, size=1, settings=[f"delete.topic.enable={value}"]) as api:
        await api.ready("t", 1)
        answer = await api("DELETE", f"{C}/topics/t")
        assert answer.status == 400
        assert "delete.topic.enable=false" in answer.body["message"]
        with closing(await RawClient.connect(api.cluster.nodes[0].clients.port)) as client:
            deleted = await client.ask(
                ApiKey.DELETE_TOPICS, DeleteTopicsRequest([DeleteTopicState("t")], timeout_ms=9000), 6
            )
        assert deleted.responses[0].error_code == ErrorCode.TOPIC_DELETION_DISABLED
        assert (await api("GET", f"{C}/topics/t")).status == 200


@pytest.fixture
def files(tmp_path):
    return Kind([issue("node-1", ROOT, NAMES)], [ROOT]).write(tmp_path)


def offered(listener, files) -> set[str]:
    """Which of three clients get through."""
    found = set()
    for name, version, cipher in (("1.3", V3, CIPHERS), ("256", V2, "ECDHE+AES256"), ("128", V2, "ECDHE+AES128")):
        client = client_context()
        client.minimum_version = client.maximum_version = version
        client.set_ciphers(cipher)
        client.load_verify_locations(files["authorities"])
        client.load_cert_chain(files["certificate"], files["key"])
        if refusal(listener, client) is None:
            found.add(name)
    return found


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("setting", "expected"), [
    ("ssl.enabled.protocols=TLSv1.3", {"1.3"}),
    ("ssl.enabled.protocols=TLSv1.2,TLSv1.1,TLSv1", {"256", "128"}),
    ("ssl.enabled.protocols=TLSv1.1", {"1.3", "256", "128"}),
    (f"ssl.cipher.suites={AES_256},TLS_RSA_WITH_AES_128_CBC_SHA", {"256"}),
    (f"ssl.cipher.suites={AES_256},{ALL_1_3}", {"1.3", "256"}),
    ("ssl.cipher.suites=TLS_AES_256_GCM_SHA384", {"1.3"}),
])  # fmt: skip
def test_listeners_offer_only_what_is_allowed_and_nodes_still_reach_each_other(files, setting, expected):
    tls, _ = node_tls(files, setting)
    assert offered(tls.kafka["SSL"], files) == offered(tls.listener, files) == expected
    assert [refusal(tls.kafka["SSL"], tls.fetcher), refusal(tls.listener, tls.proxy)] == [None, None]


def test_a_node_does_not_start_with_suites_that_do_not_fit_its_key(files):
    with pytest.raises(ConfigError, match="none of them fits the key"):
        node_tls(files, "ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384")


@pytest.mark.parametrize(("setting", "reason"), [
    ("ssl.enabled.protocols=TLSv1.1", "only TLSv1.2 and TLSv1.3"),
    ("ssl.cipher.suites=TLS_AES_256_GCM_SHA384", "single suites of TLS 1.3"),
    ("listener.name.ssl.ssl.cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA", "none of these"),
    ("ssl.enabled.protocols=TLSv1.2", "the peer link always uses TLS 1.3"),
])  # fmt: skip
def test_a_choice_that_cannot_hold_is_reported(files, setting, reason):
    stores = [f"{link}.ssl.{name}={path}" for link in ("kafka", "peer") for name, path in files.items()]
    config, _ = load_config(None, {}, [*stores, "listeners=SSL://127.0.0.1:0", setting])
    (unmet,) = config.start_refusals if "suites" in setting else config.unmet_prohibitions
    assert unmet.startswith(setting)
    assert reason in unmet


@pytest.mark.ci
def test_every_suite_of_a_node_can_be_named(files):
    kinds = ("AES_128_GCM_SHA256", "AES_256_GCM_SHA384", "CHACHA20_POLY1305_SHA256", "AES_128_CBC_SHA256")
    names = [f"TLS_ECDHE_{key}_WITH_{kind}" for key in ("RSA", "ECDSA") for kind in (*kinds, "AES_256_CBC_SHA384")]
    listener = node_tls(files, f"ssl.cipher.suites={','.join(names)}")[0].listener.current
    assert {one["name"] for one in listener.get_ciphers()} == {one["name"] for one in server_context().get_ciphers()}
