"""A file that starts Kafka starts a node, and means the same: Java's syntax, Kafka's defaults, config providers."""

import socket
import threading
from pathlib import Path

import pytest

from broker.configuration import name_lookups
from broker.configuration.config import ConfigError, Listener, load_config
from broker.configuration.config_file import escaped, properties_settings, read_config_file, with_lines
from broker.configuration.restart_settings import without_settled
from metadata.broker_settings import CLUSTER_WIDE
from metadata.integers import MAX_INT64
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from tests.broker import kafka_settings
from tests.metadata.harness.world import World
from wire.errors import RefusedError

PROVIDER = "org.apache.kafka.common.config.provider."
PROVIDERS = (
    f"config.providers=file,dir,env,vault\nconfig.providers.file.class={PROVIDER}FileConfigProvider\n"
    f"config.providers.dir.class={PROVIDER}DirectoryConfigProvider\n"
    f"config.providers.env.class={PROVIDER}EnvVarConfigProvider\nconfig.providers.vault.class=com.example.Vault\n"
)


def load(folder, content, *overrides, **environ):
    file = folder / "server.properties"
    file.write_bytes(content if isinstance(content, bytes) else content.encode())
    return load_config(file, environ, overrides)


def parsed(text):
    return {setting.key: setting.value for setting in properties_settings(text, Path("file"))}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (r"listeners=PLAINTEXT\://127.0.0.1\:19092", {"listeners": "PLAINTEXT://127.0.0.1:19092"}),
        (r"a\:b\ c\u002ed = e\=f\#", {"a:b c.d": "e=f#"}),
        ("a b\nc:d\ne\t=\t=f\ng = :h", {"a": "b", "c": "d", "e": "=f", "g": ":h"}),
        (r"a=\ud83d\ude00\u00e9\tb", {"a": "😀é\tb"}),
        ("a=b\\\\\nc=d", {"a": "b\\", "c": "d"}),
        ("a=b\\\\\\\n  c", {"a": "b\\c"}),
        ("a=b,\\\n  #c\n# d\\\ne=f", {"a": "b,#c", "e": "f"}),
        ("a=b\\\n\nc=d\\", {"a": "b", "c": "d"}),
        ("a=b\\ \nc=d", {"a": "b", "c": "d"}),
        ("a.\\\n  b=c", {"a.b": "c"}),
        ("a.b\nc=", {"a.b": "", "c": ""}),
        ("# x\x85y\u2028z\na=b\x0cc", {"a": "b\x0cc"}),
        ("a=b\na=c", {"a": "c"}),
    ],
)
def test_properties_are_what_java_reads(text, expected):
    assert parsed(text) == expected


def test_slips_that_java_would_stumble_over_keep_their_evident_meaning():
    assert parsed(r"a=DOMAIN\user") == {"a": r"DOMAIN\user"}
    assert parsed("a=b,\\ \n  c") == {"a": "b,c"}
    assert parsed("a=b\n\ufeffc=d") == {"a": "b", "c": "d"}


@pytest.mark.parametrize("before", ["", "a=b", "a=b\n", "a=b\\", "a=b\\\n"])
@pytest.mark.parametrize("value", ["c\\", "c\\n", "c\nd=e", r"\u00e9", "é"])
def test_what_is_added_to_a_file_is_read_back(before, value):
    assert parsed(with_lines(before, [escaped(f"key={value}")])) == parsed(before) | {"key": value}


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_file_is_read_in_its_encoding(tmp_path, encoding, end):
    config, warnings = load(tmp_path, f"# für\x85 Alice{end}broker.rack=Kö\\{end} ln{end}".encode(encoding))
    assert (config.rack, warnings) == ("Köln", [])


@pytest.mark.parametrize("content", ["node.id=1\n".encode("utf-16-le"), b"\xef\xbb\xbfbroker.rack=K\xf6ln"])
def test_an_encoding_that_is_not_certain_is_refused(tmp_path, content):
    with pytest.raises(ConfigError, match="line 1: not a text file in UTF-8"):
        load(tmp_path, content)


def test_a_path_that_exists_with_its_backslash_keeps_it(tmp_path):
    (tmp_path / r"a\b").mkdir()
    (tmp_path / "ab").mkdir()
    config, _ = load(tmp_path, r"log.dirs=a\b, c\:d,e\\f")
    assert [path.name for path in config.log_directories] == [r"a\b", "c:d", r"e\f"]


def test_quotes_stay_in_a_value_with_a_warning(tmp_path):
    config, (warning,) = load(tmp_path, 'broker.rack="north"')
    assert config.rack == '"north"'
    assert "quotes are part of the value" in warning


