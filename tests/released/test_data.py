"""A cluster that a release wrote opens whole: every record, setting, committed offset and idempotent producer.

The second format also has transactions, a user, ACLs and a quota. The third adds a queue, a group of KIP-848, schemas,
a topic whose older records are only in the store, and a backup. The fourth has the same as the third. The fifth
adds schedules, and records that a power cut has left only in the redo logs. The sixth adds a group of
the Python client, which numbered its requests. The seventh adds a paused queue with a rate limit. The eighth adds an
ordered queue with an urgent topic, a deduplication id, and the last run of a schedule. The ninth adds snoozed and
periodic tasks with their declared settings, and a long backlog of one key. The tenth adds Celery's tasks. The
eleventh adds a partition with an accepted loss, and the position of the scrub. The twelfth adds a protected topic
that deletes its finished jobs. The thirteenth has the same as the twelfth. The fourteenth adds settings of Kafka
4.4, on a topic and on the cluster. The fifteenth has the same as the fourteenth. The sixteenth adds an exported
folder. The seventeenth adds an outbox, references of jobs, the position of a read, and an exported Parquet folder.
The eighteenth adds an inbox with parked records, and a queue that remembers how its jobs have ended.
"""

import contextlib
import json
import os
import re
import sqlite3
import subprocess
import sys
import tarfile
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource
from kio.schema.produce.v9.request import PartitionProduceData, ProduceRequest, TopicProduceData

import kraft_log
from cli.local.ports import free_ports
from tests.api.http.harness.logins import basic
from tests.faults.harness.checkers import record_batches
from tests.faults.harness.clients.client import Client
from tests.faults.harness.cluster import Node
from tests.faults.transactions.kafka_requests import KafkaRequests, Leader, StepError
from tests.ports import claim_cluster_ports
from tests.tar_files import extract_all
from tests.waiting import wait_until

pytestmark = pytest.mark.sampled(1, rest="regression")  # the latest format, so that the fast tests share one cluster

KRAFT = [sys.executable, "-P", "-m", "kraft_bundle"]
FORMATS = (1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18)
LAST_FORMAT_IN_CI = pytest.param(FORMATS[-1], marks=pytest.mark.ci)
NEXT_IN_ORDERS = dict.fromkeys((1, 2, 3), record_batches.Producer(2001, 0, 117)) | {
    4: record_batches.Producer(2, 0, 117),
    5: record_batches.Producer(800251003, 0, 117),
    6: record_batches.Producer(498737001, 0, 117),
    7: record_batches.Producer(809919003, 0, 117),
    8: record_batches.Producer(680244002, 0, 117),
    9: record_batches.Producer(537790001, 0, 117),
    10: record_batches.Producer(564924004, 0, 117),
    11: record_batches.Producer(237682000, 0, 117),
    12: record_batches.Producer(451891001, 0, 117),
    13: record_batches.Producer(171819001, 0, 117),
    14: record_batches.Producer(222126000, 0, 117),
    15: record_batches.Producer(523104002, 0, 117),
    16: record_batches.Producer(897279001, 0, 117),
    17: record_batches.Producer(386964001, 0, 117),
    18: record_batches.Producer(401255001, 0, 117),
}
"""Where the last producer of orders-0 stopped, by format."""


