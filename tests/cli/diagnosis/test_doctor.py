"""`kraft doctor`: each problem with what to do about it."""

import datetime as dt
import json
import os
import socket
from email.utils import format_datetime
from pathlib import Path

import pytest

from cli.diagnosis import disks, network
from cli.diagnosis.network import HTTP, KAFKA, Address, Visit, network_findings, visit_all
from cli.main import run
from cli.security.authority import Authority
from tests.cli.harness.closed_port import closed_port


def findings(printed):
    return {(one["check"], one["problem"]): one["advice"] for one in json.loads(printed)["findings"]}


@pytest.fixture
def node_file(away):
    """A node's configuration; returns a function that writes it with further settings."""

    def write(*settings: str) -> str:
        (away / "node.properties").write_text("\n".join(["node.directory=node", "log.dirs=node/data", *settings, ""]))
        return "node.properties"

    return write


def problems(kraft, file):
    """The problems of the file alone: nothing runs."""
    ended = kraft("doctor", "-c", file, "-b", f"127.0.0.1:{closed_port()}", "--format", "json")
    assert ended.code == 5, ended.err
    return {key: advice for key, advice in findings(ended.out).items() if key[0] not in ("cluster", "listeners")}


def test_a_file_that_no_node_accepts_is_named_with_the_reason(kraft, node_file):
    found = problems(kraft, node_file("num.partitons=3"))
    assert [problem for _, problem in found] == ["num.partitons (node.properties, line 3)"]
    assert [*found.values()] == ["no such setting; did you mean num.partitions?"]


def test_disks_in_memory_full_or_shared_are_found(kraft, node_file, away, monkeypatch):
    monkeypatch.setattr(disks, "file_system_of", lambda _: "tmpfs")
    monkeypatch.setattr(
        disks.shutil, "disk_usage", lambda _: disks.shutil._ntuple_diskusage(10**9, 10**9 - 10**6, 10**6)
    )
    found = {
        problem for check, problem in problems(kraft, node_file(f"log.dirs={away}/a,{away}/b")) if check == "disks"
    }
    assert f"{away}/a is in memory (tmpfs)" in found
    assert f"{away}/a has 1.0 MB of 1.0 GB left" in found
    assert f"{away}/a and {away}/b are on one disk" in found


def test_another_process_on_a_port_is_named(kraft, node_file):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        file = node_file(f"http.listeners=http://127.0.0.1:{port}")
        ended = kraft("doctor", "-c", file, "-b", f"127.0.0.1:{closed_port()}", "--format", "json")
        (problem,) = [problem for _, problem in findings(ended.out) if f"uses port {port}" in problem]
        assert f"(pid {os.getpid()})" in problem


@pytest.mark.ci
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_files_that_the_service_can_not_write_are_found(kraft, node_file, away):
    (away / "node/metadata").mkdir(parents=True)
    assert problems(kraft, node_file()) == {}
    os.chown(away / "node/metadata", 1234, -1)
    ((_, problem),) = problems(kraft, node_file())
    assert problem == f"{away}/node/metadata does not belong to the owner of {away}/node"


def test_the_file_system_of_a_directory_is_known():
    assert disks.file_system_of(Path("/proc").stat().st_dev) == "proc"
    assert disks.file_system_of(0) == ""


@pytest.mark.ci
def test_certificates_without_the_right_names_or_time_are_found(kraft, node_file, away, monkeypatch):
    authority = Authority.create("test")
    signed = authority.certify_node(1, ["kafka1"])
    (away / "ca.pem").write_bytes(authority.certificate)
    (away / "node.pem").write_bytes(signed.chain)
    (away / "node.key").write_bytes(signed.key)
    files = "http.ssl.certificate=node.pem", "http.ssl.key=node.key"
    file = node_file("http.listeners=https://:8082", "advertised.http.listeners=https://kafka2:8082", *files)
    assert f"{away}/node.pem lacks the name kafka2, by which others know this node" in {
        p for _, p in problems(kraft, file)
    }
    file = node_file("http.listeners=https://:8082", "advertised.http.listeners=https://kafka1:8082", *files)
    assert problems(kraft, file) == {}
    monkeypatch.setattr("cli.diagnosis.certificate_files.DAYS_MIN", 900)
    ((check, problem),) = problems(kraft, file)
    assert check == "certificates"
    assert "node.pem expires on 20" in problem


def test_addresses_that_do_not_answer_are_one_problem_for_each_node():
    port = closed_port()
    addresses = [Address(2, KAFKA, "127.0.0.1", port), Address(2, HTTP, "127.0.0.1", port)]
    (found,) = network_findings(visit_all(addresses))
    both = f"nothing listens at 127.0.0.1:{port} (Kafka clients), 127.0.0.1:{port} (HTTP)"
    assert (found.problem, found.node_id) == (both, 2)


def test_a_node_in_service_that_this_machine_can_not_reach_is_not_to_be_started():
    (found,) = network_findings(visit_all([Address(2, HTTP, "127.0.0.1", closed_port(), is_in_service=True)]))
    assert found.text.startswith("this machine can't reach the node at")
    assert "start" not in found.text


def test_an_unknown_name_is_found(monkeypatch):
    def unknown(*_, **__):
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(network.socket, "getaddrinfo", unknown)
    (found,) = network_findings(visit_all([Address(2, KAFKA, "kafka2", 9092)]))
    assert found.problem == "this machine can't resolve the name of kafka2:9092 (Kafka clients)"


def test_the_clock_that_differs_from_the_others_is_found():
    def clocks(**ahead_s):
        return [(one.node_id, one.problem) for one in network_findings([
            Visit(Address(int(name[1:]), HTTP, "x", 1), ahead_s=seconds) for name, seconds in ahead_s.items()
        ])]  # fmt: skip

    assert clocks(n1=0.4, n2=-0.6, n3=1.1) == []
    assert clocks(n1=0.0, n2=90.0, n3=0.5) == [(2, "the clock of node 2 is 90 s ahead")]
    assert clocks(n1=60.0, n2=60.0, n3=60.0) == [(None, "the clock of this machine is 60 s behind")]


def test_the_time_of_a_node_is_that_of_its_answer(cluster, monkeypatch):
    later = dt.datetime.now(dt.UTC) + dt.timedelta(hours=1)
    monkeypatch.setattr(
        "http.server.BaseHTTPRequestHandler.date_time_string", lambda *_: format_datetime(later, usegmt=True)
    )
    (visit,) = visit_all([Address(1, HTTP, "127.0.0.1", cluster.port)])
    assert 3598 < visit.ahead_s < 3602


def test_a_running_cluster_is_asked(kraft_cluster, away, capfd):
    """Its nodes are well, but nothing of them is on this machine's disks as the doctor knows it."""
    server = kraft_cluster.http_url.removeprefix("http://")
    code = run(["doctor", "-b", server, "--format", "json"])
    document = json.loads(capfd.readouterr().out)
    unexpected = [one for one in document["findings"] if one["check"] not in ("disks", "limits")]
    assert (unexpected, document["unchecked"]) == ([], [])
    assert code == (0 if document["healthy"] else 5)


def test_without_a_login_the_rest_is_checked(kraft, cluster):
    cluster.rules.append(lambda _, path: (401, {"message": "log in"}) if path.startswith("/v3") else None)
    ended = kraft("doctor", "-b", cluster.address)
    assert ended.code == 0
    assert "No problem found.\nNot checked: health, versions" in ended.out