def test_units_mean_the_same_in_every_source(tmp_path):
    config, _ = load(tmp_path, "log.retention.ms=7d\nlog.segment.bytes=1.5 GiB", KAFKA_LOG_ROLL_MS="12h")
    assert config.topic_defaults == {
        "retention.ms": "604800000",
        "segment.bytes": "1610612736",
        "segment.ms": "43200000",
    }
    assert config.stated["log.retention.ms"] == "604800000", "Kafka's tools get a number"
    for value in ("log.retention.ms=7 days", "log.retention.bytes=1.000", "log.retention.bytes=1.000B"):
        with pytest.raises(ConfigError, match=r"line 1\): expected .* such as"):
            load(tmp_path, value)


@pytest.mark.ci
def test_every_key_of_kafka_is_known_and_its_default_is_taken(tmp_path):
    for name in kafka_settings.NAMES:
        if name in kafka_settings.DEFAULTS:
            load_config(None, {}, [f"{name}={kafka_settings.DEFAULTS[name]}"])
        else:
            try:
                load_config(None, {}, [f"{name}=1"])
            except ConfigError as error:
                assert "no such setting" not in str(error)  # noqa: PT017 - some keys take this value
    config, _ = load(tmp_path, "\n".join(f"{name}={value}" for name, value in kafka_settings.DEFAULTS.items()))
    assert (config.node_id, config.authorizer_class_name, config.broker_heartbeat_interval_ms) == (1, "", 500)
    assert config.cleaning.bytes_per_second_max == MAX_INT64


def test_kafkas_default_listener_is_open_to_other_machines_only_on_request(tmp_path):
    config, (warning,) = load(tmp_path, "listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://:9092")
    assert config.kafka_listeners == config.advertised_kafka == (Listener("PLAINTEXT", "127.0.0.1", 9092),)
    assert "only 127.0.0.1 is served" in warning
    with pytest.raises(ConfigError, match="could do anything"):
        load(tmp_path, "listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://kafka1:9092")


@pytest.mark.parametrize("advertised", ["", "advertised.listeners=PLAINTEXT://:9092"])
def test_an_advertised_address_without_a_host_has_the_name_of_the_machine(tmp_path, monkeypatch, advertised):
    monkeypatch.setattr(socket, "getfqdn", lambda: "kafka1.example.com")
    config, _ = load(tmp_path, f"listeners=PLAINTEXT://:9092\n{advertised}", "insecure.listeners=true")
    assert [str(one) for one in (*config.kafka_listeners, *config.advertised_kafka)] == [
        "PLAINTEXT://:9092",
        "PLAINTEXT://kafka1.example.com:9092",
    ]


def test_the_name_of_the_machine_is_looked_up_once_for_all_listeners(tmp_path, monkeypatch):
    monkeypatch.setattr(socket, "getfqdn", iter(["kafka1.example.com"]).__next__)
    text = "listeners=PLAINTEXT://:9092,B://:9094\nlistener.security.protocol.map=PLAINTEXT:PLAINTEXT,B:PLAINTEXT"
    config, _ = load(tmp_path, text, "insecure.listeners=true")
    assert [listener.host for listener in config.advertised_kafka] == ["kafka1.example.com"] * 2


def test_a_name_server_that_hangs_does_not_hold_the_start_for_ever(tmp_path, monkeypatch):
    is_over = threading.Event()
    monkeypatch.setattr(name_lookups, "LOOKUP_TIMEOUT_S", 0.01)
    for name in ("getfqdn", "getaddrinfo"):
        monkeypatch.setattr(socket, name, lambda *_: is_over.wait(20))
    try:
        with pytest.raises(ConfigError, match=r"the name server has not responded for 0\.01 s: state the host"):
            load(tmp_path, "listeners=PLAINTEXT://:9092", "insecure.listeners=true")
        config, _ = load(tmp_path, "max.connections.per.ip.overrides=a.test:5")
        assert "a.test:5 is left out" in config.unmet_prohibitions[0]
    finally:
        is_over.set()


def test_all_addresses_of_ipv6_include_those_of_ipv4_unless_another_listener_has_them(tmp_path):
    config, _ = load(
        tmp_path,
        "listeners=PLAINTEXT://[::]:9092\nadvertised.listeners=PLAINTEXT://a:9092\npeer.listeners=[::]:9093\n"
        "http.listeners=http://0.0.0.0:8082,http://[::]:8082,http://[::]:8083\nadvertised.http.listeners=http://a:8082\n"
        "controller.quorum.voters=1@a:9093\ninsecure.listeners=true",
    )
    assert (config.kafka_listeners[0].host, config.peer_listener[0]) == ("", "")
    assert [one.host for one in config.http_listeners] == ["0.0.0.0", "::", ""]


def test_variables_get_the_values_of_their_providers(tmp_path):
    (tmp_path / "values.properties").write_text("disk=/mnt/a\\:1\ndays=3d\n")
    (tmp_path / "rack").write_text("north\n")
    config, warnings = load(
        tmp_path,
        f"{PROVIDERS}log.dirs=${{file:values.properties:disk}},b\nbroker.rack=${{dir:{tmp_path}:rack}}-${{env:ROW}}\n"
        "log.retention.ms=${file:values.properties:days}\ncluster.id=${other:text}\nlog.level=${env:OVERRIDDEN}",
        "log.level=debug",
        ROW="7",
    )
    assert config.log_directories == (Path("/mnt/a:1"), tmp_path / "b")
    assert (config.rack, config.cluster_id, warnings) == ("north\n-7", "${other:text}", [])
    assert config.topic_defaults == {"retention.ms": "259200000"}