class Released:
    """The cluster, started from its files, and what was in it."""

    def __init__(self, folder: Path, number: int, *, new_cluster: bool = False, store: str | None = None) -> None:
        """`new_cluster`: start an empty cluster beside the release's files instead, with its `store` in that folder."""
        with tarfile.open(Path(__file__).with_name(f"format-{number}.tar.xz")) as archive:
            extract_all(archive, folder)
        self.manifest: dict[str, Any] = json.loads((folder / "manifest.json").read_text(encoding="utf-8"))
        self.number = number
        self.data = folder / "kraft-data"
        self.next_in_orders = NEXT_IN_ORDERS[number]
        segments = sorted(self.data.glob("node-1/data/state-0.*/*.log"))
        self.state_batches = [batch for segment in segments for batch in record_batches.parse(segment.read_bytes())]
        if new_cluster:
            self.data = folder / "new-cluster"
            self.kraft("up", "--any-port", *(("--set", f"remote.storage.url={folder / store}") if store else ()))
            claim_cluster_ports(self.data)
        else:
            self._use_free_ports()
            self.kraft("up")
        (listener,) = re.findall(r"^listeners=\w+://(.*)$", self._files()[0].read_text(), flags=re.MULTILINE)
        self.client = {"bootstrap.servers": listener}
        self.http_port = json.loads(self._files()[-1].read_text(encoding="utf-8"))["nodes"][0]["http_port"]

    def produce(self, topic: str, batch: bytes) -> int:
        """Send a batch to partition 0 as a producer does; returns its offset."""
        node = Node(1, self.data, 0, 0, kafka_port=int(self.client["bootstrap.servers"].rpartition(":")[2]))
        data = (TopicProduceData(name=topic, partition_data=(PartitionProduceData(index=0, records=batch),)),)
        request = ProduceRequest(acks=-1, timeout=timedelta(seconds=2), topic_data=data)
        with contextlib.closing(KafkaRequests([node], step_timeout_s=60)) as requests:
            return requests.ask(Leader(topic, 0), request, lambda a: a.responses[0].partition_responses[0]).base_offset

    def _files(self) -> list[Path]:
        return [*sorted(self.data.glob("node-*/server.properties")), self.data / "cluster.json"]

    def _use_free_ports(self) -> None:
        texts = {file: file.read_text(encoding="utf-8") for file in self._files()}
        old = sorted(set(re.findall(r"127\.0\.0\.1:(\d+)", "".join(texts.values()))))
        new = dict(zip(old, free_ports(len(old)), strict=True))
        for file, text in texts.items():
            file.write_text(re.sub("|".join(old), lambda port: str(new[port[0]]), text), encoding="utf-8")

    def kraft(self, *arguments: str) -> str:
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("KRAFT_", "KAFKA_"))}
        environment["KRAFT_DATA_DIR"] = str(self.data)
        ended = subprocess.run([*KRAFT, *arguments], capture_output=True, env=environment, text=True, check=False)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[int], Released]]:
    """The cluster of a format. It runs until a test asks for another format, so conftest.py sorts the tests by it."""
    running: dict[int, Released] = {}

    def stop() -> None:
        if running:
            running.popitem()[1].kraft("down")

    def start(number: int) -> Released:
        if number not in running:
            stop()
            running[number] = Released(tmp_path_factory.mktemp("released"), number)
        return running[number]

    yield start
    stop()


@pytest.fixture(params=FORMATS)
def released(started: Callable[[int], Released], request: pytest.FixtureRequest) -> Released:
    return started(request.param)


def test_every_record_is_there(released):
    assert_records_are_whole(released, list(released.manifest["partitions"]))


def test_s37_a_cluster_of_any_release_is_raised_to_the_version_whose_retention_waits(released):
    stored_version = released.number - 1  # of the formats that need no raise
    assert json.loads(released.kraft("cluster", "version", "--format", "json"))["version"] == max(17, stored_version)


def assert_records_are_whole(released: Released, names: list[str]) -> None:
    consumer = Consumer(released.client | {"group.id": "reader", "enable.partition.eof": False})
    for name in names:
        partition = released.manifest["partitions"][name]
        topic, _, number = name.rpartition("-")
        at = TopicPartition(topic, int(number))
        assert watermarks(consumer, at) == (partition["begin"], partition["end"])
        consumer.assign([TopicPartition(topic, int(number), partition["begin"])])
        rows = [row(message) for message in read(consumer, until=partition["end"])]
        if topic == "state":  # compacted: the last record of each key stays
            assert {one[2]: one for one in rows} == {one[2]: one for one in partition["rows"]}
        else:
            assert rows == partition["rows"]
    consumer.close()


