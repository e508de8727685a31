"""Kafka's own command-line tools, of the release that the Java driver is pinned to, and the shims, side by side."""

import subprocess
import sys

import pytest

from tests.clients.installation import MissingError, environment_of, java_tools
from tests.clients.members import TIMEOUT_S, Member, new_group
from tests.faults.harness.network.network import setting
from tests.waiting import wait_until

pytestmark = pytest.mark.long
KRAFT = [sys.executable, "-P", "-m", "kraft_bundle"]
SHIM = [*KRAFT, "shims"]
PRODUCER = ["CREATE", "DESCRIBE", "WRITE"]
TOOLS = {
    "kafka-acls": "org.apache.kafka.tools.AclCommand",
    "kafka-topics": "org.apache.kafka.tools.TopicCommand",
    "kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-groups": "org.apache.kafka.tools.GroupsCommand",
}


@pytest.fixture(params=["kafka", "shim"])
def run(request, cluster):
    """Runs a tool of Kafka's, or the shim of its name, with the same options."""
    try:
        java = java_tools() if request.param == "kafka" else []
    except MissingError as error:
        pytest.skip(str(error))

    def call(tool, *options, stdin=b"", expected=0):
        command = [*java, TOOLS[tool]] if java else [*SHIM, tool]
        ended = subprocess.run(
            [*command, "--bootstrap-server", f"localhost:{cluster[1].kafka_port}", *options],
            input=stdin,
            capture_output=True,
            env=environment_of("java"),
            check=False,
            timeout=120,
        )
        assert ended.returncode == expected, ended.stderr.decode()
        return ended.stdout.decode()

    call.name = request.param
    return call


def test_a_topic_is_made_written_read_and_deleted_with_the_same_options(run):
    topic, group = f"tools-of-{run.name}", f"readers-of-{run.name}"
    made = run("kafka-topics", "--create", "--topic", topic, "--partitions", "3", "--replication-factor", "2")
    assert made == f"Created topic {topic}.\n"
    assert topic in run("kafka-topics", "--list").splitlines()
    described = run("kafka-topics", "--describe", "--topic", topic)
    assert "PartitionCount: 3\tReplicationFactor: 2" in described
    assert len(described.splitlines()) == 4
    run("kafka-topics", "--alter", "--topic", topic, "--partitions", "4")
    keyed = ["--reader-property", "parse.key=true", "--reader-property", "key.separator=:"]
    run("kafka-console-producer", "--topic", topic, *keyed, stdin=b"k1:one\nk2:two\nk3:three\n")
    reading = ["--topic", topic, "--from-beginning", "--max-messages", "3"]
    shown = ["--formatter-property", "print.key=true", "--formatter-property", "key.separator==", "--group", group]
    assert sorted(run("kafka-console-consumer", *reading, *shown).splitlines()) == ["k1=one", "k2=two", "k3=three"]
    assert group in run("kafka-consumer-groups", "--list").splitlines()
    offsets = run("kafka-consumer-groups", "--describe", "--group", group)
    assert all(name in offsets for name in ("CURRENT-OFFSET", "LOG-END-OFFSET", "LAG", topic)), offsets
    reset = ["--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute"]
    run("kafka-consumer-groups", *reset)
    assert len(run("kafka-console-consumer", *reading, "--group", group).splitlines()) == 3
    run("kafka-consumer-groups", "--delete", "--group", group)
    assert group not in run("kafka-consumer-groups", "--list").splitlines()
    run("kafka-topics", "--delete", "--topic", topic)
    assert topic not in run("kafka-topics", "--list").splitlines()


def test_acls_are_added_listed_and_removed_with_the_same_options_and_output(run, cluster):
    """Lines come in any order, as Kafka's tool prints sets."""
    subprocess.run([*KRAFT, "-b", f"localhost:{cluster[1].port}", "acl", "enforce", "report"], check=True)
    topic = f"acls-of-{run.name}"
    who = ["--allow-principal", "User:zed", "--producer", "--topic", topic]
    pattern = f"`ResourcePattern(resourceType=TOPIC, name={topic}, patternType=LITERAL)`"
    entries = [f"(principal=User:zed, host=*, operation={one}, permissionType=ALLOW)" for one in PRODUCER]
    added = sorted(line.strip() for line in run("kafka-acls", "--add", *who).splitlines())
    assert added == ["", *entries, f"Adding ACLs for resource {pattern}:"]
    listed = sorted(line.strip() for line in run("kafka-acls", "--list", "--topic", topic).splitlines())
    assert listed == ["", *entries, f"Current ACLs for resource {pattern}:"]
    run("kafka-acls", "--remove", "--force", *who)
    assert run("kafka-acls", "--list", "--topic", topic) == ""


def test_kafkas_tool_removes_a_voter_and_adds_it_again(cluster):
    try:
        java = java_tools()
    except MissingError as error:
        pytest.skip(str(error))

    def quorum(*options: str) -> str:
        tool = [*java, "org.apache.kafka.tools.MetadataQuorumCommand", "--bootstrap-server", cluster.kafka_servers]
        ended = subprocess.run(
            [*tool, *options], capture_output=True, text=True, env=environment_of("java"), check=False, timeout=120
        )
        assert ended.returncode == 0, ended.stdout + ended.stderr
        return ended.stdout

    def described() -> dict[str, list[str]]:
        return {line.split()[0]: line.split() for line in quorum("describe", "--replication").splitlines()}

    directory_id = described()["3"][1]
    try:
        quorum("remove-controller", "--controller-id", "3", f"--controller-directory-id={directory_id}")
        assert described()["3"][-1] == "Observer"
        peer, directory = setting(cluster[3], "peer.listeners"), cluster[3].directory
        (file := directory / "controller.properties").write_text(
            f"node.id=3\nprocess.roles=controller\nmetadata.log.dir={directory / 'metadata'}\n"
            f"controller.listener.names=CONTROLLER\nlisteners=CONTROLLER://{peer}\n"
        )
        assert directory_id in quorum("--command-config", str(file), "add-controller")
        assert [voter["node_id"] for voter in cluster[1].quorum()["voters"]] == [1, 2, 3]
    finally:
        cluster.kraft("quorum", "keep", "3")


def test_a_group_of_kip_848_is_listed_and_described(run, clients, topics):
    topic, group = topics.new(partitions=2), new_group()
    member = Member(clients.another("confluent-kafka"), group, topic, strategy="consumer")
    wait_until(member.poll, "it has its partitions", timeout_s=TIMEOUT_S)
    assert group in run("kafka-groups", "--list", "--group-type", "consumer")
    assert group in run("kafka-consumer-groups", "--list", "--type", "consumer")
    assert "uniform" in run("kafka-consumer-groups", "--describe", "--group", group, "--state")
    assert topic in run("kafka-consumer-groups", "--describe", "--group", group, "--members", "--verbose")
