"""The container image: what its file copies is enough, and it starts with what Testcontainers and compose files set."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml  # comes with openapi-spec-validator

from broker.configuration.config import load_config
from broker.configuration.config_values import ConfigError
from broker.configuration.from_kafka.container_settings import container_settings
from cli.local.ports import free_ports
from scripts.hatch_build import PACKAGES as WHEEL_PACKAGES
from tests.packaging.testcontainers_settings import HOST_NAME, TESTCONTAINERS

PROJECT = Path(__file__).resolve().parent.parent.parent
IMAGE = PROJECT / "scripts" / "container"
IN_TIME_S = 30


def node_config(environ, in_file=None):
    return load_config(None, container_settings(environ, in_file or {}, HOST_NAME).environ, [])[0]


def advertised(config):
    return [str(at) for at in config.advertised_kafka]


@pytest.mark.parametrize("environ", TESTCONTAINERS.values(), ids=TESTCONTAINERS)
def test_clients_of_testcontainers_get_the_address_that_it_mapped(environ):
    config = node_config(environ)
    assert "PLAINTEXT://localhost:32768" in advertised(config)
    assert config.replication_listener == "BROKER"
    assert set(config.voters) == {1}


def test_without_settings_the_host_and_other_containers_have_a_listener_each():
    config = node_config({})
    assert advertised(config) == [f"NETWORK://{HOST_NAME}:19092", "HOST://localhost:9092"]
    assert [str(at) for at in config.kafka_listeners] == ["NETWORK://0.0.0.0:19092", "HOST://0.0.0.0:9092"]
    assert str(config.advertised_http) == f"http://{HOST_NAME}:8082"


def test_the_log_names_the_ports_that_are_open_on_all_addresses():
    said = container_settings({}, {}, HOST_NAME).announcement
    assert (
        "all addresses of this container at port 19092 (NETWORK), 9092 (HOST), 8082 (http); they need no login" in said
    )
    assert container_settings({"KAFKA_LISTENERS": "PLAINTEXT://127.0.0.1:9092"}, {}, HOST_NAME).announcement == ""


def test_the_health_check_asks_the_mounted_http_listener():
    at = container_settings({}, {"http.listeners": "https://:8443"}, HOST_NAME).http_listener
    assert str(at) == "https://127.0.0.1:8443"


def test_an_advertised_listener_is_enough():
    undefined = {"KAFKA_LISTENERS": "", "KAFKA_CONTROLLER_QUORUM_VOTERS": ""}  # passed on by a compose file
    config = node_config({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:29092"} | undefined)
    assert str(config.kafka_listeners[0]) == "PLAINTEXT://0.0.0.0:29092"


def test_mounted_settings_override_the_defaults_and_the_environment_overrides_them():
    in_file = {"listeners": "PLAINTEXT://:9500", "auto.create.topics.enable": "false", "log.dirs": "/disk"}
    environment = container_settings({"KAFKA_LOG_DIRS": "/other"}, in_file, HOST_NAME).environ
    assert {"KAFKA_LOG_DIRS": "/other", "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://{HOST_NAME}:9500"}.items() <= (
        environment.items()
    )
    assert not {"KAFKA_LISTENERS", "KAFKA_AUTO_CREATE_TOPICS_ENABLE"} & environment.keys()


def test_the_http_api_is_open_only_beside_an_open_kafka_listener():
    logins = {
        "KAFKA_LISTENERS": "PUBLIC://:9092,CONTROLLER://:9093",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PUBLIC:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    }
    assert str(node_config(logins).http_listeners[0]) == "http://127.0.0.1:8082"


MIXED = {
    "KAFKA_LISTENERS": "PUBLIC://:9092,BROKER://:9094,CONTROLLER://:9093",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PUBLIC:SASL_PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
}
PLAIN = MIXED | {"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "PUBLIC:PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT,X:SSL"}
WAIVED = MIXED | {"KAFKA_INSECURE_LISTENERS": "true"}


def test_a_listener_with_sasl_ends_the_waiver_of_the_http_login_and_plain_listeners_still_start():
    assert [node_config(environ).http_anonymous for environ in ({}, PLAIN, MIXED, WAIVED)] == [
        "any",
        "any",
        "auto",
        "any",
    ]


def test_a_listener_with_sasl_comes_with_a_plain_peer_link_only_if_that_is_declared():
    voters = "1@a:9093,2@b:9093,3@c:9093"
    environ = {"KAFKA_LISTENERS": "SASL_PLAINTEXT://:9092", "KAFKA_CONTROLLER_QUORUM_VOTERS": voters}
    with pytest.raises(ConfigError, match=r"KAFKA_PEER_LISTENERS=0\.0\.0\.0:9093"):
        node_config(environ)
    assert node_config(environ | {"KAFKA_PEER_LISTENERS": "0.0.0.0:9093"}).peer_listener[1] == 9093


def test_a_listener_with_sasl_needs_https_for_the_keys_of_tokens():
    keys = {"KAFKA_SASL_OAUTHBEARER_JWKS_ENDPOINT_URL": "http://keycloak:8080/certs"}
    with pytest.raises(ConfigError, match="use https://"):
        node_config(MIXED | keys)
    assert node_config(WAIVED | keys).tokens.keys_url == "http://keycloak:8080/certs"


def test_several_servers_instead_of_voters_are_refused_with_the_setting_that_works():
    with pytest.raises(ConfigError, match="KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka-1:9093"):
        node_config({"KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS": "a:9093,b:9093"})


def test_the_nodes_of_the_compose_file_know_each_other_and_the_ports_of_the_host():
    services = yaml.safe_load((IMAGE / "compose.yml").read_text())["services"]
    for name, service in services.items():
        environ = {key: str(value) for key, value in service["environment"].items()}
        config = load_config(None, container_settings(environ, {}, service["hostname"]).environ, [])[0]
        assert {host for host, _ in config.voters.values()} == set(services)
        assert config.peer_listener == config.voters[config.node_id]
        assert config.replication_listener == "NETWORK"
        assert advertised(config)[0] == f"NETWORK://{name}:19092"
        host_port = config.advertised_kafka[1].port
        assert f"127.0.0.1:{host_port}:{config.kafka_listeners[1].port}" in service["ports"]
        assert all(port.startswith("127.0.0.1:") for port in service["ports"]), "clients need no login"


def test_the_image_gets_all_files_that_the_wheel_is_made_of():
    build_stage = (IMAGE / "Dockerfile").read_text().split("\nFROM ")[1]
    copied = {name for names in re.findall(r"^COPY (.*) \S+$", build_stage, re.MULTILINE) for name in names.split()}
    assert copied == {
        *WHEEL_PACKAGES,
        "docs",
        "examples",
        "SECURITY.md",
        "scripts/bench/README.md",
        "scripts/bench/results",
        "kraft_bundle",
        "kraft_log",
        "scripts/compilation.py",
        "scripts/constructors.py",
        "scripts/hatch_build.py",
        "scripts/container/requirements.txt",
        "scripts/container/build-requirements.txt",
        "pyproject.toml",
        "README.md",
        "CHANGELOG.md",
        "LICENSE",
    }
    assert all((PROJECT / name).exists() for name in copied)


@pytest.mark.ci
def test_the_container_prints_that_it_is_ready_and_ends_by_sigterm(tmp_path):
    kafka, http, peer = free_ports(3)
    environ = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
    environ |= {
        "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
        "KAFKA_LISTENERS": f"PLAINTEXT://127.0.0.1:{kafka}",
        "KAFKA_HTTP_LISTENERS": f"http://127.0.0.1:{http}",
        "KAFKA_PEER_LISTENERS": f"127.0.0.1:{peer}",
        "KAFKA_LOG_DIRS": str(tmp_path / "data"),
        "KAFKA_INSECURE_LISTENERS": "false",
    }
    command = [sys.executable, "-P", "-m", "kraft_bundle.container"]
    log = tmp_path / "log"
    with log.open("w") as errors:
        node = subprocess.Popen(command, env=environ, cwd=tmp_path, stdout=subprocess.PIPE, stderr=errors, text=True)
    try:
        said = node.stdout.readline()  # ends with the process, too
        assert "Transitioning from RECOVERY to RUNNING" in said, log.read_text()
        health = subprocess.run([*command, "--health"], env=environ, capture_output=True, text=True, check=False)
        assert health.returncode == 0, health
        node.terminate()
        assert node.wait(IN_TIME_S) == 0
    finally:
        node.kill()
        node.communicate()
    ready = next(json.loads(line) for line in log.read_text().splitlines() if '"event": "ready"' in line)
    assert ready["cluster_id"] == "4L6g3nShT-eMCtK--X86sw"