def watermarks(consumer: Consumer, at: TopicPartition) -> tuple[int, int]:
    """Leaders are elected and moved just after a start, and librdkafka does not retry this request.

    It calls a partition without a leader unknown, until it has refreshed its metadata.
    """
    found = []

    def is_answered() -> bool:
        try:
            found.append(consumer.get_watermark_offsets(at, timeout=30))
        except KafkaException as error:
            if error.args[0].code() not in (KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError._UNKNOWN_PARTITION):
                raise
            consumer.list_topics(at.topic, timeout=30)
        return bool(found)

    wait_until(is_answered, f"the leader of {at} is known")
    return found[0]


def read(consumer: Consumer, *, until: int) -> Iterator[Any]:
    offset = -1
    while offset < until - 1:
        message = consumer.poll(30)
        assert message is not None
        assert message.error() is None
        offset = message.offset()
        yield message


def row(message: Any) -> list[Any]:
    def text(data: bytes | None) -> str | None:
        return None if data is None else data.hex()

    headers = [[name, text(value)] for name, value in message.headers() or []]
    return [message.offset(), message.timestamp()[1], text(message.key()), text(message.value()), headers]


def test_settings_and_committed_offsets_are_there(released):
    admin = AdminClient(released.client)
    for topic, configs in released.manifest["topics"].items():
        resource = ConfigResource(ConfigResource.Type.TOPIC, topic)
        (described,) = admin.describe_configs([resource]).values()
        today = {name: entry.value for name, entry in described.result(30).items()}
        assert dict(configs).items() <= today.items()
    for path, value in released.manifest.get("cluster_settings", {}).items():
        with Client("127.0.0.1", released.http_port, timeout_s=30) as client:
            assert client.get(path).json()["value"] == value
    committed = {(lag["topic_name"], lag["partition_id"]): lag["current_offset"] for lag in released.manifest["group"]}
    wanted = [TopicPartition(topic, partition) for topic, partition in committed]
    (listed,) = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions("billing", wanted)]).values()
    assert {(one.topic, one.partition): one.offset for one in listed.result(30).topic_partitions} == committed


def order(released: Released, number: int) -> bytes:
    """A further batch of the last producer of orders-0."""
    producer = released.next_in_orders._replace(base_sequence=released.next_in_orders.base_sequence + number)
    return record_batches.encode((f"order {number}",), timestamp_ms=0, producer=producer)


def test_the_retries_of_an_idempotent_producer_are_recognised_and_a_gap_is_refused(released):
    """The first of the five batches lies before the last snapshot of the producers."""
    for batch in released.state_batches[-5:]:
        values = ("again",) * (batch.last_offset - batch.base_offset + 1)  # compaction may have removed some
        retry = record_batches.encode(values, timestamp_ms=0, producer=batch.producer, key=b"k")
        assert released.produce("state", retry) == batch.base_offset
    with pytest.raises(StepError, match="OUT_OF_ORDER_SEQUENCE_NUMBER"):
        released.produce("orders", order(released, 1))


def committed_offset(consumer: Consumer, partition: TopicPartition) -> TopicPartition:
    """After a start, groups move to their preferred coordinators, and librdkafka does not retry this call then."""
    found = []

    def ask() -> list[TopicPartition]:
        try:
            found.extend(consumer.committed([partition], timeout=30))
        except KafkaException as error:
            if error.args[0].code() != KafkaError.NOT_COORDINATOR:
                raise
        return found

    wait_until(ask, "the group's coordinator responds")
    return found[0]


def assert_transactions_are_whole(released: Released) -> None:
    """Readers of committed records get just these, and the group has the offset of the last commit."""
    written = released.manifest["transactions"]
    settings = {"group.id": written["group"], "enable.auto.commit": False, "enable.partition.eof": True}
    with contextlib.closing(Consumer(released.client | settings)) as consumer:
        committed = committed_offset(consumer, TopicPartition("orders", 0))
        consumer.assign([TopicPartition(written["topic"], partition, 0) for partition in (0, 1)])
        values, ends = [], 0
        while ends < 2:
            message = consumer.poll(30)
            assert message is not None
            if message.error() is None:
                values.append(message.value().decode())
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF
                ends += 1
    assert sorted(values) == written["read_committed"]
    assert committed.offset == written["offset_of_orders_0"]


