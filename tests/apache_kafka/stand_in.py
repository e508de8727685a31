"""Runs Kafka's tests in a JVM, one after the other. The Java side is in tests/clients/drivers/kafka-tests/."""

import json
import os
import subprocess
import sys
from pathlib import Path

import msgspec

from tests.apache_kafka.expectations import Outcome
from tests.apache_kafka.inventory import ON_LOOPBACK, KafkaTest
from tests.clients.installation import environment_of

PROJECT = Path(__file__).parents[2]
THREADS_MAX = 30
"""A test that fails may leave its clients running. The JVM is replaced before they slow down other tests."""


class StandIn:
    """Keeps its JVM between tests, because a start costs more than most tests do."""

    def __init__(self, java_by_version: dict[str, list[str]], folder: Path) -> None:
        self._java_by_version = java_by_version
        self._version = ""
        self._folder = folder
        self._process: subprocess.Popen[bytes] | None = None

    def run(self, test: KafkaTest, folder: Path) -> Outcome:
        """Run the test on a new cluster. `folder` gets the nodes' files, and the JVM's output as `clients.log`."""
        order = {
            "className": test.class_name,
            "method": test.method,
            "variant": test.variant,
            "folder": str(folder),
            "extraVoter": test.extra_voter(),
            "settings": test.settings(),
        }
        if test.version != self._version:
            self.close()
            self._version = test.version
        output = self._folder / "output.log"
        output.write_bytes(b"")
        self._process = self._process or self._start(output)
        try:
            os.write(self._process.stdin.fileno(), f"{json.dumps(order)}\n".encode())
            line = self._process.stdout.readline()
            assert line, f"the JVM has ended:\n{output.read_text()[-3000:]}"
            outcome = msgspec.json.decode(line, type=Outcome)
        except BaseException:  # such as pytest's timeout, after which the next test would get this test's outcome
            self.close()
            raise
        (folder / "clients.log").write_bytes(output.read_bytes())
        for log in folder.glob("node-*/kraft.log"):
            if b"Traceback (most recent call last)" in log.read_bytes():
                outcome.problems.append(f"{log.parent.name} has logged a traceback")
        if outcome.threads > THREADS_MAX:
            self.close()
        return outcome

    def _start(self, output: Path) -> subprocess.Popen[bytes]:
        options = [
            "-XX:-UsePerfData",  # its file is named by the pid, which is the same in each namespace
            "-Djava.net.preferIPv4Stack=true",
            f"-Djava.io.tmpdir={self._folder}",
        ]
        starter = [sys.executable, "-m", "tests.apache_kafka.node_starter"]
        with output.open("ab") as errors:
            return subprocess.Popen(
                [*ON_LOOPBACK, *self._java_by_version[self._version], *options, "standin.Runner", *starter],
                cwd=self._folder,
                env=environment_of("kafka-tests") | {"PYTHONPATH": str(PROJECT)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
                start_new_session=True,
            )

    def close(self) -> None:
        """End the JVM and all nodes."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None
