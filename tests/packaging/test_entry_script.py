"""The image's scripts in namespaces, as user 1000, started as Docker and each module of Testcontainers start them."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.machines.test_machines import OWN, why_not
from tests.packaging.test_container import TESTCONTAINERS

pytestmark = pytest.mark.long

CONFLUENT = "/etc/confluent/docker"
FORMATS = f"""
    echo 'kafka-storage format --ignore-formatted -t "$(kafka-storage random-uuid)" -c /etc/kafka/kafka.properties' \\
        >>{CONFLUENT}/configure
"""
LAUNCHES = f". {CONFLUENT}/bash-config; {CONFLUENT}/configure; {CONFLUENT}/launch; exit"
STARTS = {
    "java": ("java", "/etc/kafka/docker/run; exit", "Transitioning from RECOVERY to RUNNING"),
    "go": ("go and node", f"{FORMATS} echo >{CONFLUENT}/ensure; {LAUNCHES}", "Transitioning from RECOVERY to RUNNING"),
    "node": ("go and node", f"{CONFLUENT}/run; exit", "Kafka Server started"),
    "python": ("python", f"zookeeper-server-start zookeeper.properties & {LAUNCHES}", "[KafkaServer id=1] started"),
    "python with_kraft": ("go and node", FORMATS + LAUNCHES, "Kafka Server started"),
}
"""For each module its environment, what its start script does, and the text that it waits for."""
ROUND_TRIP = """
import sys
from confluent_kafka import Consumer, Producer
producer = Producer({"bootstrap.servers": sys.argv[1]})
producer.produce("orders", b"hello")
assert 0 == producer.flush(30)
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "shop", "auto.offset.reset": "earliest"})
consumer.subscribe(["orders"])
print(consumer.poll(30).value().decode())
"""


class Container:
    def __init__(self, process, environ):
        self.process, self.log, self._environ = process, "", environ

    @property
    def pid(self):
        return int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text())

    def wait_for(self, text):
        while text not in self.log:
            line = self.process.stdout.readline()
            assert line, self.log
            self.log += line

    def execute(self, *command):
        entered = ["nsenter", "--target", str(self.pid), "--net", "--mount", "--uts", "--pid", *command]
        environ = self._environ | {"PATH": os.environ["PATH"]}
        ended = subprocess.run(entered, env=environ, capture_output=True, text=True, check=False, timeout=90)
        assert 0 == ended.returncode, ended
        return ended.stdout


@contextmanager
def container(folder, environ, *command):
    if reason := why_not():
        pytest.skip(reason)
    started = [*OWN, "--uts", Path(__file__).with_name("container.sh"), folder, sys.prefix, *command]
    with subprocess.Popen(started, env=environ, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield Container(process, environ)
        finally:
            process.kill()


@pytest.mark.parametrize(("module", "script", "ready"), STARTS.values(), ids=STARTS)
def test_a_client_of_testcontainers_writes_and_reads(tmp_path, module, script, ready):
    environ = dict(TESTCONTAINERS[module])
    port = environ["KAFKA_LISTENERS"].split(",")[0].rpartition(":")[2]  # mapped to the same one
    environ["KAFKA_ADVERTISED_LISTENERS"] = environ["KAFKA_ADVERTISED_LISTENERS"].replace("32768", port)
    with container(tmp_path, environ, "sh", "-c", script) as running:
        running.wait_for(ready)
        assert "hello\n" == running.execute(sys.executable, "-P", "-c", ROUND_TRIP, f"localhost:{port}")


def test_without_settings_it_says_where_it_listens_is_healthy_and_stops(tmp_path):
    with container(tmp_path, {}, "/etc/kafka/docker/run") as running:
        running.wait_for("Transitioning from RECOVERY to RUNNING")
        assert running.log.startswith("kraft: listening on all addresses of this container")
        running.execute("/etc/kafka/docker/launch", "--health")
        for server in ("localhost:9092", "3f1d2c:19092"):
            running.execute("/opt/kafka/bin/kafka-topics.sh", "--bootstrap-server", server, "--list")
        assert 1000 == (tmp_path / "var/lib/kafka/data/meta.properties").stat().st_uid
        os.kill(running.pid, signal.SIGTERM)
        running.process.communicate(timeout=10)
        assert 0 == running.process.returncode
