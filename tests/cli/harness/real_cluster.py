"""Real nodes in a folder of their own, used through the command line in real processes."""

import functools
import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

from tests.ports import claim_cluster_ports
from wire.record_batch import Record, iterate_batches

PROJECT = Path(__file__).resolve().parents[3]
RECORD_BATCH = "application/vnd.kafka.recordbatch"
KRAFT = [sys.executable, "-P", "-m", "kraft_bundle"]


class Cluster:
    """A real node with its own folder and ports."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        names = {name: value for name, value in os.environ.items() if not name.startswith(("KRAFT_", "KAFKA_"))}
        self.environment = names | {"KRAFT_DATA_DIR": str(folder / "kraft-data")}

    def run(self, *arguments: str, stdin: bytes = b"", expected: int = 0) -> bytes:
        ended = subprocess.run(
            [*KRAFT, *arguments], input=stdin, capture_output=True, env=self.environment, cwd=self.folder, check=False
        )
        assert ended.returncode == expected, (arguments, ended.stderr.decode(), self.log())
        if "up" in arguments and expected == 0:
            claim_cluster_ports(self.folder / "kraft-data")
        return ended.stdout

    def open(self, *arguments: str, stdout: int = subprocess.PIPE) -> "subprocess.Popen[bytes]":
        return subprocess.Popen(
            [*KRAFT, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=subprocess.PIPE,
            env=self.environment,
            cwd=self.folder,
        )

    @functools.cached_property
    def address(self) -> str:
        (node,) = json.loads(self.run("status", "--format", "json"))["nodes"]
        return node["http"]

    def http(self, path: str, batches: bytes | None = None) -> bytes:
        """Write or read record batches."""
        kind = {"Content-Type": RECORD_BATCH} if batches else {"Accept": RECORD_BATCH}
        request = urllib.request.Request(f"{self.address}/v3/clusters/-/{path}", batches, kind)
        with urllib.request.urlopen(request, timeout=30) as answer:
            return answer.read()

    def records(self, topic: str, partition: int) -> list[tuple]:
        """The time, key, value and headers of all records."""
        found: list[Record] = []
        while True:
            offset = found[-1].offset + 1 if found else 0
            batches = self.http(f"topics/{topic}/partitions/{partition}/records?offset={offset}")
            if not batches:
                return [record[1:] for record in found]
            found += [record for batch in iterate_batches(batches) for record in batch.records()]

    def log(self) -> str:
        logs = sorted(self.folder.glob("kraft-data/node-*/kraft.log"))
        return "\n".join(line for log in logs for line in log.read_text().splitlines()[-5:])


class SecureCluster(Cluster):
    @property
    def nodes(self):
        return json.loads((self.folder / "kraft-data" / "cluster.json").read_text())["nodes"]

    @property
    def password(self) -> str:
        return (self.folder / "kraft-data" / "security" / "admin-password").read_text().strip()

    def settings(self, language: str, *arguments: str) -> str:
        return self.run("client-config", "--for", language, "--with-password", *arguments).decode()