@pytest.mark.parametrize("number", FORMATS[1:])
def test_committed_transactions_are_there_and_aborted_ones_are_hidden(started, number):
    assert_transactions_are_whole(started(number))


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[1:-1], LAST_FORMAT_IN_CI])
def test_users_acls_and_quotas_are_there(started, number):
    released = started(number)
    for command, entries in released.manifest["lists"].items():
        listed = json.loads(released.kraft(command, "list", "--format", "json"))
        assert len(listed) == len(entries)
        assert all(any(entry.items() <= one.items() for one in listed) for entry in entries), listed


@pytest.mark.parametrize("number", FORMATS[1:])
def test_a_user_logs_in_with_the_stored_password_only(started, number):
    released = started(number)
    ((user, password),) = released.manifest["password"].items()
    for given, status in ((password, 200), ("another", 401)):
        with Client("127.0.0.1", released.http_port, timeout_s=30, headers=basic(user, given)) as client:
            assert client.get("/v3/clusters").status == status


def assert_schemas_are_whole(released: Released) -> None:
    with Client("127.0.0.1", released.http_port, timeout_s=30) as client:
        for path, stored in released.manifest["schemas"].items():
            today = client.get(path).json()
            assert stored == today if isinstance(stored, list) else stored.items() <= today.items()


def assert_the_queue_goes_on(released: Released) -> None:
    """Workers get the unfinished jobs and no others, and the dead letters are there."""
    queue = released.manifest["queue"]
    done = released.kraft("work", queue["topic"], "-g", queue["group"], "--drain", "--", "sh", "-c", "cat; echo")
    assert sorted(done.splitlines(), key=lambda job: int(job[4:])) == [
        f"job {offset}" for offset in queue["unfinished"]
    ]
    letters = released.kraft("consume", f"dlq.{queue['group']}", "--from-beginning", "-n", str(len(queue["dead"])))
    assert letters.splitlines() == queue["dead"]


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[2:-1], LAST_FORMAT_IN_CI])
def test_schemas_queues_and_groups_of_kip_848_are_there(started, number):
    released = started(number)
    assert_schemas_are_whole(released)
    assert_the_queue_goes_on(released)
    group = released.manifest["consumer_group"]
    settings = {"group.id": group["group"], "group.protocol": "consumer", "enable.auto.commit": False}
    with contextlib.closing(Consumer(released.client | settings)) as consumer:
        consumer.subscribe([group["topic"]])
        assert consumer.poll(60).offset() == group["offset"]


def assert_schedules_are_whole(released: Released) -> None:
    schedules = released.manifest["schedules"]
    assert sorted(released.kraft("-q", "schedule", "list", schedules["topic"]).split()) == schedules["pending"]
    with Client("127.0.0.1", released.http_port, timeout_s=30) as client:
        for path, stored in schedules["answers"].items():
            today = client.get(path).json()
            assert {name for name in stored if stored[name] != today[name]} <= {"metadata", "cluster_id"}


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[4:-1], LAST_FORMAT_IN_CI])
def test_schedules_and_the_records_of_the_redo_logs_are_there(started, number):
    released = started(number)
    assert_schedules_are_whole(released)
    redone = released.manifest["redone"]
    assert len(released.kraft("consume", redone["topic"], "--from-beginning").splitlines()) == redone["records"]


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[5:-1], LAST_FORMAT_IN_CI])
def test_a_group_that_numbered_its_requests_continues_at_its_offset(started, number):
    released = started(number)
    group = released.manifest["own_group"]
    assert released.kraft("consume", group["topic"], "-g", group["group"], "-n", "1").strip() == group["next"]


