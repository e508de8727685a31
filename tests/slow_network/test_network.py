"""The network of the tests and benchmarks for distance has the delay, the rate and the loss that they ask for."""

import signal
import socket
import subprocess
import time

import pytest

from tests.slow_network.network import Network, why_not
from tests.slow_network.relay import Link
from tests.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def needs_namespaces():
    if why_not():
        pytest.skip(why_not())


def test_a_link_delays_limits_and_loses_packets():
    with Network(["near", "far"]) as network:
        with network.entered("near"):
            listener = socket.create_server((network.address("near"), 0))
        network.link("far", "near", Link(round_trip_ms=100))
        began_s = time.monotonic()
        with network.entered("far"):
            sender = socket.create_connection(listener.getsockname(), timeout=30)
        assert time.monotonic() - began_s >= 0.1
        with listener, sender, listener.accept()[0] as receiver:
            network.link("far", "near", Link(mbit=0.8), back=Link())
            began_s = time.monotonic()
            sender.sendall(bytes(20_000))
            assert receiver.recv(20_000, socket.MSG_WAITALL) == bytes(20_000)
            assert time.monotonic() - began_s >= 0.2
            before = network.traffic("far", "near")
            assert before.bytes > 20_000 > network.traffic("near", "far").bytes
            network.link("far", "near", Link(loss=1))
            sender.sendall(b"lost")
            wait_until(lambda: network.traffic("far", "near").dropped_packets > before.dropped_packets, "a loss")


def test_the_end_of_a_network_ends_the_processes_of_its_hosts():
    with Network(["near", "far"]) as network:
        command = [*network.inside("far"), "sh", "-c", "ip -brief address show far; exec sleep 60"]
        process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert network.address("far") in process.stdout.readline()
    process.communicate()
    assert process.returncode == -signal.SIGKILL
