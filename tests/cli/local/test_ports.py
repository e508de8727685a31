"""Ports of local clusters: `kraft up --any-port` finds free ones, whichever other processes start at the same time."""

import contextlib
import json
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from cli.local import node_process, ports
from cli.local.data_directory import read_cluster
from cli.local.node_process import node_command
from cli.local.ports import claim_port, free_ports, holder_of, is_free, usual_ports
from kraft_log.core.access.search import usual_http_port

DRAWS_GIVEN_PORT_FIRST = """
import secrets, sys
from cli.local.ports import free_ports

draws = [int(sys.argv[1])]
choose = secrets.choice
secrets.choice = lambda candidates: draws.pop() if draws else choose(candidates)
print(*free_ports(1))
"""
MOMENTS = ["after the choice", "after the check"]


@pytest.fixture
def real_nodes(fake_nodes, monkeypatch):
    """Start real nodes, which `fake_nodes` stops after the test."""
    monkeypatch.setattr(node_process, "node_command", node_command)


@pytest.fixture
def take_next_port(monkeypatch):
    """A function that makes another program listen on the HTTP port of the next new node, at one of `MOMENTS`."""
    taken = []
    with contextlib.ExitStack() as listeners:

        def take_once(port):
            if not taken:
                taken.append(port)
                listeners.enter_context(socket.create_server(("127.0.0.1", port)))

        def arrange(moment):
            start = node_process.start

            def choose_and_take(number):
                chosen = free_ports(number)
                take_once(chosen[0])
                return chosen

            def take_and_start(node, *arguments):
                take_once(node.http_port)
                return start(node, *arguments)

            if moment == "after the choice":
                monkeypatch.setattr(ports, "free_ports", choose_and_take)
            else:
                monkeypatch.setattr(node_process, "start", take_and_start)
            return taken

        yield arrange


def last_node_of_up(kraft, *arguments):
    ended = kraft("up", "--any-port", "--format", "json", "--set", "num.partitions=7", *arguments)
    assert ended.code == 0, ended.err
    return json.loads(ended.out)["nodes"][-1]


@pytest.mark.regression
@pytest.mark.usefixtures("real_nodes")
@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize(
    ("exists", "arguments"),
    [(False, ()), (False, ("--secure", "--host", "localhost")), (True, ("--fresh",)), (True, ("--add", "1"))],
    ids=["new", "secure", "fresh", "added"],
)
def test_new_node_gets_other_ports_and_keeps_its_settings_if_a_port_is_taken(
    kraft, away, take_next_port, exists, arguments, moment
):
    if exists:
        assert kraft("up", "--any-port").code == 0
    if "--fresh" in arguments:
        assert kraft("down").code == 0
    taken = take_next_port(moment)

    started = last_node_of_up(kraft, *arguments)

    node = read_cluster(away / "kraft-data").nodes[-1]
    assert node.node_id == (2 if "--add" in arguments else 1)
    assert node.http_port != taken[0]
    assert "num.partitions=7" in node.config_file.read_text().splitlines()
    assert "num.partitions=7" not in node_process.process_identity(started["pid"]).arguments


@pytest.mark.ci
@pytest.mark.usefixtures("fake_nodes")
@pytest.mark.parametrize("moment", MOMENTS)
def test_cluster_that_never_started_gets_the_settings_of_this_start_if_a_port_is_taken(kraft, take_next_port, moment):
    assert kraft("up", "--any-port", "--set", "broker.rack=dies").code == 1
    taken = take_next_port(moment)

    started = last_node_of_up(kraft, "--set", "broker.rack=ready")

    assert started["http"] != f"http://127.0.0.1:{taken[0]}"
    assert "num.partitions=7" in node_process.process_identity(started["pid"]).arguments


def test_port_that_one_process_has_chosen_is_not_chosen_by_another():
    (port,) = free_ports(1)
    chosen = subprocess.check_output([sys.executable, "-c", DRAWS_GIVEN_PORT_FIRST, str(port)])
    assert int(chosen) != port


def test_claims_keep_a_bounded_number_of_files_open():
    def open_files_count():
        return len(list(Path("/proc/self/fd").iterdir()))

    free_ports(150)
    before = open_files_count()
    latest = free_ports(150)
    assert open_files_count() <= before
    assert not any(map(claim_port, latest))


def test_default_ports_are_those_of_kafka_and_ten_apart():
    assert usual_ports(1) == (8082, 9092, 9093)
    assert usual_ports(3) == (8102, 9112, 9113)
    assert usual_http_port(9112) == usual_http_port(9113) == 8102
    assert usual_http_port(8082) is None


def test_a_random_port_is_never_a_default_kafka_or_peer_port(monkeypatch):
    drawn = iter([10_032, 10_033, 10_034])
    monkeypatch.setattr("cli.local.ports.secrets.choice", lambda _: next(drawn))
    monkeypatch.setattr("cli.local.ports.is_free", lambda _: True)
    monkeypatch.setattr("cli.local.ports.claim_port", lambda _: True)
    assert free_ports(1) == [10_034]


def test_the_holder_of_a_port_is_found_although_it_closes_another_file():
    """The listing of this process's descriptors takes the free number below the listener's, and closes it again."""
    with socket.socket() as earlier, socket.create_server(("127.0.0.1", 0)) as listener:
        earlier.close()
        assert f"(pid {os.getpid()})" in (holder_of(listener.getsockname()[1]) or "")


@pytest.mark.ci
def test_the_holder_of_a_port_is_found_by_a_command_that_has_imported_raft():
    program = "import sys, kraft.voters, cli.local.ports; print(cli.local.ports.holder_of(int(sys.argv[1])))"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-c", program, str(listener.getsockname()[1])]
        printed = subprocess.check_output(command, cwd=Path(__file__).parents[3], text=True)
    assert f"(pid {os.getpid()})" in printed


def test_free_ports_are_free_and_different():
    chosen = free_ports(30)
    assert len(set(chosen)) == 30
    with socket.create_server(("127.0.0.1", chosen[0])):
        assert not is_free(chosen[0])
        assert f"(pid {os.getpid()})" in (holder_of(chosen[0]) or "")
    assert holder_of(chosen[1]) is None
