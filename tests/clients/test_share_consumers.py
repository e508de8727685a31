"""Real share consumers while a worker and a leader are killed (Q1, Q2), and Kafka's tools for share groups."""

import json
import subprocess
import urllib.request

import pytest
from confluent_kafka import Producer

from tests.clients.installation import MissingError, environment_of, java_tools
from tests.clients.members import TIMEOUT_S, new_group
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
SPEAKERS = ("confluent-kafka", "franz-go", "java")
PARTITIONS = 3
LOCK_MS = 5_000


class Queue:
    def __init__(self, cluster, topics):
        self.group, self.topic, self.count = new_group(), topics.new(partitions=PARTITIONS), 0
        self._cluster = cluster
        self._producer = Producer({"bootstrap.servers": cluster.kafka_servers, "enable.idempotence": True})
        self.configure({"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": LOCK_MS})

    def configure(self, settings):
        self.ask(f"groups/{self.group}/configs:alter", {"data": [{"name": k, "value": v} for k, v in settings.items()]})

    def ask(self, path, document=None):
        node = next(one for one in self._cluster.nodes.values() if one.is_running())
        body = None if document is None else json.dumps(document).encode()
        url = f"http://127.0.0.1:{node.port}/v3/clusters/-/{path}"
        with urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"})) as answer:
            return json.loads(answer.read() or "null")

    def add(self, count, *, verdicts=("ACCEPT",)):
        for number in range(self.count, self.count + count):
            headers = {"verdict": verdicts[number % len(verdicts)]}
            self._producer.produce(self.topic, b"%d" % number, partition=number % PARTITIONS, headers=headers)
        self.count += count
        assert self._producer.flush(TIMEOUT_S) == 0


@pytest.mark.feature("share group")
def test_every_job_is_done_and_none_comes_after_its_accept(
    name, clients, cluster, topics, tmp_path, whole_again, request
):
    def events(kind):
        """The job, the worker and the time of each."""
        lines = (line.split() for line in file.read_text().split("\n")[:-1])
        return [tuple(map(int, facts)) for event, *facts in lines if event == kind]

    def all_work():
        if len(events("done")) >= queue.count:
            queue.add(50)
        return len({worker for _, worker, _ in events("accepted")}) == len(workers)

    if name not in SPEAKERS:
        pytest.skip("cannot: has no share consumer")
    queue, file = Queue(cluster, topics), tmp_path / "events"
    file.touch()
    workers = [request.getfixturevalue("client"), *(clients.another(name) for _ in range(4))]
    for worker in workers:
        worker.call("work", group=queue.group, topic=queue.topic, file=str(file))
    wait_until(all_work, "each worker has done a job", timeout_s=TIMEOUT_S)
    for victim in workers[0], cluster.leader_of(queue.topic, 0):
        queue.add(600)
        wait_until(lambda: len(events("done")) > queue.count - 500, "the workers are busy", timeout_s=TIMEOUT_S)
        victim.kill()
        wait_until(lambda: len({one[0] for one in events("done")}) == queue.count, "all is done", timeout_s=TIMEOUT_S)
    wait_until(lambda: queue.ask(f"share-groups/{queue.group}")["lag"] == 0, "all is accepted", timeout_s=TIMEOUT_S)
    accepted_ms = {job: at_ms for job, _, at_ms in reversed(events("accepted"))}
    assert len(accepted_ms) > 0.9 * queue.count
    buffered_ms = 1_000  # a client may have fetched a job before another one accepted it
    assert [job for job, _, at_ms in events("got") if at_ms > accepted_ms.get(job, at_ms) + buffered_ms] == []
    assert all(worker.is_usable for worker in workers[1:])