@pytest.mark.parametrize("number", FORMATS[6:])
def test_a_paused_queue_keeps_its_pause_its_rate_limit_and_its_jobs(started, number):
    released = started(number)
    queue = released.manifest["paused_queue"]
    listed = json.loads(released.kraft("group", "config", queue["group"], "--format", "json"))
    configs = {row["name"]: row["value"] for row in listed}
    assert configs["share.paused"] == "true"
    assert configs["share.rate.limit"] == queue["rate_limit"]
    with Client("127.0.0.1", released.http_port, timeout_s=30) as client:
        path = f"/v3/clusters/-/share-groups/{queue['group']}"
        wait_until(lambda: len(queue["unfinished"]) == client.get(path).json().get("lag"), "the unfinished jobs wait")


@pytest.mark.parametrize("number", FORMATS[7:])
def test_an_ordered_queue_delivers_the_jobs_of_each_key_in_turn(started, number):
    released = started(number)
    queue = released.manifest["ordered_queue"]
    group, wanted = queue["group"], {"topics": [queue["topic"]], "max_records": 10, "timeout": 20_000}
    with kraft_log.Client(f"127.0.0.1:{released.http_port}") as kraft:
        configs = {row["name"]: row["value"] for row in kraft.api.list_group_configs(group)["data"]}
        assert configs["share.urgent.topics"] == queue["urgent"]
        released.kraft("group", "resume", group)
        for offsets in queue["rounds"]:
            jobs = kraft.api.acquire_share_group_records(group, wanted)["records"]
            assert sorted(job["offset"] for job in jobs) == offsets
            kraft.api.acknowledge_share_group_records(group, {"accept": [job["receipt"] for job in jobs]})
        assert [letter.text for letter in kraft.read(f"dlq.{group}")] == queue["dead"]


@pytest.mark.parametrize("number", FORMATS[7:])
def test_a_deduplication_id_and_the_last_run_of_a_schedule_are_there(started, number):
    released = started(number)
    stored = released.manifest["deduplication"]
    with kraft_log.Client(f"127.0.0.1:{released.http_port}") as kraft:
        assert kraft.schedule(stored["topic"], "again", deduplication_id=stored["pending_id"], delay_s=60).is_duplicate
    with Client("127.0.0.1", released.http_port, timeout_s=30) as client:
        for path, fields in stored["answers"].items():
            wait_until(lambda path=path: client.get(path).status == 200, "the schedule's coordinator responds")
            assert fields["last_run"] <= client.get(path).json()["last_run"]  # it has run again if a year has passed


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[8:-1], LAST_FORMAT_IN_CI])
def test_snoozed_tasks_run_and_a_declaration_keeps_the_setting_of_an_operator(started, number, tmp_path, monkeypatch):
    released = started(number)
    tasks = released.manifest["tasks"]
    assert released.kraft("-q", "schedule", "list", tasks["queue"]).split() == tasks["periodic"]
    (tmp_path / "billing.py").write_text(tasks["module"])
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DELIVERIES", "4")
    assert sorted(released.kraft("work", "--tasks", "billing:bills", "--drain").splitlines()) == tasks["printed"]
    listed = json.loads(released.kraft("group", "config", tasks["queue"], "--format", "json"))
    configs = {row["name"]: row["value"] for row in listed}
    assert configs["share.delivery.count.limit"] == "4"
    assert configs["share.retry.delays.ms"] == tasks["set_by_an_operator"]


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[9:-1], LAST_FORMAT_IN_CI])
def test_celery_runs_the_tasks_that_were_waiting_and_keeps_the_scheduled_one(started, number, tmp_path):
    released, notes = started(number), tmp_path / "notes"
    stored = released.manifest["celery"]
    (tmp_path / "store.py").write_text(stored["module"].replace("///", f"//127.0.0.1:{released.http_port}/"))
    notes.touch()
    command = [sys.executable, "-m", "celery", "-A", "store", "worker", "--pool", "solo"]
    with subprocess.Popen(command, cwd=tmp_path) as worker:
        try:
            wait_until(lambda: stored["notes"] == sorted(notes.read_text().split()), "both tasks have run")
        finally:
            worker.terminate()
    assert released.kraft("-q", "schedule", "list", stored["topic"]).split() == stored["scheduled"]


