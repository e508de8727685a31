"""Pods with the same settings get their own ids and addresses, also those that the list of voters lacks."""

import socket

import pytest

from broker.configuration.config import ConfigError, load_config

OF_ALL_PODS = (
    "node.id={ordinal}",
    "insecure.listeners=true",
    "controller.quorum.voters=0@log2-0.nodes:9093",
    "controller.listener.names=CONTROLLER",
    "listeners=PLAINTEXT://:9092,CONTROLLER://:9093",
    "advertised.listeners=PLAINTEXT://b{ordinal}.example.com:9092,controller://{hostname}.nodes:9093",
    "advertised.http.listeners=http://{hostname}.nodes:8082",
    "broker.rack={hostname}",
)


def on_host(monkeypatch, name: str, *settings: str):
    monkeypatch.setattr(socket, "gethostname", lambda: name)
    return load_config(None, {}, [*OF_ALL_PODS, *settings])[0]


@pytest.mark.parametrize(("name", "node_id"), [("log2-0", 0), ("log2-13", 13), ("log007.zone9", 7)])
def test_the_host_name_gives_the_id_and_the_addresses(monkeypatch, name, node_id):
    config, host = on_host(monkeypatch, name), f"{name.partition('.')[0]}.nodes"
    assert (config.node_id, config.advertised_peer, config.advertised_http.host) == (node_id, (host, 9093), host)
    assert [at.host for at in config.advertised_kafka] == [f"b{node_id}.example.com"]
    assert config.rack == "{hostname}", "other settings stay as they are written"


def test_a_host_name_without_a_number_is_refused(monkeypatch):
    with pytest.raises(ConfigError, match=r"node\.id=\{ordinal\}: the host name laptop does not end with a number"):
        on_host(monkeypatch, "laptop")


def test_the_own_setting_of_the_peer_link_precedes_the_controller_listener(monkeypatch):
    assert on_host(monkeypatch, "log2-4", "advertised.peer.listeners=other:1").advertised_peer == ("other", 1)
