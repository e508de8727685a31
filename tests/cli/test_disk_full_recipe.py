"""The recipe "Disk full" of the manual, with its own commands, on real nodes and a small tmpfs (S19)."""

import contextlib
import json
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli.harness.real_cluster import KRAFT, PROJECT, Cluster
from tests.faults.harness.disks.ballast import MIB, occupy
from tests.programs import skip_without
from tests.waiting import wait_until

pytestmark = [pytest.mark.regression, pytest.mark.timeout(300)]

LINE = b"x" * 9_999 + b"\n"
RECIPE = (PROJECT / "docs/operate/disk-failures.md").read_text().partition("## Disk full\n")[2].partition("\n#")[0]


def command(beginning: str) -> list[str]:
    """The arguments of the recipe's command that begins so."""
    return shlex.split(re.search(rf"`kraft ({beginning}[^`]*)`", RECIPE)[1])


class Operator(Cluster):
    def say(self, *arguments: str, stdin: bytes = b"") -> str:
        """All output of a command that may fail."""
        ended = subprocess.run(
            [*KRAFT, *arguments], input=stdin, capture_output=True, env=self.environment, cwd=self.folder, check=False
        )
        return (ended.stdout + ended.stderr).decode()

    def await_status(self, pattern: str) -> re.Match[str]:
        wait_until(lambda: re.search(pattern, self.say(*command("status"))), pattern, timeout_s=60)
        return re.search(pattern, self.say(*command("status")))

    def leaders(self) -> dict[str, int]:
        rows = [line.split() for line in self.say("partition", "list").splitlines() if line.startswith("orders")]
        return {row[1]: int(row[2]) for row in rows}


@contextlib.contextmanager
def small_disk(mount_point: Path, operator: Operator) -> Iterator[None]:
    """128 MiB; the nodes stop before the disk goes."""
    skip_without("mount")
    mount_point.mkdir(exist_ok=True)
    mount = ["mount", "-t", "tmpfs", "-o", f"size={128 * MIB}", "tmpfs", str(mount_point)]
    mounted = subprocess.run(mount, capture_output=True, text=True, check=False)
    try:
        if mounted.returncode != 0:
            pytest.skip(f"needs the right to mount a tmpfs: {mounted.stderr.strip()}")
        yield
    finally:
        operator.say("down")
        subprocess.run(["umount", "--lazy", str(mount_point)], check=False)


def test_one_disk_of_three_fills_up_and_lower_retention_frees_it(tmp_path: Path):
    skip_without("mount")  # before any node starts
    operator, data = Operator(tmp_path), tmp_path / "kraft-data/node-2/data"
    operator.run("up", "-n", "3", "--any-port")
    operator.run("down", "--node", "2")
    data.rename(tmp_path / "moved")
    with small_disk(data, operator):
        shutil.copytree(tmp_path / "moved", data, dirs_exist_ok=True)
        operator.run("up")
        operator.run("topic", "create", "orders", "-p", "3")
        # Node 2 must fill up as a follower, because a leader refuses writes until it has handed its partition over.
        leaders = operator.leaders()
        for partition in sorted("012012", key=lambda partition: leaders[partition] != 2):
            operator.run("produce", "orders", "-p", partition, stdin=LINE * 1_250)
        operator.await_status(f"the disk of node 2 is full: log directory {re.escape(str(data))} ")
        wait_until(lambda: set(operator.leaders().values()) == {1, 3}, "node 2 has handed over")
        assert "orders" in operator.say(*command("log dirs"))

        ballast = data / "ballast"
        ballast.write_bytes(bytes(shutil.disk_usage(data).free - 12 * MIB))
        operator.run(*command("topic config"))
        needed = operator.await_status(r"node 2 can't free .* must stay do not fit, their copy needs ([0-9.]+) MiB")
        missing_bytes = int((float(needed[1]) + 0.1) * MIB) - shutil.disk_usage(data).free
        with ballast.open("r+b") as file:
            file.truncate(ballast.stat().st_size - missing_bytes)
        wait_until(lambda: sum(log.stat().st_size for log in data.glob("*/*.log")) < 45 * MIB, "freed", timeout_s=60)
        ballast.unlink()

        operator.await_status("All well")
        operator.run(*command("partition transfer-leader"))
        assert set(operator.leaders().values()) == {1, 2, 3}
        for partition in "012":
            assert operator.run("consume", "orders", "-p", partition, "-o", "-1000", "-n", "1000") == LINE * 1_000
        operator.run("down")
        operator.run("log", "verify")


def test_a_single_node_serves_groups_on_a_full_disk_and_a_trim_frees_it(tmp_path: Path):
    operator = Operator(tmp_path)
    with small_disk(tmp_path / "kraft-data", operator):
        operator.run("up", "--any-port")
        operator.run("topic", "create", "orders")
        old = json.dumps({"value": "x" * 9_999, "timestamp": int(time.time() - 7_200) * 1_000}).encode() + b"\n"
        operator.run("produce", "orders", "--input", "ndjson", stdin=old * 5_500)
        assert "log.dir.reserved.bytes" in operator.say("produce", "orders", "--timeout", "3", stdin=LINE * 2_000)
        operator.await_status("the disk of node 1 is full")
        for _ in range(2):
            assert operator.run("consume", "orders", "-g", "readers", "--from-beginning", "-n", "1") == LINE
        newest = operator.run("consume", "orders", "-o", "5500", "-n", "500")

        operator.run(*command("topic trim"))
        operator.await_status("All well")
        operator.run("produce", "orders", stdin=LINE * 2_000)
        assert operator.run("consume", "orders", "--from-beginning", "-n", "500") == newest


def test_without_a_free_byte_the_path_is_named_and_no_process_is_left(tmp_path: Path):
    operator, folder = Operator(tmp_path), tmp_path / "kraft-data"
    ballast = folder / ".ballast"

    def processes() -> list[str]:
        found = []
        for command_line in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                found += [command_line.parent.name] if bytes(folder) in command_line.read_bytes() else []
        return found

    with small_disk(folder, operator):
        occupy(ballast)
        assert "the disk of ./kraft-data is full" in operator.say("up", "--any-port")
        ballast.unlink()
        operator.run("up", "--any-port")
        operator.run("topic", "create", "orders")
        operator.run("produce", "orders", "kept")
        operator.run("down")
        occupy(ballast)
        assert "the disk of ./kraft-data/node-1 is full" in operator.say("up")
        assert processes() == []
        ballast.unlink()
        operator.run("up")
        assert operator.run("consume", "orders", "--from-beginning", "-n", "1") == b"kept\n"
