"""Real log shippers with the guide's configurations lose no line on a bad day."""

import contextlib
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from cli.local.ports import free_ports
from tests.faults.conftest import Form
from tests.faults.harness.clients.log_shippers import TOPIC, AccessLog, Shipment
from tests.faults.harness.clients.shipper_programs import PROGRAMS, STOP_S, running_program, skip_unless_installed
from tests.faults.harness.cluster import Cluster, Node
from tests.manual.blocks import PROJECT, blocks_of
from tests.ports import is_listening
from tests.programs import skip_without
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
HTTP_PROGRAMS = [name for name, program in PROGRAMS.items() if not program.uses_kafka]
RESTARTS = [
    *(pytest.param(name, False, id=name) for name in PROGRAMS),
    *(pytest.param(name, True, id=f"{name} in an outage") for name in PROGRAMS if PROGRAMS[name].saves_waiting_lines),
]
READ_S = 8
"""How long a shipper gets to read new lines that it can't deliver. No shipper announces that it has."""
LONG_OUTAGE_S = 320
"""librdkafka gives a record up after 300 s by default."""


@pytest.fixture
def program(request):
    skip_unless_installed(PROGRAMS[request.param])
    return PROGRAMS[request.param]


@pytest.fixture
def cluster(form: Form) -> Cluster:
    cluster = form(1)
    cluster.kraft("topic", "create", TOPIC, "-p", "1")
    return cluster


@pytest.fixture
def log(tmp_path: Path) -> AccessLog:
    log = AccessLog(tmp_path / "access.log")
    log.grow(1_000)
    return log


@pytest.mark.parametrize("program", PROGRAMS, indirect=True)
def test_a_long_line_costs_no_other_line(program, cluster, log):
    node = cluster[1]
    log.grow(1, padding_bytes=40_000)
    log.grow(1_000)
    log.add_oversized_line()
    log.grow(1_000)
    with running_program(program, log, node.port, node.kafka_port):
        Shipment([log], node).wait_until_stored()


@pytest.mark.parametrize(("program", "has_outage"), RESTARTS, indirect=["program"])
def test_a_restart_of_the_shipper_loses_no_line(program, cluster, log, has_outage):
    node = cluster[1]
    shipment = Shipment([log], node)
    with running_program(program, log, node.port, node.kafka_port) as process:
        shipment.wait_until_stored()
        if has_outage:
            node.kill()
        log.grow(3_000)
        time.sleep(READ_S)  # sleeps: see READ_S
        process.terminate()
        process.wait(STOP_S)
    log.grow(1_000)
    with running_program(program, log, node.port, node.kafka_port):
        cluster.restart_dead()
        shipment.wait_until_stored()


def test_a_long_outage_loses_no_line_of_any_installed_shipper(cluster, tmp_path):
    """The shippers share one outage, because it takes so long."""
    skip_without("syslog-ng")
    node = cluster[1]
    installed = {name.replace(" ", "-"): program for name, program in PROGRAMS.items() if program.is_installed}
    logs = [AccessLog(tmp_path / f"{name}.log") for name in installed]
    shipment = Shipment(logs, node)
    shipment.grow(1_000)
    with contextlib.ExitStack() as running:
        for program, log in zip(installed.values(), logs, strict=True):
            running.enter_context(running_program(program, log, node.port, node.kafka_port))
        shipment.wait_until_stored()
        node.kill()
        shipment.grow(15_000)
        time.sleep(LONG_OUTAGE_S)  # sleeps: the outage's length is the fault
        cluster.restart_dead()
        shipment.grow(1_000)
        shipment.wait_until_stored()


@contextlib.contextmanager
def nginx(node: Node, folder: Path) -> Iterator[int]:
    """Run the manual's nginx without TLS and without its prefix, in front of one node. Yield its port."""
    skip_without("nginx")
    (port,) = free_ports(1)
    (text,) = (one.text for one in blocks_of(PROJECT / "docs/operate/load-balancer.md") if one.language == "nginx")
    text = text.replace("8443 ssl", f"127.0.0.1:{port}").replace("https:", "http:")
    text = re.sub(r".*(ssl_|:8092|:8102|X-Forwarded-Prefix).*\n", "", text)
    text = text.replace("/kafka", "").replace(":8082", f":{node.port}")
    paths = "".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    around = "daemon off; master_process off; pid nginx.pid; events {} http { access_log nginx.log; %s\n%s }"
    (folder / "nginx.conf").write_text(around % (paths, text))
    with subprocess.Popen(["nginx", "-e", "nginx.errors", "-p", folder, "-c", "nginx.conf"]) as process:
        try:
            wait_until(lambda: is_listening(port), "nginx listens")
            yield port
        finally:
            process.kill()


@pytest.mark.parametrize("program", HTTP_PROGRAMS, indirect=True)
def test_a_proxys_502_loses_no_line_of_a_backlog_above_its_body_limit(program, cluster, log, tmp_path):
    node = cluster[1]
    shipment = Shipment([log], node)
    with nginx(node, tmp_path) as port, running_program(program, log, port, node.kafka_port):
        shipment.wait_until_stored()
        node.kill()
        log.grow(1_000)
        wait_until(lambda: '" 502 ' in (tmp_path / "nginx.log").read_text(), "nginx responds with 502")
        log.grow(10_000, padding_bytes=2_000)
        time.sleep(READ_S)  # sleeps: see READ_S
        cluster.restart_dead()
        shipment.wait_until_stored()
