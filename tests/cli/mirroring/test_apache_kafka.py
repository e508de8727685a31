"""The move of docs/guides/moving-in.md from Apache Kafka, under load and with kills, and the way back (M1 to M4)."""

import asyncio
import contextlib
import itertools
import json
import re
import subprocess
import threading
from pathlib import Path

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import ConfigResource

from cli.mirroring.commands import source_addresses
from cli.mirroring.followed_settings import GROUP_RULES, TOPIC_RULES
from cli.mirroring.source import Source
from cli.mirroring.source_login import SourceLogin
from tests.cli.mirroring.apache_kafka import NODE_IDS, TIMEOUT_S, ApacheKafka
from tests.clients.application import Application
from tests.clients.conversation import RealClient
from tests.clients.installation import MissingError, command_of, environment_of, java_tools, kafka_servers, mirror_maker
from tests.faults.harness.cluster import KRAFT, Cluster
from tests.waiting import wait_until
from wire.messages import ApiKey
from wire.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest, RequestPartition, RequestTopic
from wire.messages.find_coordinator import FindCoordinatorRequest

pytestmark = [pytest.mark.long, pytest.mark.timeout(1_500)]
PAGE = (Path(__file__).parents[3] / "docs" / "guides" / "moving-in.md").read_text()
PARTITIONS = 3
CLIENTS = ("java", "confluent-kafka")
QUIET = {"log_level": 0}
CONFIGS_TOOL = "org.apache.kafka.tools.ConfigCommand"


def soon(condition, what):
    wait_until(condition, what, timeout_s=TIMEOUT_S)


@pytest.fixture(scope="module")
def java():
    try:
        command_of("java")
        mirror_maker()
        return kafka_servers()
    except MissingError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="module")
def kafka(java, tmp_path_factory):
    """Its user has the rights that the page names."""
    with ApacheKafka(java, tmp_path_factory.mktemp("kafka")).running() as running:
        running.allow("TOPIC", "*", "READ", "DESCRIBE_CONFIGS")
        running.allow("GROUP", "*", "DESCRIBE", "DESCRIBE_CONFIGS")
        yield running


@pytest.fixture
def cluster(tmp_path):
    with contextlib.closing(Cluster(tmp_path / "kraft", 3, ["offsets.topic.num.partitions=3"])) as made:
        yield made


class Mirror:
    """`kraft mirror` in the background, and the commands beside it."""

    def __init__(self, kafka, cluster, folder, *arguments):
        self._source = ["--from", kafka.secure_servers, "--from-config", kafka.client_file, "-b", cluster.servers]
        self._arguments = arguments
        self._out, self._err = folder / "mirror.out", folder / "mirror.err"

    def start(self):
        command = [KRAFT, "mirror", *self._source, *self._arguments, "--format", "ndjson"]
        with self._out.open("w") as out, self._err.open("a") as err:
            self._process = subprocess.Popen(command, stdout=out, stderr=err)
        return self

    def close(self):
        self._process.kill()
        self._process.wait()

    @property
    def said(self):
        assert self._process.poll() is None, self._err.read_text()
        return self._err.read_text()

    def goes_on(self):
        """Wait until it has copied more, and has no trouble."""
        known = len(self._reports())

        def has_copied():
            new = self._reports()[known:]
            return new and not new[-1]["troubles"] and new[-1]["records_count"] > new[0]["records_count"]

        soon(has_copied, "the mirror goes on")

    def _reports(self):
        assert self._process.poll() is None, self._err.read_text()
        return [json.loads(line) for line in self._out.read_text().split("\n")[:-1]]

    def run(self, *arguments, code=0):
        command = [KRAFT, "mirror", *arguments, *self._source, "--timeout", "120"]
        ended = subprocess.run(command, capture_output=True, text=True, check=False)
        assert ended.returncode == code, ended.stderr
        return ended.stdout + ended.stderr


