"""A full disk refuses writes only, loses no acknowledged record, and accepts writes again when it has space (S19).

Uses a tmpfs of a few MiB, which needs the right to mount.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.checkers.checker import check
from tests.faults.harness.checkers.history import Final, Operation, Outcome
from tests.faults.harness.clients.client import Answer, Client
from tests.faults.harness.cluster import Cluster
from tests.faults.harness.disks.ballast import MIB, mounted_disk, occupy
from tests.waiting import wait_until

DISK_BYTES = 24 * MIB
RESERVED_BYTES = 4 * MIB
RECORDS, RECORD_BYTES = 25, 8000


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    with mounted_disk(tmp_path / "disk", DISK_BYTES) as mount_point:
        yield mount_point


@pytest.fixture
def cluster(small_disk: Path, form: Form) -> Iterator[Cluster]:
    """One node, all of it on the small disk; dead before the disk goes."""
    cluster = form(
        1,
        f"log.dir.reserved.bytes={RESERVED_BYTES}",
        "log.retention.check.interval.ms=200",
        "log.flush.offset.checkpoint.interval.ms=200",
        "log.segment.bytes=1048576",
        directory=small_disk / "cluster",
    )
    yield cluster
    cluster.close()


def values(label: str) -> tuple[str, ...]:
    return tuple(f"{label}/{index}/".ljust(RECORD_BYTES, "x") for index in range(RECORDS))


def fill(client: Client, topic: str, history: list[Operation], label: str) -> Answer:
    """Produce until it is refused; the refusal."""
    for number in range(4 * DISK_BYTES // (RECORDS * RECORD_BYTES)):
        send, answer = client.send_batch(topic, number % 2, values(f"{topic}/{label}/{number}"))
        history.append(send)
        assert answer is not None
        if send.outcome is not Outcome.ACKNOWLEDGED:
            return answer
    raise AssertionError("the disk never became full")


def end_of(client: Client, topic: str) -> list[Final]:
    return [client.read_all(topic, partition) for partition in range(2)]


def is_written(client: Client, topic: str, history: list[Operation], label: str) -> bool:
    send, _ = client.send_batch(topic, 0, values(label))
    history.append(send)
    return send.outcome is Outcome.ACKNOWLEDGED


@pytest.mark.ci
def test_a_full_disk_refuses_writes_and_nothing_else(cluster: Cluster):
    """Below the reserve writes get 507, `not_written`; reads and admin calls work, and deleting frees space."""
    history: list[Operation] = []
    with cluster[1].client() as client:
        client.create_topic("kept", 2)
        client.create_topic("given-up", 2)
        history += [client.send_batch("kept", number % 2, values(f"kept/{number}"))[0] for number in range(8)]
        refusal = fill(client, "given-up", history, "fill")
        assert (refusal.status, refusal.json()["outcome"]) == (507, "not_written")
        assert "log.dir.reserved.bytes" in refusal.json()["message"]

        assert check([*history, *end_of(client, "kept"), *end_of(client, "given-up")]) == []
        for number in range(50):
            assert client.create_topic(f"still-{number}").outcome is Outcome.ACKNOWLEDGED
        assert client.send_batch("still-7", 0, values("new topic"))[1].status == 507

        assert client.request("DELETE", "/v3/clusters/-/topics/given-up").status == 204
        wait_until(lambda: is_written(client, "kept", history, f"kept/again-{len(history)}"), "there is space again")
        history = [operation for operation in history if operation.partition.startswith("kept")]
        assert check([*history, *end_of(client, "kept")]) == []
        assert client.get("/readyz").status == 200


def test_retention_frees_space_on_a_full_disk(cluster: Cluster):
    history: list[Operation] = []
    with cluster[1].client() as client:
        client.create_topic("rolling", 2)
        fill(client, "rolling", history, "fill")
        answer = client.request("PUT", "/v3/clusters/-/topics/rolling/configs/retention.bytes", b'{"value": "2097152"}')
        assert answer.status < 300, answer.body
        wait_until(lambda: is_written(client, "rolling", history, f"again-{len(history)}"), "there is space again")
        finals = end_of(client, "rolling")
        deleted_to = max(final.log_start_offset for final in finals)  # by retention
        assert check([*history, *finals], deleted_to=deleted_to) == []


@pytest.mark.regression
def test_kill_9_on_a_full_disk_loses_nothing_acknowledged(cluster: Cluster):
    history: list[Operation] = []
    node = cluster[1]
    with node.client() as client:
        client.create_topic("orders", 2)
        fill(client, "orders", history, "fill")
    for round_number in range(2):
        node.kill()
        cluster.restart_dead()
        with node.client() as client:
            refused = fill(client, "orders", history, f"round-{round_number}")
            assert refused.status == 507
    with node.client() as client:
        assert check([*history, *end_of(client, "orders")]) == []


@pytest.mark.regression
def test_a_disk_filled_by_other_processes_is_used_again_when_it_has_space(cluster: Cluster, small_disk: Path):
    """The reserve does not stop other processes: all writes fail, and still no partition goes offline for good."""
    history: list[Operation] = []
    ballast = small_disk / "ballast"
    with cluster[1].client() as client:
        client.create_topic("orders", 2)
        history += [client.send_batch("orders", number % 2, values(f"before/{number}"))[0] for number in range(6)]
        occupy(ballast)
        send, answer = client.send_batch("orders", 0, values("during"))
        history.append(send)
        assert answer is not None
        assert (answer.status, send.outcome) == (507, Outcome.REFUSED)
        assert check([*history, *end_of(client, "orders")]) == []
        rest(client)
        ballast.unlink()
        wait_until(lambda: is_written(client, "orders", history, f"after-{len(history)}"), "there is space again")
        assert check([*history, *end_of(client, "orders")]) == []
        assert client.get("/v3/clusters/-/health").json()["reasons"] == []


def rest(client: Client) -> None:
    """A second, in which checkpoints and retention are tried on a disk without a free byte."""
    path = "/v3/clusters/-/topics/orders/partitions/0/records?offset=latest&timeout=1000"
    assert client.get(path).status == 200
