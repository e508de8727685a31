"""A node's configuration: precedence, Kafka's keys, and refusals of one line."""

from pathlib import Path

import pytest

from broker.configuration.config import ConfigError, Listener, load_config
from broker.configuration.config_keys import KEYS
from logstore.log_config import LogConfig
from metadata.image import Image
from metadata.keeping import keeping_settings
from metadata.topic_configs import TOPIC_CONFIGS


def write(folder: Path, text: str, name: str = "server.properties") -> Path:
    path = folder / name
    path.write_text(text, encoding="utf-8")
    return path


def refusal(*overrides: str, file: Path | None = None, environ: dict[str, str] | None = None) -> str:
    with pytest.raises(ConfigError) as caught:
        load_config(file, environ or {}, overrides)
    message = str(caught.value)
    assert "\n" not in message
    return message


def test_a_node_starts_without_any_configuration():
    config, warnings = load_config(None, {}, [])
    assert warnings == []
    assert config.node_id == 1
    assert config.voters == {1: ("127.0.0.1", 9093)}
    assert config.roles == frozenset({"broker", "controller"})
    assert config.http_listeners == (Listener("http", "127.0.0.1", 8082),)
    assert config.kafka_listeners == config.advertised_kafka == (Listener("PLAINTEXT", "127.0.0.1", 9092),)
    assert config.replication_listener == "PLAINTEXT"
    assert config.is_voter


def test_set_wins_over_environment_over_file_over_default(tmp_path):
    file = write(tmp_path, "num.partitions=2\nbroker.rack=file\nlog.level=debug\n")
    environ = {"KAFKA_NUM_PARTITIONS": "3", "KAFKA_BROKER_RACK": "environment"}
    config, _ = load_config(file, environ, ["num.partitions=4"])
    assert config.num_partitions == 4
    assert config.rack == "environment"
    assert config.log_level == "debug"
    assert config.default_replication_factor == -1


def test_toml_and_properties_files_give_the_same_configuration(tmp_path):
    toml = write(
        tmp_path,
        'node.id = 2\n[controller.quorum]\nvoters = ["1@127.0.0.1:9093", "2@127.0.0.1:9103", "3@127.0.0.1:9113"]\n'
        "[auto.create.topics]\nenable = true\n",
        "node.toml",
    )
    properties = write(
        tmp_path,
        "node.id=2\ncontroller.quorum.voters=1@127.0.0.1:9093,\\\n  2@127.0.0.1:9103,3@127.0.0.1:9113\n"
        "# a comment\n! another\nauto.create.topics.enable: true\n",
    )
    assert load_config(toml, {}, [])[0] == load_config(properties, {}, [])[0]


def test_relative_paths_in_a_file_are_relative_to_its_folder(tmp_path):
    file = write(tmp_path, "node.directory=.\nlog.dirs=data,/elsewhere\n")
    config, _ = load_config(file, {}, [])
    assert config.node_directory == tmp_path
    assert config.log_directories == (tmp_path / "data", Path("/elsewhere"))
    assert config.metadata_directory == tmp_path / "metadata"


def test_with_only_log_dirs_the_node_keeps_everything_there(tmp_path):
    config, _ = load_config(write(tmp_path, f"log.dirs={tmp_path}/logs\n"), {}, [])
    assert tmp_path / "logs" in config.node_directory.parents
    assert config.log_directories == (tmp_path / "logs",)


def test_the_smaller_unit_wins_as_in_kafka():
    config, _ = load_config(None, {}, ["log.retention.ms=5000", "log.retention.hours=2", "log.roll.hours=1"])
    assert config.topic_defaults == {"retention.ms": "5000", "segment.ms": "3600000"}
    config, _ = load_config(None, {}, ["log.retention.hours=-1"])
    assert config.topic_defaults == {"retention.ms": "-1"}


def test_a_kafka_file_starts_a_node_with_a_warning_for_settings_without_effect(tmp_path):
    file = write(
        tmp_path,
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\n"
        "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\ncontroller.listener.names=CONTROLLER\n"
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT\nnum.network.threads=3\nlog.dirs=/tmp/logs\n"
        "offsets.topic.replication.factor=1\nlog.segment.bytes=1073741824\n",
    )
    config, warnings = load_config(file, {}, [])
    assert config.peer_listener == ("127.0.0.1", 9093)
    assert config.kafka_listeners == (Listener("PLAINTEXT", "127.0.0.1", 9092),)
    assert len(warnings) == 1
    assert "num.network.threads (server.properties, line 7)" in warnings[0]
    assert config.groups.topic_replication_factor == 1


def test_a_minimum_session_timeout_above_the_maximum_is_refused():
    with pytest.raises(ConfigError, match=r"group\.min\.session\.timeout\.ms=9000.*at most"):
        load_config(None, {}, ["group.min.session.timeout.ms=9000", "group.max.session.timeout.ms=8000"])


def test_values_that_match_the_behaviour_give_no_warning():
    peer = ["listeners=CONTROLLER://127.0.0.1:9093", "controller.listener.names=CONTROLLER"]
    config, warnings = load_config(None, {}, ["auto.create.topics.enable=false", *peer])
    assert (config.kafka_listeners, config.replication_listener, warnings) == ((), None, [])