class Load:
    """Two producers whose transactions overlap in `orders`, a third of them aborted, and one that updates `table`."""

    def __init__(self, servers):
        self._servers = servers
        self._stopping = threading.Event()
        self._errors = []
        works = [(self._transact, "zstd"), (self._transact, "none"), (self._update, "lz4")]
        self._threads = [threading.Thread(target=self._run, args=one) for one in works]
        for thread in self._threads:
            thread.start()

    def _run(self, work, codec):
        try:
            work({"bootstrap.servers": self._servers, "compression.type": codec, **QUIET}, codec)
        except Exception as error:  # noqa: BLE001 - raised by `close`
            self._errors.append(error)

    def _transact(self, settings, name):
        producer = Producer(settings | {"transactional.id": name, "transaction.timeout.ms": 300_000})
        producer.init_transactions()
        for number in itertools.count():
            producer.begin_transaction()
            for index in range(30):
                value = f"{name} {number} {index} ".encode().ljust(200, b".")
                producer.produce("orders", value, partition=index % PARTITIONS, headers={"n": str(number)})
            producer.flush()
            try:
                (producer.abort_transaction if number % 3 == 1 else producer.commit_transaction)()
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                producer.abort_transaction()
            if self._stopping.wait(0.3):
                return

    def _update(self, settings, _):
        producer = Producer(settings | {"enable.idempotence": True})
        for number in itertools.count():
            for index in range(10):
                key = b"%d" % ((number * 7 + index) % 100)
                producer.produce("table", None if index == 9 else b"%050d" % number, key)
            if self._stopping.wait(0.1):
                break
        assert not producer.flush(TIMEOUT_S)

    def close(self):
        self._stopping.set()
        for thread in self._threads:
            thread.join()
        assert self._errors == []


def consumer_of(servers, group="reader"):
    settings = {"bootstrap.servers": servers, "group.id": group, "enable.auto.commit": False}
    return contextlib.closing(Consumer(settings | QUIET | {"enable.partition.eof": True}))


def read_all(servers, topic, partitions):
    """The committed records by partition and offset, and the bounds of each partition."""
    found, ended = {}, set()
    with consumer_of(servers) as consumer:
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in range(partitions)])

        def has_read_all():
            for one in consumer.consume(5000, 0.2):
                if one.error() is None:
                    found[one.partition(), one.offset()] = one.key(), one.value(), one.headers(), one.timestamp()
                elif one.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(one.partition())
            return len(ended) == partitions

        soon(has_read_all, f"{topic} is read")
        return found, [consumer.get_watermark_offsets(TopicPartition(topic, index), 60) for index in range(partitions)]


def committed(servers, group):
    with consumer_of(servers, group) as consumer:
        return [
            one.offset for one in consumer.committed([TopicPartition("orders", at) for at in range(PARTITIONS)], 60)
        ]


class Group:
    """A group of one member, which stops and starts again; `read` has what it has read below its commits."""

    def __init__(self, name, folder):
        self.name = name
        self.read = []
        self._folder = folder
        self._client = None

    def start(self, servers):
        self._servers, self._taken = servers, []
        self._client = RealClient(self.name, command_of(self.name), environment_of(self.name), self._folder / self.name)
        self._client.start(servers)
        self._client.call("join", group=self.name, topics=["orders"], strategy="range", session_timeout_ms=45_000)

    def poll(self):
        self._taken += [(one["p"], one["o"]) for one in self._client.call("state")["records"]]
        return self._taken

    def stop(self):
        self.poll()
        self._client.call("commit")
        self.poll()
        self._client.call("leave")
        self.close()
        offsets = committed(self._servers, self.name)
        self.read += [(index, offset) for index, offset in self._taken if offset < offsets[index]]

    def close(self):
        if self._client is not None:
            self._client.kill()
            self._client = None


async def start_share_group(servers, offset):
    with contextlib.closing(source := Source(source_addresses(servers), SourceLogin())):
        await source.refresh()
        (found,) = (await source.ask_any(ApiKey.FIND_COORDINATOR, FindCoordinatorRequest("", 0, ["jobs"]))).coordinators
        request = AlterShareGroupOffsetsRequest("jobs", [RequestTopic("orders", [RequestPartition(1, offset)])])
        answer = await source.connection(found.node_id).ask(ApiKey.ALTER_SHARE_GROUP_OFFSETS, request, timeout_s=60)
        return not answer.error_code and not answer.responses[0].partitions[0].error_code


def kill_everything_once(kafka, cluster, mirror):
    mirror.goes_on()
    mirror.close()
    mirror.start().goes_on()
    kafka.kill(leader := kafka.partition("orders").leader)
    soon(lambda: kafka.partition("orders").leader not in (leader, -1), "Kafka has a new leader")
    mirror.goes_on()
    cluster.leader_of("orders", 0).kill()
    mirror.goes_on()
    mirror.close()
    mirror.start()
    cluster.restart_dead()
    kafka.start(leader)


def last_values(records):
    return {key: value for key, value in dict(one[:2] for _, one in sorted(records.items())).items() if value}