def test_slow_jobs_run_once_although_java_fetches_from_all_its_leaders(clients, cluster, topics, tmp_path):
    """A job takes over half of its lock, so a second one in a worker's buffer would expire before it is done."""

    def runs():
        jobs = (int(line.split()[1]) for line in file.read_text().split("\n")[:-1] if line.startswith("got"))
        return [job - PARTITIONS for job in jobs if job >= PARTITIONS]

    def is_settled():
        members = queue.ask(f"consumer-groups/{queue.group}/consumers")["data"]
        paths = [f"consumer-groups/{queue.group}/consumers/{member['consumer_id']}/assignments" for member in members]
        counts = [len(queue.ask(path)["data"]) for path in paths]
        return len(counts) == len(workers) and len(set(counts)) == 1 and counts[0] > 0

    queue, file = Queue(cluster, topics), tmp_path / "events"
    file.touch()
    assert len({cluster.leader_of(queue.topic, index).port for index in range(PARTITIONS)}) == PARTITIONS
    workers = [clients.another("java") for _ in range(3)]
    for worker in workers:
        worker.call("work", group=queue.group, topic=queue.topic, file=str(file), max_records=1, run_ms=3_000)
    wait_until(is_settled, "the workers have equal shares", timeout_s=TIMEOUT_S)
    for count in PARTITIONS, 18:  # the first jobs are not counted: fetches of the former assignments may still wait
        queue.add(count)
        wait_until(lambda: queue.ask(f"share-groups/{queue.group}")["lag"] == 0, "all is finished", timeout_s=240)
    dropped_count = queue.ask(f"share-groups/{queue.group}")["dropped_count"]
    print(f"{len(runs())} runs, {dropped_count} dropped")  # noqa: T201 - the figure is of interest with `-s`
    assert (set(runs()), dropped_count) == ({*range(18)}, 0)
    assert len(runs()) <= 19  # as many as Kafka 4.3.1 needs


@pytest.mark.parametrize("copies_record", [False, True])
def test_jobs_that_java_rejects_or_always_releases_become_dead_letters(
    clients, cluster, topics, observer, tmp_path, copies_record
):
    """KIP-1191 names the headers. As in Kafka, a letter's partition is its job's, modulo the number of partitions."""
    queue = Queue(cluster, topics)
    letter_topic = f"dlq.other-{queue.group}"
    configs = [{"name": "errors.deadletterqueue.group.enable", "value": "true"}]
    topics.ask("", {"topic_name": letter_topic, "partitions_count": 2, "replication_factor": 3, "configs": configs})
    queue.configure(
        {
            "share.delivery.count.limit": 2,
            "errors.deadletterqueue.topic.name": letter_topic,
            "errors.deadletterqueue.copy.record.enable": str(copies_record).lower(),
        }
    )
    queue.add(600, verdicts=("REJECT", "RELEASE", "ACCEPT", "REJECT"))
    file = tmp_path / "events"
    clients.another("java").call("work", group=queue.group, topic=queue.topic, file=str(file))
    wait_until(file.read_text, "the worker has got a job", timeout_s=TIMEOUT_S)
    wait_until(lambda: queue.ask(f"share-groups/{queue.group}")["dead_count"] == 450, "all have failed", timeout_s=240)
    found = []
    for letter in observer.read(letter_topic):
        facts = {name.removeprefix("__dlq.errors."): value.decode() for name, value in letter.headers()}
        number = int(facts["offset"]) * PARTITIONS + int(facts["partition"])
        assert (facts["group"], facts["topic"]) == (queue.group, queue.topic)
        assert letter.partition() == number % PARTITIONS % 2
        assert letter.value() == (b"%d" % number if copies_record else None)
        found.append(number)
    assert sorted(found) == [number for number in range(600) if number % 4 != 2]


def test_kafkas_tools_read_describe_reset_and_delete_a_share_group(cluster, topics):
    def run(tool, *options):
        servers = ("--bootstrap-server", cluster.kafka_servers)
        command = [*java, f"org.apache.kafka.tools.consumer.{tool}", *servers, *options]
        ended = subprocess.run(command, capture_output=True, env=environment_of("java"), check=False, timeout=200)
        assert ended.returncode == 0, ended.stderr.decode()
        return ended.stdout.decode()

    def lags():
        heading, *rows = (line.split() for line in run(*admin, "--describe").splitlines() if line)
        return [int(row[heading.index("LAG")]) for row in rows]

    try:
        java = java_tools()
    except MissingError as error:
        pytest.skip(str(error))
    queue = Queue(cluster, topics)
    queue.add(6)
    admin = ("group.ShareGroupCommand", "--group", queue.group)
    read = run("ConsoleShareConsumer", "--topic", queue.topic, "--group", queue.group, "--max-messages", "6")
    assert sorted(read.split()) == [*"012345"]
    assert lags() == [0, 0, 0]
    assert [queue.group, "Empty"] in map(str.split, run(admin[0], "--list", "--state").splitlines())
    run(*admin, "--reset-offsets", "--topic", queue.topic, "--to-earliest", "--execute")
    assert lags() == [2, 2, 2]
    run(*admin, "--delete-offsets", "--topic", queue.topic)
    assert queue.ask(f"share-groups/{queue.group}")["partitions"] == []
    assert "successful" in run(*admin, "--delete")
