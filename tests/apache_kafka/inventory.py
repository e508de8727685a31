"""The tests of Kafka that the suite runs, and the adjustments that some of them get.

inventory.txt has each class with its version of Kafka, followed by its methods with the numbers of their variants, so
that pytest collects the tests without Java. To add a class, add its line there and run
`python -m tests.apache_kafka.inventory`.
"""

import subprocess
import tempfile
import tomllib
from collections import defaultdict
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

from tests.clients.installation import kafka_tests

INVENTORY = Path(__file__).with_name("inventory.txt")
ADJUSTMENTS = tomllib.loads(Path(__file__).with_name("adjustments.toml").read_text())
NAMESPACES = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
ON_LOOPBACK = [*NAMESPACES, "sh", "-c", 'PATH="$PATH:/usr/sbin:/sbin" ip link set lo up && "$@"', "sh"]
"""Runs a command with no network but its own loopback. All its processes end with the first."""


class KafkaTest(NamedTuple):
    """One variant of a test method. Variants count from 1, and differ in their arguments or in their cluster."""

    version: str
    class_name: str
    method: str
    variant: int

    @property
    def short_class_name(self) -> str:
        return self.class_name.rpartition(".")[2]

    def __str__(self) -> str:
        return f"{self.short_class_name}.{self.method}-{self.variant}"

    def matches(self, pattern: str) -> bool:
        return fnmatchcase(f"{self.short_class_name}.{self.method}", pattern)

    def extra_voter(self) -> str:
        """Return "none", or the kind of the further node that is the only voter of this test's cluster."""
        for kind, patterns in ADJUSTMENTS["extra_voter"].items():
            if any(map(self.matches, patterns)):
                return kind
        return "none"

    def settings(self) -> dict[str, str]:
        entries = [entry for entry in ADJUSTMENTS["settings"] if any(map(self.matches, entry["tests"]))]
        return {entry["key"]: entry["value"] for entry in entries}


def read_inventory() -> list[KafkaTest]:
    tests = []
    class_name = version = ""
    for line in INVENTORY.read_text().splitlines():
        if not line.startswith(" "):
            class_name, version = line.split()
            continue
        method, *variants = line.split()
        tests += [KafkaTest(version, class_name, method, int(variant)) for variant in variants]
    return tests


def inventory_of_jars() -> str:
    """Return what inventory.txt should contain for the classes that it names."""
    class_names = defaultdict(list)
    for line in INVENTORY.read_text().splitlines():
        if not line.startswith(" "):
            class_name, version = line.split()
            class_names[version].append(class_name)
    return "".join(
        _inventory_of(version, sorted(class_names[version])) for version in sorted(class_names, reverse=True)
    )


def _inventory_of(version: str, class_names: list[str]) -> str:
    with tempfile.TemporaryDirectory() as folder:
        command = [
            *ON_LOOPBACK,
            *kafka_tests(version),
            f"-Djava.io.tmpdir={folder}",
            "-XX:-UsePerfData",
            "standin.Inventory",
            version,
            *class_names,
        ]
        return subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, text=True, check=True).stdout


if __name__ == "__main__":
    INVENTORY.write_text(inventory_of_jars())