def test_m1_m4_applications_move_in_under_load_and_kills_and_back_again(kafka, cluster, tmp_path):
    kafka.create("orders", PARTITIONS)
    kafka.create("table", 1, cleanup_policy="compact", segment_ms="2000", min_cleanable_dirty_ratio="0.01")
    groups, mirror = (
        [Group(name, tmp_path) for name in CLIENTS],
        Mirror(kafka, cluster, tmp_path, "--topics", "orders|table"),
    )
    with contextlib.ExitStack() as stack:
        load = stack.enter_context(contextlib.closing(Load(kafka.servers)))
        for group in groups:
            stack.enter_context(contextlib.closing(group)).start(kafka.servers)
        for group in groups:
            soon(lambda group=group: len(group.poll()) > 300, "the group reads")
        soon(lambda: asyncio.run(start_share_group(kafka.servers, 25)), "Kafka has a share group")
        for made in kafka.admin.delete_records([TopicPartition("orders", 0, 5)]).values():
            made.result()
        stack.enter_context(contextlib.closing(mirror.start()))
        kill_everything_once(kafka, cluster, mirror)
        for group in groups:
            group.stop()
        assert "ahead of the copy" not in mirror.run("--once", "--topics", "orders|table")
        for group in groups:
            group.start(cluster.kafka_servers)
        assert "the source is still in use" in mirror.run("promote", "orders", "table", code=4)
        load.close()
        mirror.run("promote", "orders", "table")
        soon(lambda: "Promoted, and not mirrored any more" in mirror.said, "the mirror has seen the promotion")

        orders, table = read_all(kafka.servers, "orders", PARTITIONS), read_all(kafka.servers, "table", 1)
        assert read_all(cluster.kafka_servers, "orders", PARTITIONS) == orders
        here, bounds = read_all(cluster.kafka_servers, "table", 1)
        assert (last_values(here), bounds) == (last_values(table[0]), table[1])
        assert all(here[key] == table[0][key] for key in here.keys() & table[0].keys())
        assert len(table[0]) < bounds[0][1] / 2, "Kafka has compacted it"
        queue = cluster[1].ask("/v3/clusters/-/share-groups/jobs")["partitions"]
        start = next(one["start_offset"] for one in queue if one["partition_id"] == 1)
        assert 25 <= start <= min(offset for index, offset in orders[0] if index == 1 and offset >= 25)

        with contextlib.closing(Load(cluster.kafka_servers)):
            for group in groups:
                soon(lambda group=group: max(group.poll(), default=(0, 0)) > max(orders[0]), "new records are read")
        expected = read_all(cluster.kafka_servers, "orders", PARTITIONS)[0]
        for group in groups:
            soon(lambda group=group: expected.keys() <= {*group.read, *group.poll()}, "the group has read all")
            group.stop()
            assert sorted(one for one in group.read if one >= (0, 5)) == sorted(expected)
    move_back(kafka, cluster, expected, tmp_path)


def settings_of(kafka, resource_type, name):
    (described,) = kafka.admin.describe_configs([ConfigResource(resource_type, name)]).values()
    return described.result()


def test_m5_kafka_has_no_setting_for_which_the_mirror_lacks_a_rule(kafka):
    kafka.create("plain", 1)
    assert settings_of(kafka, "topic", "plain").keys() - TOPIC_RULES.keys() == set()
    assert settings_of(kafka, "group", "any").keys() - GROUP_RULES.keys() == set()


def run_tool(name, servers, *arguments):
    command = [*java_tools(), name, "--bootstrap-server", servers, *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, check=False, env=environment_of("java"))
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def test_m5_a_share_group_with_another_prefix_keeps_its_dead_letter_topic(kafka, tmp_path):
    """Kafka has created the topic for the first rejected job, and Kraft appends to the topic's copy.

    Kafka stores a group's start offset only with a later change, so the first job runs in Kraft again.
    """

    def reject(servers, job, *, after=()):
        producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, **QUIET})
        producer.produce("payments", job)
        assert producer.flush(TIMEOUT_S) == 0
        options = "--group", "payers", "--topic", "payments", "--reject", "--max-messages", str(len(after) + 1)
        printed = run_tool("org.apache.kafka.tools.consumer.ConsoleShareConsumer", servers, *options)
        assert printed.split() == [*after, job]

    def has_letter_at_kafka():
        return "failed.payments" in kafka.admin.list_topics(timeout=TIMEOUT_S).topics

    def letters():
        return cluster.kraft("consume", "failed.payments", "--from-beginning").split()

    def has_copied_all():
        mirror.run("--once", *selection)
        return letters() == ["first"]

    kafka.create("payments", 1)
    settings = (
        "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=failed.payments,"
        "errors.deadletterqueue.copy.record.enable=true"
    )
    run_tool(CONFIGS_TOOL, kafka.servers, "--alter", "--group", "payers", "--add-config", settings)
    reject(kafka.servers, "first")
    soon(has_letter_at_kafka, "Kafka has created the dead-letter topic")

    with contextlib.closing(Cluster(tmp_path / "kraft", 1, ["offsets.topic.num.partitions=3"])) as cluster:
        mirror = Mirror(kafka, cluster, tmp_path)
        selection = "--topics", "payments|failed.payments", "--groups", "payers"
        prefix = "errors.deadletterqueue.topic.name.prefix"
        said = mirror.run("--once", *selection, code=1)
        assert f"change the brokers' {prefix}" in said
        assert "the dead letters of group payers: failed jobs would be dropped here" in said
        assert "nothing was promoted" in mirror.run("promote", "payments", "failed.payments", code=1)

        change = "--alter", "--broker-defaults", "--add-config", f"{prefix}=failed."
        run_tool(CONFIGS_TOOL, cluster.kafka_servers, *change)
        soon(has_copied_all, "the first dead letter is copied")
        mirror.run("promote", "payments", "failed.payments", "--groups", "payers")
        reject(cluster.kafka_servers, "second", after=["first"])
        soon(lambda: letters() == ["first", "first", "second"], "the topic has Kraft's dead letters too")


