"""Each log shipper sends 80,000 lines through a fault, and the topic then has all of them and nothing else."""

import contextlib
import http.client
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.clients.floods import flooding, is_overloaded
from tests.faults.harness.clients.log_shippers import (
    LINES_PATH,
    REPLAYS,
    TOPIC,
    AccessLog,
    Shipment,
    replaying,
)
from tests.faults.harness.clients.shipper_programs import PROGRAMS, running_program
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.disks.ballast import MIB, mounted_disk, occupy
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
SHIPPERS = pytest.mark.parametrize("shippers", ["syslog-ng", "replays"])
LINES = 80_000


@contextlib.contextmanager
def shipping(shippers: str, node: Node, folder: Path) -> Iterator[Shipment]:
    """Ship 10,000 lines of each shipper before the block, and the rest of its lines afterwards."""
    with contextlib.ExitStack() as running:
        if shippers == "replays":
            logs = [AccessLog(folder / f"{name}.log") for name in REPLAYS]
            for replay, log in zip(REPLAYS.values(), logs, strict=True):
                running.enter_context(replaying(replay, log, node))
        else:
            logs = [AccessLog(folder / "access.log")]
            running.enter_context(running_program(PROGRAMS[shippers], logs[0], node.port, node.kafka_port))
        shipment = Shipment(logs, node)
        shipment.grow(10_000)
        shipment.wait_until_stored()
        yield shipment
        shipment.grow(LINES - len(logs[0].lines))
        shipment.wait_until_stored()


def leader_and_follower(cluster: Cluster) -> tuple[Node, Node]:
    cluster.kraft("topic", "create", TOPIC, "-p", "1")
    cluster.wait_well(TOPIC, 1)
    leader = cluster.leader_of(TOPIC, 0)
    return leader, next(node for node in cluster.nodes.values() if node is not leader)


@pytest.mark.parametrize(
    "shippers", ["syslog-ng", "syslog-ng over Kafka", pytest.param("replays", marks=pytest.mark.regression)]
)
def test_no_line_is_lost_at_kill_9_of_the_leader(form: Form, tmp_path: Path, shippers: str):
    leader, receiver = leader_and_follower(form(3))
    with shipping(shippers, receiver, tmp_path) as shipment:
        shipment.grow_until_arriving(60_000)
        leader.kill()


@SHIPPERS
def test_no_line_is_lost_at_kill_9_of_the_receiving_node(form: Form, tmp_path: Path, shippers: str):
    cluster = form(3)
    _, receiver = leader_and_follower(cluster)
    with shipping(shippers, receiver, tmp_path) as shipment:
        shipment.grow_until_arriving(60_000)
        receiver.kill()
        cluster.restart_dead()


@SHIPPERS
def test_no_line_is_lost_at_a_quota(form: Form, tmp_path: Path, shippers: str):
    cluster = form(1)
    cluster.kraft("topic", "create", TOPIC, "-p", "1")
    with shipping(shippers, cluster[1], tmp_path) as shipment:
        cluster.kraft("quota", "set", "--default", "--write", "50kB/s")
        shipment.grow(60_000)
        shipment.wait_for_503()
        cluster.kraft("quota", "set", "--default", "--write", "5MB/s")


@SHIPPERS
def test_no_line_is_lost_at_a_full_disk(form: Form, tmp_path: Path, shippers: str):
    with mounted_disk(tmp_path / "disk", 192 * MIB) as disk:
        cluster = form(1, f"log.dir.reserved.bytes={4 * MIB}", directory=disk / "cluster")
        with contextlib.closing(cluster):
            cluster.kraft("topic", "create", TOPIC, "-p", "1")
            with shipping(shippers, cluster[1], tmp_path) as shipment:
                occupy(disk / "ballast")
                shipment.grow(60_000)
                shipment.wait_for_503()
                (disk / "ballast").unlink()


@SHIPPERS
def test_no_line_is_lost_while_other_requests_fill_the_memory(form: Form, tmp_path: Path, shippers: str):
    body_bytes = 4 * MIB
    limits = (f"http.body.max.bytes={body_bytes}", f"socket.request.max.bytes={body_bytes}")
    cluster = form(1, *limits, f"queued.max.request.bytes={4 * body_bytes}")
    cluster.kraft("topic", "create", TOPIC, "-p", "1")
    head = f"POST /v3/clusters/-/topics/{TOPIC}/records HTTP/1.1\r\nHost: a\r\nContent-Length: {body_bytes}\r\n\r\n"
    with shipping(shippers, cluster[1], tmp_path) as shipment, contextlib.ExitStack() as uploads:
        for _ in range(4):
            upload = uploads.enter_context(socket.create_connection((cluster[1].host, cluster[1].port)))
            upload.sendall(head.encode() + bytes(body_bytes - 16_384))
        shipment.grow(60_000)
        shipment.wait_for_503()


@SHIPPERS
def test_no_line_is_lost_in_a_flood(form: Form, tmp_path: Path, shippers: str):
    cluster = form(3)
    _, receiver = leader_and_follower(cluster)
    nodes = list(cluster.nodes.values())
    with shipping(shippers, receiver, tmp_path) as shipment, flooding(nodes, acks="all"):
        shipment.grow(30_000)
        wait_until(lambda: is_overloaded(nodes), "the flood overloads a node")
        shipment.grow(30_000)
        shipment.wait_until_stored()


def test_a_body_whose_leader_is_killed_halfway_gets_200_only_with_all_its_lines(form: Form, tmp_path: Path):
    leader, receiver = leader_and_follower(form(3))
    log = AccessLog(tmp_path / "access.log")
    log.grow(5 * LINES)
    body = log.path.read_bytes()

    def with_kill() -> Iterator[bytes]:
        yield body[: len(body) // 2]
        path = f"/v3/clusters/-/topics/{TOPIC}/partitions/0/records?offset=latest&timeout=0"
        wait_until(lambda: receiver.ask(path)["next_offset"], "the first lines are stored")
        leader.kill()
        yield body[len(body) // 2 :]

    def send(content: bytes | Iterator[bytes]) -> int:
        with contextlib.closing(http.client.HTTPConnection(receiver.host, receiver.port, timeout=60)) as connection:
            try:
                connection.request("POST", LINES_PATH, content)
            except ConnectionError:  # the node has responded, and no longer reads
                return 503
            return connection.getresponse().status

    status = send(with_kill())
    assert status in {200, 503}
    if status == 503:
        wait_until(lambda: send(body) == 200, "a retry succeeds")
    Shipment([log], receiver).wait_until_stored()