@pytest.mark.parametrize("number", FORMATS[8:])
def test_a_job_behind_the_long_backlog_of_another_key_is_delivered(started, number):
    released = started(number)
    queue, offsets = released.manifest["long_backlog"], []
    wanted = {"topics": [queue["topic"]], "max_records": 10, "timeout": 1000}
    with kraft_log.Client(f"127.0.0.1:{released.http_port}") as kraft:

        def has_all() -> bool:
            jobs = kraft.api.acquire_share_group_records(queue["group"], wanted)["records"]
            offsets.extend(job["offset"] for job in jobs)
            return len(offsets) >= len(queue["ready"])

        wait_until(has_all, "the first job of each key is delivered")
    assert sorted(offsets) == queue["ready"]


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[15:-1], LAST_FORMAT_IN_CI])
def test_x1_an_exported_folder_continues_without_a_doubled_or_missing_record(started, number):
    released = started(number)
    export = released.manifest["export"]
    folder = released.data.parent / export["folder"]
    options = ("--drain", "--format", "ndjson", "--to", str(folder))
    released.kraft("consume", export["topic"], "-g", export["group"], *options)
    files = (folder / export["topic"]).glob("*.ndjson")
    values = [json.loads(line)["value"] for file in files for line in file.read_text().splitlines()]
    assert sorted(values) == sorted(f"row {row}" for row in range(export["records"]))


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[16:-1], LAST_FORMAT_IN_CI])
def test_x1_an_exported_parquet_folder_continues_as_one_table(started, number):
    parquet = pytest.importorskip("pyarrow.parquet")
    released = started(number)
    table = released.manifest["table"]
    folder = released.data.parent / table["folder"]
    options = ("--drain", "--format", "parquet", "--to", str(folder))
    released.kraft("consume", table["topic"], "-g", table["group"], *options)
    assert sorted(parquet.read_table(folder / table["topic"])["id"].to_pylist()) == table["ids"]


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[16:-1], LAST_FORMAT_IN_CI])
def test_an_outbox_sends_its_rows_and_stored_references_and_positions_work(started, number, monkeypatch):
    pytest.importorskip("sqlalchemy")
    released = started(number)
    stored, address = released.manifest["outbox"], f"127.0.0.1:{released.http_port}"
    monkeypatch.chdir(released.data.parent)
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", address)
    Path("shop.py").write_text(stored["module"])

    def run(code: str) -> list[str]:
        return subprocess.check_output([sys.executable, "-c", f"from shop import *; {code}"], text=True).split()

    run("outbox.relay(drain=True)")
    assert sorted(released.kraft("work", "--tasks", "shop:notes", "--drain").split()) == stored["printed"]
    refs = [stored["refs"][name] for name in stored["states"]]
    assert run(f"print(*(outbox.state(ref).state for ref in {refs}))") == list(stored["states"].values())
    with kraft_log.Client(address) as kraft:
        assert [record.text for record in kraft.read("events", start=stored["position"])] == stored["events"]


@pytest.mark.regression
@pytest.mark.parametrize("number", [*FORMATS[17:-1], LAST_FORMAT_IN_CI])
def test_an_inbox_continues_with_its_parked_records_and_a_queue_knows_its_outcomes(started, number, monkeypatch):
    pytest.importorskip("sqlalchemy")
    released = started(number)
    stored = released.manifest["inbox"]
    monkeypatch.chdir(released.data.parent)
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", f"127.0.0.1:{released.http_port}")
    Path("ledger.py").write_text(stored["module"])

    def run(code: str) -> list[str]:
        return subprocess.check_output([sys.executable, "-c", f"from ledger import *; {code}"], text=True).split()

    def posted() -> list[int]:
        with contextlib.closing(sqlite3.connect("ledger.db")) as database:
            return [n for (n,) in database.execute("SELECT n FROM posted ORDER BY id")]

    run("inbox.create_tables(); inbox.drain()")
    assert posted() == stored["before_the_retry"]
    run("inbox.retry('failed'); inbox.drain()")
    assert posted() == stored["after_the_retry"]
    states = stored["states"]
    assert run(f"print(*(cards.state(ref).state for ref in {list(states)}))") == list(states.values())