def test_providers_can_be_declared_in_the_environment():
    environ = {"KAFKA_CONFIG_PROVIDERS": "env", "KAFKA_CONFIG_PROVIDERS_ENV_CLASS": f"{PROVIDER}EnvVarConfigProvider"}
    config, warnings = load_config(None, environ | {"KAFKA_BROKER_RACK": "${env:ZONE}", "ZONE": "b"}, [])
    assert (config.rack, warnings) == ("b", [])


@pytest.mark.parametrize(
    ("variable", "limit", "reason"),
    [
        ("${env:MISSING}", "", "no such variable"),
        ("${env:SECRET}", "env.param.allowlist.pattern=KAFKA_.*", "does not allow it"),
        ("${file:server.properties:missing}", "", "has no missing"),
        ("${file:missing:key}", "", "no such"),
        ("${file:key}", "", "expected"),
        ("${file:open/../server.properties:config.providers}", "file.param.allowed.paths=open", "does not allow it"),
        ("${dir:open:../server.properties}", "dir.param.allowed.paths=open", "name of a file"),
        ("${vault:secret:key}", "", "vault.class must be"),
    ],
)
def test_a_variable_without_a_value_is_never_taken_as_text(tmp_path, variable, limit, reason):
    text = f"{PROVIDERS}config.providers.{limit or 'unused=1'}\n"
    with pytest.raises(ConfigError, match=rf"ssl.key.password \(server.properties, line 7\).*{reason}"):
        load(tmp_path, f"{text}ssl.key.password={variable}", SECRET="s")
    _, warnings = load(tmp_path, f"{text}ssl.keystore.password={variable}", SECRET="s")
    assert reason in warnings[0], "a setting without effect stops no node"


def test_a_file_for_another_node_keeps_its_escapes(tmp_path):
    (tmp_path / "file").write_text("a = b\\\\c\\: \n")
    assert [setting.written for setting in read_config_file(tmp_path / "file")] == [r"b\\c\:"]


def alter(world, config, broker_id, name, value):
    change = ConfigChange(name=name, value=value, operation="DELETE" if value is None else "SET")
    request = AlterBrokerConfigsRequest(broker_id=broker_id, changes=(change,))
    world.ask(without_settled(request, config, world.image.broker_configs))


def upgraded_world():
    world = World(brokers=1)
    world.upgrade()
    return world


def test_every_dynamic_setting_of_kafka_can_be_set_and_deleted():
    stated = ["ssl.keystore.type=JKS", "ssl.truststore.type=JKS", "sasl.enabled.mechanisms=GSSAPI"]
    world, (config, _) = upgraded_world(), load_config(None, {}, stated)
    values = kafka_settings.DEFAULTS | {"listeners": "PLAINTEXT://127.0.0.1:9092"}
    for name, scope in kafka_settings.DYNAMIC.items():
        broker_id = 1 if scope == "per-broker" else CLUSTER_WIDE
        if name in values:
            alter(world, config, broker_id, name, values[name])
        alter(world, config, broker_id, name, None)
    assert world.image.broker_configs == {}


def test_a_setting_that_needs_a_restart_takes_only_the_value_in_force():
    own = "listener.name.plaintext.ssl.keystore.location"
    world, (config, _) = upgraded_world(), load_config(None, {}, [f"{own}=/a.pem", "min.insync.replicas=2"])
    for name, value in ((own, "/a.pem"), ("min.insync.replicas", "2"), ("ssl.keystore.password", "secret")):
        alter(world, config, 1, name, value)
    assert world.image.broker_configs == {}
    for name, value in ((own, "/b.pem"), ("listeners", "PLAINTEXT://:1"), ("cordoned.log.dirs", "*"), ("node.id", "1")):
        with pytest.raises(RefusedError, match="can't be changed while brokers run"):
            alter(world, config, 1, name, value)


@pytest.mark.parametrize(
    ("selector", "other", "is_on", "warnings_count"),
    [
        ("org.apache.kafka.common.replica.RackAwareReplicaSelector", "", True, 0),
        ("org.apache.kafka.common.replica.LeaderSelector", "", False, 0),
        ("org.apache.kafka.common.replica.LeaderSelector", "follower.reads.enable=true", True, 0),
        ("com.example.OwnSelector", "", True, 1),
        ("com.example.OwnSelector", "follower.reads.enable=false", False, 1),
        ("", "", True, 0),
    ],
)
def test_the_replica_selector_turns_follower_reads_on_or_off(tmp_path, selector, other, is_on, warnings_count):
    config, warnings = load(tmp_path, f"replica.selector.class={selector}\n{other}")
    assert (config.follower_reads_enable, len(warnings)) == (is_on, warnings_count)
