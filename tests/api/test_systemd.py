"""What systemd is sent by a node: that it has started, that it lives, that it stops."""

import os
import signal
import socket
import subprocess
import time

import pytest

from api.process.systemd import Systemd
from cli.local.ports import free_ports
from tests.api.secure_cluster import REPOSITORY

WAIT_S = 60


@pytest.fixture
def systemd(tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as messages:
        messages.bind(str(tmp_path / "notify"))
        messages.settimeout(WAIT_S)
        yield messages


def wait_for(messages, text):
    """Read messages until one has this line."""
    until = time.monotonic() + WAIT_S
    while text not in messages.recv(4096).decode().split("\n"):
        assert time.monotonic() < until, text


@pytest.mark.ci
def test_a_node_reports_that_it_has_started_lives_and_stops(systemd, tmp_path):
    http, kafka, peer = free_ports(3)
    file = tmp_path / "server.properties"
    listeners = f"http.listeners=http://127.0.0.1:{http}\nlisteners=PLAINTEXT://127.0.0.1:{kafka}\n"
    file.write_text(f"node.directory=.\nlog.dirs=data\n{listeners}peer.listeners=127.0.0.1:{peer}\n")
    environment = os.environ | {"NOTIFY_SOCKET": systemd.getsockname(), "WATCHDOG_USEC": "200000"}
    kraft = REPOSITORY / ".venv/bin/kraft"
    with subprocess.Popen([kraft, "node", "-c", file, "--format"], env=environment, stderr=subprocess.DEVNULL) as node:
        try:
            wait_for(systemd, "READY=1")
            wait_for(systemd, "WATCHDOG=1")
            node.send_signal(signal.SIGTERM)
            wait_for(systemd, "STOPPING=1")
            assert node.wait(WAIT_S) == 0
        finally:
            node.kill()


def test_another_process_than_the_watched_one_does_not_answer_for_it():
    environment = {"NOTIFY_SOCKET": "@x", "WATCHDOG_USEC": "200000"}
    assert Systemd.of(environment | {"WATCHDOG_PID": "7"}, 7)._watchdog_s == 0.2
    assert Systemd.of(environment | {"WATCHDOG_PID": "7"}, 8)._watchdog_s is None


def test_without_systemd_nothing_is_sent_and_a_missing_socket_harms_nothing(tmp_path):
    Systemd.of({}, 7).started("ready")
    Systemd(str(tmp_path / "gone")).started("ready")


def test_a_socket_may_have_an_abstract_name():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as messages:
        messages.bind("")  # Linux chooses one
        messages.settimeout(WAIT_S)
        Systemd("@" + messages.getsockname()[1:].decode()).started("ready")
        assert messages.recv(100) == b"READY=1\nSTATUS=ready"