def test_the_broker_setting_for_the_index_size_is_the_topics_default():
    config, warnings = load_config(None, {}, ["log.index.size.max.bytes=1048576"])
    assert (config.topic_defaults, warnings) == ({"segment.index.bytes": "1048576"}, [])
    assert LogConfig.from_topic_configs(config.topic_defaults).segment_index_bytes == 1048576


@pytest.mark.parametrize(
    ("overrides", "frame_bytes", "body_bytes"),
    [
        ([], 100 << 20, 16 << 20),
        (["queued.max.request.bytes=67108864"], 64 << 20, 16 << 20),
        (["queued.max.request.bytes=1048576"], 1 << 20, 1 << 20),
        (["socket.request.max.bytes=33554432"], 32 << 20, 32 << 20),
        (["socket.request.max.bytes=33554432", "http.body.max.bytes=1048576"], 32 << 20, 1 << 20),
        (["http.body.max.bytes=33554432"], 100 << 20, 32 << 20),
    ],
)
def test_request_limits_that_are_not_set_follow_those_that_are(overrides, frame_bytes, body_bytes):
    """A file that sets only one of them starts a node."""
    config, _ = load_config(None, {}, overrides)
    assert (config.socket_request_max_bytes, config.http_body_max_bytes) == (frame_bytes, body_bytes)


def test_every_topic_setting_has_a_key_for_the_broker():
    by_topic_key = {}
    for name, key in KEYS.items():
        by_topic_key.setdefault(key.topic_key, []).append(name)
    for name, config in TOPIC_CONFIGS.items():
        if config.has_effect and config.has_broker_default:
            assert config.broker_key in by_topic_key.get(name, []), name


@pytest.mark.parametrize(
    ("override", "parts"),
    [
        ("num.partition=3", ["num.partition", "did you mean num.partitions"]),
        ("num.partitions=many", ["num.partitions=many", "--set", "from 1 to 100000"]),
        ("num.partitions=0", ["num.partitions=0", "from 1 to 100000"]),
        ("num.partitions=1_0", ["num.partitions=1_0"]),
        ("log.level=loud", ["log.level=loud", "debug, info, warning, error"]),
        ("insecure.listeners=yes", ["insecure.listeners=yes", "true or false"]),
        ("http.listeners=127.0.0.1:8082", ["http.listeners=127.0.0.1:8082", "http://host:port"]),
        ("http.listeners=ftp://127.0.0.1:8082", ["http://host:port or https://host:port"]),
        ("http.listeners=http://127.0.0.1:99999", ["http.listeners=http://127.0.0.1:99999"]),
        ("http.listeners=", ["http.listeners=", "at least one"]),
        ("controller.quorum.voters=1@a:1,2@b:2", ["1, 3 or 5 voters, not 2"]),
        ("controller.quorum.voters=1@a:1,1@b:2,3@c:3", ["id 1 occurs twice"]),
        ("controller.quorum.voters=1@a:1,2@a:1,3@c:3", ["two share one"]),
        ("controller.quorum.voters=a:1", ["id@host:port"]),
        ("process.roles=controller", ["process.roles=controller", "broker,controller"]),
        ("process.roles=chef", ["process.roles=chef", "broker, controller"]),
        ("process.roles=broker", ["lists node 1"]),
        ("broker.session.timeout.ms=600", ["at least twice"]),
        ("peer.listeners=9093", ["peer.listeners=9093", "host:port"]),
        ("http.listeners=http://127.0.0.1:9093", ["already used by the peer listener"]),
        ("http.listeners=https://127.0.0.1:8082", ["http.ssl.certificate is not set"]),
        ("http.ssl.certificate=/nowhere.pem", ["/nowhere.pem", "there is no such file"]),
        ("log.dirs=/a,/a", ["log.dirs", "twice"]),
        pytest.param("log.dirs=" + ",".join(f"/{at}" for at in range(101)), ["101 directories"], id="many directories"),
        ("socket.request.max.bytes=300000000", ["must be at least socket.request.max.bytes, 300000000"]),
        ("http.body.max.bytes=300000000", ["must be at least http.body.max.bytes, 300000000"]),
        ("nonsense", ["--set nonsense", "key=value"]),
    ],
)
def test_a_wrong_value_is_refused_in_one_line_that_names_key_and_fix(override, parts):
    message = refusal(override)
    for part in parts:
        assert part in message


def test_a_refusal_names_the_line_of_the_file(tmp_path):
    file = write(tmp_path, "node.id=1\n\nnum.partitions=x\n")
    assert "(server.properties, line 3)" in refusal(file=file)