@pytest.mark.long
@pytest.mark.parametrize(("folder", "options"), [("backup", ()), ("kraft-data/remote", ("--take-over",))])
@pytest.mark.parametrize("number", [*FORMATS[2:-1], LAST_FORMAT_IN_CI])
def test_the_backup_and_the_store_of_a_release_restore_whole(tmp_path, number, folder, options):
    released = Released(tmp_path, number, new_cluster=True, store=folder if options else None)
    try:
        released.kraft("--yes", "restore", str(tmp_path / folder), "-r", "1", *options)
        names = ["clicks-0"] if options else list(released.manifest["partitions"])
        assert_records_are_whole(released, names)
        if "schedules" in released.manifest and not options:
            assert_schedules_are_whole(released)
        assert_schemas_are_whole(released)
    finally:
        released.kraft("down")


@pytest.mark.long
@pytest.mark.parametrize("number", [*FORMATS[:-1], LAST_FORMAT_IN_CI])
def test_r8_the_backups_of_a_released_cluster_go_on_before_and_after_its_upgrade(tmp_path: Path, number: int):
    """The first two formats had no backups, so theirs begin after the upgrade."""
    released, url = Released(tmp_path, number), str(tmp_path / "backup")

    def back_up() -> dict[str, Any]:
        return json.loads(released.kraft("backup", url, "--keep", "1", "--format", "json"))

    try:
        if number in FORMATS[2:]:
            first = back_up()
            assert (first["deleted_checkpoints"], first["spared_checkpoints"]) == ([1], [])
            assert first["new_bytes"] < first["size_bytes"] / 2
        released.kraft("--yes", "cluster", "upgrade")
        before = back_up()
        released.kraft("down")
        released.kraft("up")
        released.kraft("produce", "orders", "order 0", "-p", "0")
        after = back_up()
        assert (after["deleted_checkpoints"], after["spared_checkpoints"]) == ([before["checkpoint"]], [])
        assert 0 < after["new_bytes"] < after["size_bytes"] / 2
    finally:
        released.kraft("down")
    successor = Released(tmp_path / "successor", number, new_cluster=True)
    try:
        successor.kraft("--yes", "restore", url, "-r", "1", "--allow-expiry")
        successor.manifest["partitions"].pop("orders-0")
        assert_records_are_whole(successor, list(successor.manifest["partitions"]))
        assert "order 0" in successor.kraft("consume", "orders", "--from-beginning")
        successor.kraft("backup", url, "--take-over")
    finally:
        successor.kraft("down")


@pytest.mark.long
@pytest.mark.parametrize("number", [*FORMATS[:-1], LAST_FORMAT_IN_CI])
def test_an_idempotent_producer_goes_on_beside_transactions_after_the_upgrade(tmp_path: Path, number: int):
    released = Released(tmp_path, number)
    try:
        end = released.manifest["partitions"]["orders-0"]["end"]
        assert released.produce("orders", order(released, 0)) == end
        released.kraft("--yes", "cluster", "upgrade")
        producer = Producer(released.client | {"transactional.id": "till", "log_level": 0})
        producer.init_transactions(60)
        for value, finish in (("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)):
            producer.begin_transaction()
            producer.produce("orders", value, partition=0)
            assert producer.flush(60) == 0
            finish(60)
        released.kraft("down")
        released.kraft("up")
        assert released.produce("orders", order(released, 0)) == end
        last = released.produce("orders", order(released, 1))
        with contextlib.closing(Consumer(released.client | {"group.id": "reader"})) as consumer:
            consumer.assign([TopicPartition("orders", 0, 0)])
            values = [message.value() for message in read(consumer, until=last + 1)]
        assert values[end:] == [b"order 0", b"committed", b"order 1"]
        if "transactions" in released.manifest:
            assert_transactions_are_whole(released)
        if "queue" in released.manifest:
            assert_schemas_are_whole(released)
            assert_the_queue_goes_on(released)
            assert_records_are_whole(released, ["clicks-0"])
    finally:
        released.kraft("down")
