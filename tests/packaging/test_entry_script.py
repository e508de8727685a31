"""The image's scripts in namespaces, as user 1000, started as Docker and each module of Testcontainers start them."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.machines.namespaces import OWN, why_not
from tests.packaging.testcontainers_settings import TESTCONTAINERS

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
        assert ended.returncode == 0, ended
        return ended.stdout


@contextmanager
def container(folder, environ, *command):
    if reason := why_not():
        pytest.skip(reason)
    started = [*OWN, "--uts", Path(__file__).with_name("container.sh"), folder, sys.prefix, *command]
    with subprocess.Popen(started, env=environ, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        running = Container(process, environ)
        try:
            yield running
        finally:
            with suppress(OSError, ValueError):  # it has ended
                os.kill(running.pid, signal.SIGKILL)  # its change of user has undone --kill-child
            process.kill()


@pytest.mark.parametrize(("module", "script", "ready"), STARTS.values(), ids=STARTS)
def test_a_client_of_testcontainers_writes_and_reads(tmp_path, module, script, ready):
    environ = dict(TESTCONTAINERS[module])
    port = environ["KAFKA_LISTENERS"].split(",")[0].rpartition(":")[2]  # mapped to the same one
    environ["KAFKA_ADVERTISED_LISTENERS"] = environ["KAFKA_ADVERTISED_LISTENERS"].replace("32768", port)
    with container(tmp_path, environ, "sh", "-c", script) as running:
        running.wait_for(ready)
        assert running.execute(sys.executable, "-P", "-c", ROUND_TRIP, f"localhost:{port}") == "hello\n"


@pytest.mark.regression
def test_without_settings_it_says_where_it_listens_is_healthy_and_stops(tmp_path):
    with container(tmp_path, {}, "/etc/kafka/docker/run") as running:
        running.wait_for("Transitioning from RECOVERY to RUNNING")
        assert running.log.startswith("kraft: listening on all addresses of this container")
        running.execute("/etc/kafka/docker/launch", "--health")
        for server in ("localhost:9092", "3f1d2c:19092"):
            running.execute("/opt/kafka/bin/kafka-topics.sh", "--bootstrap-server", server, "--list")
        assert (tmp_path / "var/lib/kafka/data/meta.properties").stat().st_uid == 1000
        os.kill(running.pid, signal.SIGTERM)
        running.process.communicate(timeout=10)
        assert running.process.returncode == 0


LOGINS = {
    "KAFKA_ADVERTISED_LISTENERS": "CLIENTS://localhost:29094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENTS:SASL_PLAINTEXT",
    "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN,SCRAM-SHA-256",
    "KAFKA_AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "KAFKA_SUPER_USERS": "User:admin",
    "CONTAINER_USER": "1000680000:0",
}
MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
USERS = f'{MODULE} username="admin" password="a b" user_admin="a b" user_bob="builder";'
FIRST_USERS = {
    "a setting": ({"KAFKA_LISTENER_NAME_CLIENTS_PLAIN_SASL_JAAS_CONFIG": USERS}, ""),
    "a file": (
        {"KAFKA_OPTS": "-Xss1m -Djava.security.auth.login.config=/etc/kafka/jaas.conf"},
        f"echo 'KafkaServer {{ {USERS} }};' >/etc/kafka/jaas.conf",
    ),
    "kafka-storage": (
        {},
        (
            "kafka-storage.sh format -t x -c /etc/kafka/kafka.properties --ignore-formatted"
            " --add-scram 'SCRAM-SHA-256=[name=admin,password=a b]' -S 'SCRAM-SHA-256=[name=bob,password=builder]'"
        ),
    ),
}
TWO_STARTS = """
set -e
start() {{
    {prepare}
    : >log  # or the line of the last start may be found
    /etc/kafka/docker/run >log 2>&1 & node=$!
    until grep -q 'Kafka Server started' log; do kill -0 $node; sleep 0.05; done
}}
as() {{
    printf 'security.protocol=SASL_PLAINTEXT\\nsasl.mechanism=PLAIN\\n' >client.properties
    echo "sasl.jaas.config={module} username=admin password='$1';" >>client.properties
    shift
    "$@" --bootstrap-server :29094 --command-config client.properties
}}
start
as 'a b' kafka-broker-api-versions.sh | grep -c 'Produce(0)'
as 'a b' kafka-configs.sh --describe --entity-type users | grep -c bob
KRAFT_PASSWORD='a b' kraft -q --user admin user delete bob >/dev/null
as 'a b' kafka-configs.sh --alter --user admin \\
    --add-config 'SCRAM-SHA-512=[password=new],SCRAM-SHA-256=[password=new]' 2>&1 | grep -c 'old password'
kill $node; wait $node
start
as new kafka-configs.sh --describe --entity-type users | cut -d"'" -f2
as 'a b' kafka-cluster.sh cluster-id 2>/dev/null || echo refused
"""


@pytest.mark.parametrize(("environ", "prepare"), FIRST_USERS.values(), ids=FIRST_USERS)
def test_first_users_come_with_the_cluster_and_no_restart_revives_or_resets_them(tmp_path, environ, prepare):
    """As a user of group 0 without a name, as on OpenShift."""
    script = TWO_STARTS.format(prepare=prepare and f"{prepare} 2>/dev/null", module=MODULE)
    with container(tmp_path, LOGINS | environ, "bash", "-c", script) as running:
        printed, _ = running.process.communicate(timeout=120)
    assert printed.splitlines() == ["1", "1", "1", "admin", "refused"], (tmp_path / "home/log").read_text()
    assert "builder" not in (tmp_path / "home/log").read_text()
