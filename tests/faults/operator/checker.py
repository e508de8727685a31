"""Checks that an operator's step costs no record that was still on a disk (S21, S22).

Records are unique values. Files are read without the project's code; `kraft log dirs` only says which folders count.
"""

import contextlib
import json
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.record_batches import decode
from tests.faults.harness.checkers.replica_logs import whole_batches
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import KRAFT, Cluster, Node
from tests.waiting import wait_until

Disks = Mapping[int, set[str]]
"""The records on the disk of each node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    before: set[str]
    """Acknowledged before the step."""
    meanwhile: set[str]
    """Acknowledged after the step, before the cluster was well."""
    after: set[str]
    """Acknowledged by the well cluster."""
    left: Disks
    """After the step, before any node started."""
    listed: Disks
    """At the end, in the folders that `kraft log dirs` lists."""
    served: set[str]
    must_serve_all: bool = False
    """The step has left enough replicas as they were."""


def check(evidence: Evidence) -> Iterator[Violation]:
    unserved = evidence.before - evidence.served
    for node_id, left in evidence.left.items():
        yield from _violation("deleted", f"node {node_id}", (unserved & left) - evidence.listed[node_id])
    anywhere = set(evidence.served).union(*evidence.listed.values())
    yield from _violation("lost-write", "-", (evidence.meanwhile - anywhere) | (evidence.after - evidence.served))
    if evidence.must_serve_all:
        yield from _violation("not-served", "-", (evidence.before | evidence.meanwhile) - evidence.served)


def _violation(name: str, where: str, records: set[str]) -> Iterator[Violation]:
    if records:
        yield Violation(name, where, f"{len(records)} acknowledged records, such as {min(records)}")


def crashes(nodes: Iterable[Node]) -> Iterator[Violation]:
    for node in nodes:
        for line in node.log_file.read_text(errors="replace").splitlines():
            if "AssertionError" in line or "Traceback" in line or "Fatal Python error" in line:
                yield Violation("assertion", f"node {node.node_id}", line[-1500:])
                break


def records_in(folders: Iterable[Path]) -> set[str]:
    found = set()
    for segment in (segment for folder in folders for segment in folder.rglob("*.log")):
        for batch in whole_batches(segment.read_bytes()) if not segment.parent.name.startswith("__") else ():
            with contextlib.suppress(ValueError):  # the torn end of a snapshot
                found.update(value for _, value in decode(batch))
    return found


def listed_records(node: Node) -> set[str]:
    command = [KRAFT, "log", "dirs", "--log-dir", node.directory / "data", "--format", "json"]
    rows = json.loads(subprocess.run(command, capture_output=True, check=True).stdout)
    return records_in(Path(row["log_dir"], row["folder"]) for row in rows)


def served_records(cluster: Cluster) -> set[str]:
    """Read every partition of every topic through its leader."""
    node, found = next(iter(cluster.nodes.values())), set()

    def read(topic: str, partition: int) -> bool:
        with contextlib.suppress(NotSentError, DoubtfulError), node.client() as client:
            found.update(value for _, value in client.read_all(topic, partition).records)
            return True
        return False

    for row in node.ask("/v3/clusters/-/partitions")["data"]:
        if not row["topic_name"].startswith("__"):
            wait_until(lambda row=row: read(row["topic_name"], row["partition_id"]), f"{row} can be read")
    return found