@pytest.mark.parametrize(
    ("name", "text", "part"),
    [
        ("server.properties", "novalue\n", "line 1: expected key=value"),
        ("node.toml", "node.id = \n", "not valid TOML"),
    ],
)
def test_a_malformed_file_is_refused(tmp_path, name, text, part):
    assert part in refusal(file=write(tmp_path, text, name))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("server.properties", "node.id=4\r\nbroker.rack=Köln\r\n"),
        ("node.toml", 'node.id = 4\r\nbroker.rack = "Köln"\r\n'),
        ("NODE.TOML", 'node.id = 4\r\nbroker.rack = "Köln"\r\n'),
    ],
)
def test_files_saved_by_windows_editors_are_read(tmp_path, name, text, encoding):
    mark = "\ufeff" if encoding == "utf-16-be" else ""
    (tmp_path / name).write_bytes((mark + text).encode(encoding))
    config, warnings = load_config(tmp_path / name, {}, ["controller.quorum.voters=4@127.0.0.1:9093"])
    assert (config.node_id, config.rack, warnings) == (4, "Köln", [])


def test_toml_in_another_encoding_is_refused_with_its_line(tmp_path):
    (tmp_path / "node.toml").write_bytes('node.id=4\nbroker.rack="Köln"\n'.encode("cp1252"))
    assert "node.toml, line 2: not a text file in UTF-8: save it as such" in refusal(file=tmp_path / "node.toml")


def test_a_missing_file_and_a_binary_one_are_refused(tmp_path):
    assert "no such configuration file" in refusal(file=tmp_path / "server.properties")
    (tmp_path / "binary.properties").write_bytes(b"\xff\xfe\0")
    assert "UTF-8" in refusal(file=tmp_path / "binary.properties")


def test_kafkas_settings_without_effect_in_the_environment_give_a_warning():
    _, warnings = load_config(None, {"KAFKA_SSL_PROTOCOL": "X", "KAFKA_NUM_IO_THREADS": "8"}, [])
    assert len(warnings) == 2
    assert all("is a setting of Kafka that has no effect here" in warning for warning in warnings)


def test_a_typo_in_the_environment_gives_a_warning_but_variables_of_other_programs_do_not():
    _, warnings = load_config(None, {"KAFKA_NODE_IDD": "3", "KAFKA_HEAP_OPTS": "-Xmx1G", "HOME": "/"}, [])
    assert len(warnings) == 1
    assert "did you mean KAFKA_NODE_ID?" in warnings[0]


@pytest.mark.parametrize("host", ["0.0.0.0", "", "192.168.1.5", "example.org", "[::]"])
def test_a_listener_beyond_this_machine_needs_insecure_listeners(host):
    message = refusal(f"http.listeners=http://{host}:8082")
    assert "--insecure-listeners" in message
    advertised = "advertised.http.listeners=http://10.0.0.1:8082"
    config, _ = load_config(None, {}, [f"http.listeners=http://{host}:8082", advertised, "insecure.listeners=true"])
    assert config.insecure_listeners
    assert config.advertised_http.host == "10.0.0.1"


def test_the_wildcard_address_cannot_be_advertised():
    message = refusal("http.listeners=http://0.0.0.0:8082", "insecure.listeners=true")
    assert "advertised.http.listeners is not set" in message


def test_a_peer_link_beyond_this_machine_needs_mutual_tls(tmp_path):
    voters = "controller.quorum.voters=1@10.0.0.1:9093"
    assert "peer.ssl" in refusal(voters)
    for name in ("certificate", "key", "authorities"):
        (tmp_path / name).touch()
    files = [f"peer.ssl.{name}={tmp_path / name}" for name in ("certificate", "key", "authorities")]
    config, _ = load_config(None, {}, [voters, *files])
    assert config.peer_tls is not None
    assert "peer.ssl.authorities is not set" in refusal(voters, *files[:2])


def test_a_node_without_a_vote_needs_a_peer_listener():
    voters = "controller.quorum.voters=1@127.0.0.1:9093"
    assert "peer.listeners=host:port" in refusal("node.id=2", voters)
    config, _ = load_config(None, {}, ["node.id=2", voters, "peer.listeners=127.0.0.1:9103"])
    assert not config.is_voter
    assert config.roles == frozenset({"broker"})
    assert config.advertised_peer == ("127.0.0.1", 9103)
    may_vote = ["node.id=2", voters, "peer.listeners=127.0.0.1:9103", "process.roles=broker,controller"]
    assert "controller" in load_config(None, {}, may_vote)[0].roles


def test_a_file_can_say_what_the_cluster_keeps():
    lines = ["controller.quorum.wanted.voters=5", "auto.replica.moves=balance", "broker.lost.after.ms=60000"]
    config, _ = load_config(None, {}, [*lines, "auto.replica.moves.max.disk.percent=50"])
    assert keeping_settings(Image.empty("c"), config.stated) == (5, "balance", 60_000, 50)
    assert "expected" in refusal("controller.quorum.wanted.voters=2")


def test_ipv6_loopback_is_this_machine():
    config, _ = load_config(None, {}, ["http.listeners=http://[::1]:8082"])
    assert config.http_listeners[0].host == "::1"
    assert str(config.http_listeners[0]) == "http://[::1]:8082"


def test_broker_id_and_node_id_must_agree():
    assert "broker.id=2" in refusal("broker.id=2", "node.id=3")
    assert load_config(None, {}, ["broker.id=2"])[0].node_id == 2