def move_back(kafka, cluster, expected, folder):
    """With the page's settings, records arrive once and in order, and a group misses none."""
    (text,) = re.findall(r"```properties\n(clusters.*?)```", PAGE, re.DOTALL)
    text = text.replace("kraft-1:9092", cluster.kafka_servers).replace("kafka-1:9092", kafka.servers)
    settings = dict(line.split(" = ", 1) for line in text.splitlines())
    for made in kafka.admin.delete_topics(["orders", "table"]).values():
        made.result()
    own = "-c", "errors.deadletterqueue.group.enable=true", "-c", "max.message.bytes=3000000"
    cluster.kraft("topic", "create", "dlq.large", "-c", "retention.ms=-1", *own)
    producer = Producer({"bootstrap.servers": cluster.kafka_servers, "message.max.bytes": 3_000_000, **QUIET})
    producer.produce("dlq.large", bytes(2_000_000), partition=0)
    assert not producer.flush(TIMEOUT_S)
    unread = [offset for index, offset in sorted(expected) if index == 0][-20:]
    cluster.kraft("group", "seek", "late", "-t", "orders:0", "--to", str(unread[0]))

    def in_order(records):
        return [(index, *one) for (index, _), one in sorted(records.items())]

    def has_all():
        with contextlib.suppress(KafkaException, KeyError):
            kafka.partition("orders")
            return len(read_all(kafka.servers, "orders", PARTITIONS)[0]) >= len(expected)

    with Application(mirror_maker(), folder, settings):
        soon(has_all, "MirrorMaker has copied the records")
        soon(lambda: committed(kafka.servers, "late")[0] >= 0, "MirrorMaker has translated the group's offset")
        soon(lambda: read_all(kafka.servers, "dlq.large", 1)[0], "MirrorMaker has copied the large record")
    assert settings_of(kafka, "topic", "dlq.large")["retention.ms"].value == "-1"
    back = read_all(kafka.servers, "orders", PARTITIONS)[0]
    assert in_order(back) == in_order(expected)
    start = committed(kafka.servers, "late")[0]
    assert len(unread) <= sum(index == 0 and offset >= start for index, offset in back)


def test_m1_an_unclean_election_stops_the_partition_of_a_running_mirror_and_of_a_new_one(kafka, cluster, tmp_path):
    def write(count, value):
        producer = Producer({"bootstrap.servers": kafka.servers, "enable.idempotence": False, **QUIET})
        for _ in range(count):
            producer.produce("fragile", value)
            assert not producer.flush(TIMEOUT_S)

    def end_here():
        with contextlib.suppress(AssertionError):
            return cluster[1].ask("/v3/clusters/-/topics/fragile/partitions/0")["high_watermark"]

    first, second, _ = NODE_IDS
    kafka.create(
        "fragile", 1, assignment=[[first, second]], min_insync_replicas="1", unclean_leader_election_enable="true"
    )
    with contextlib.closing(Mirror(kafka, cluster, tmp_path, "--topics", "fragile").start()) as mirror:
        write(3, b"both")
        kafka.kill(second)
        write(2, b"lost")
        soon(lambda: end_here() == 5, "the mirror has copied all")
        kafka.kill(first)
        kafka.start(second)
        soon(lambda: kafka.partition("fragile").leader == second, "the other replica leads")
        write(4, b"other")
        soon(
            lambda: "fragile-0: the source has other records than were copied, from offset 3" in mirror.said, "it stops"
        )
        kafka.start(first)
        assert "the source has other records" in mirror.run("--once", "--topics", "fragile", code=1)
    assert end_here() == 5
