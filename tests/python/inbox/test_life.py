"""A service lives through random changes. Its table stays that of a model, and no outbox row leaves twice (P10, P11).

Where the inbox stops or refuses, the test does what the message says, and the model must have expected that.
"""

import contextlib
import copy
import os
import random
import shutil
from collections import Counter
from dataclasses import dataclass, field

import pytest
import sqlalchemy as sa

from kraft_log import Message, testing
from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox
from tests.waiting import wait_until

STEPS = 40
COMPACTED = {"cleanup.policy": "compact,delete", "segment.ms": 50, "max.compaction.lag.ms": 50}
WEIGHTS = {
    "write": 8,
    "deploy": 5,
    "kill": 2,
    "add_topic": 1,
    "add_partition": 1,
    "trim": 2,
    "compact": 1,
    "reset": 2,
    "back_up": 2,
    "restore": 3,
}


@dataclass
class Log:
    """One partition. Each record is a number that no other has."""

    start: int = 0
    end: int = 0
    numbers: dict = field(default_factory=dict)


@dataclass
class Model:
    """What the database should have."""

    table: list = field(default_factory=list)
    positions: dict = field(default_factory=dict)
    first_offsets: dict = field(default_factory=dict)


class Life:
    def __init__(self, client, folder, seed):
        self.chance = random.Random(seed)
        self.client = client
        self.name = f"life-{seed}"
        self.file = folder / "app.db"
        self.engine = sa.create_engine(f"sqlite:///{self.file}", poolclass=sa.NullPool)
        sa.event.listen(self.engine, "connect", lambda driver, _: driver.execute("PRAGMA synchronous = OFF"))
        self.outbox = Outbox(self.engine, client=client)
        self.starts = {}
        self.logs = {}
        self.model = Model()
        self.backup = None
        self.last_first_offsets = {}
        """Where each partition has begun, as of the last run in any state of the database."""
        self.count = 0
        self.calls_left = -1
        self.applied = set()
        self.doubted = set()
        client.create_topic(f"{self.name}-mails", partitions=1)
        self.outbox.create_tables()
        self.inbox().create_tables()
        self.query("CREATE TABLE effects (number INTEGER)")
        self.add_topic()
        self.deploy()
        self.back_up()

    def query(self, statement):
        with self.engine.begin() as tx:
            result = tx.exec_driver_sql(statement)
            return result.scalars().all() if result.returns_rows else None

    def handle(self, tx, numbers):
        self.calls_left -= 1
        if self.calls_left == 0:
            raise KeyboardInterrupt  # the inbox stores nothing after it
        for number in numbers if isinstance(numbers, list) else [numbers]:
            tx.execute(sa.text("INSERT INTO effects VALUES (:number)"), {"number": number})
            self.outbox.send(tx, f"{self.name}-mails", number)

    def inbox(self):
        inbox = Inbox(self.engine, self.name, client=self.client, retry_delays_s=20 * [0], max_deliveries=21)
        for topic, start in self.starts.items():
            inbox.on(topic, int, start=start, many=self.chance.random() < 0.3)(self.handle)
        return inbox

    # ---- the cluster's changes

    def add_topic(self):
        topic = f"{self.name}-{len(self.starts)}"
        self.client.create_topic(topic, partitions=1, configs=COMPACTED if len(self.starts) == 1 else {})
        self.starts[topic] = self.chance.choice([None, "earliest", "latest"])
        self.logs[topic, 0] = Log()
        self.write((topic, 0))

    def add_partition(self):
        topic = self.chance.choice(list(self.starts))
        count = sum(name == topic for name, _ in self.logs)
        self.client.api.update_partition_count(topic, {"partitions_count": count + 1})
        self.logs[topic, count] = Log()

    def write(self, key=None, record_key=None):
        key = key or self.chance.choice(list(self.logs))
        log = self.logs[key]
        for _ in range(self.chance.randint(1, 3)):
            self.count += 1
            self.client.send(key[0], Message(self.count, record_key or self.count, partition=key[1]))
            log.numbers[log.end] = self.count
            log.end += 1

    def trim(self):
        log = self.logs[key := self.chance.choice(list(self.logs))]
        log.start = self.chance.randint(log.start, log.end)
        self.client.api.trim_partition(*key, {"before_offset": log.start})
        log.numbers = {offset: number for offset, number in log.numbers.items() if offset >= log.start}

    def compact(self):
        if (log := self.logs.get(key := (f"{self.name}-1", 0))) is None:
            return
        first = log.end
        for _ in range(2):
            self.write(key, f"again-{first}")
        replaced = range(first, log.end - 1)

        def is_compacted():
            self.write(key)  # only a closed segment is compacted
            return not any(record.offset in replaced for record in self.client.read(key[0], partition=0))

        wait_until(is_compacted)
        for offset in replaced:
            del log.numbers[offset]

    # ---- the service's changes

    def begin_in_model(self):
        model = self.model
        stored_topics = {topic for topic, _ in model.positions}
        earlier_topics = {topic for topic, _ in self.last_first_offsets}
        for key in self.logs.keys() - model.positions.keys():
            if key[0] in stored_topics:
                first = 0
            elif key[0] in earlier_topics:  # the restored database lacks the topic
                first = self.last_first_offsets.get(key, 0)
            else:
                first = self.logs[key].end if self.starts[key[0]] == "latest" else self.logs[key].start
            model.positions[key] = model.first_offsets[key] = first

    def deploy(self):
        """Run a new release of the service until it has applied all records."""
        self.begin_in_model()
        for _ in range(2 * len(self.logs) + 1):
            overtaken = [key for key, log in self.logs.items() if self.model.positions[key] < log.start]
            self.apply_in_model(set(self.logs).difference(overtaken))
            inbox = self.inbox()
            with pytest.raises(RuntimeError, match="has stopped") if overtaken else contextlib.nullcontext():
                inbox.drain()
            stops = inbox.status().stopped_partitions
            assert sorted(stops) == sorted(f"{topic}-{partition}" for topic, partition in overtaken)
            assert sorted(self.query("SELECT number FROM effects")) == sorted(self.model.table)
            if not overtaken:
                break
            self.follow(stops[f"{overtaken[0][0]}-{overtaken[0][1]}"], overtaken[0])
        assert not overtaken
        self.last_first_offsets = dict(self.model.first_offsets)
        self.check_mails()

    def apply_in_model(self, keys):
        for key in keys:
            log = self.logs[key]
            numbers = [number for offset, number in log.numbers.items() if offset >= self.model.positions[key]]
            self.model.table += numbers
            self.applied.update(numbers)
            self.model.positions[key] = log.end

    def follow(self, advice, key):
        if "--accept-loss" in advice:
            self.rebuild(accept_loss=True)
        else:
            assert f"--topic {key[0]} --partition {key[1]} --at oldest" in advice
            assert self.inbox().resume("oldest", topic=key[0], partition=key[1]) == 1
            self.model.positions[key] = self.logs[key].start

    def kill(self):
        """End a run at one of its first calls. A restore or a further run follows."""
        if set(self.logs) == set(self.model.positions):
            self.calls_left = self.chance.randint(1, 4)
            with contextlib.suppress(KeyboardInterrupt, RuntimeError):
                self.inbox().drain()
            self.calls_left = -1
            self.last_first_offsets = dict(self.model.first_offsets)
            self.applied.update(self.query("SELECT number FROM effects"))
            self.outbox.relay(drain=True)
        self.chance.choice([self.deploy, self.restore])()

    def reset(self):
        if any(self.logs[key].start > first for key, first in self.model.first_offsets.items()):
            with pytest.raises(RuntimeError, match="would be incomplete"):
                self.rebuild(accept_loss=False)
            if self.chance.random() < 0.5:
                self.rebuild(accept_loss=True)
        else:
            self.rebuild(accept_loss=False)

    def rebuild(self, *, accept_loss):
        with self.engine.begin() as tx:
            self.inbox().reset(tx, accept_loss=accept_loss)
            tx.exec_driver_sql("DELETE FROM effects")
        first_offsets = {key: max(first, self.logs[key].start) for key, first in self.model.first_offsets.items()}
        self.model = Model([], dict(first_offsets), first_offsets)

    def back_up(self):
        self.backup = copy.deepcopy(self.model)
        shutil.copy(self.file, self.file.with_suffix(".backup"))

    def restore(self):
        self.note_doubts()
        self.model = copy.deepcopy(self.backup)
        shutil.copy(self.file.with_suffix(".backup"), self.file)

    def note_doubts(self):
        self.doubted.update(map(int, self.query("SELECT value FROM kraft_outbox WHERE status = 'in_doubt'")))

    def check_mails(self):
        self.outbox.relay(drain=True)
        self.note_doubts()
        mails = Counter(record.json() for record in self.client.read(f"{self.name}-mails"))
        assert [number for number, count in mails.items() if count > 1] == []
        assert self.applied - self.doubted <= set(mails) <= self.applied


@pytest.fixture(scope="module")
def client():
    with testing.cluster(1, settings={"log.cleaner.backoff.ms": 50}) as cluster, cluster.client() as kraft:
        yield kraft


@pytest.mark.parametrize(
    "number",
    [pytest.param(0, marks=pytest.mark.regression), *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 8))],
)
def test_a_service_has_the_models_table_after_each_change_and_sends_no_mail_twice(client, tmp_path, number):
    life = Life(client, tmp_path, int(os.environ.get("KRAFT_TEST_SEED") or 0) + number)
    for step in life.chance.choices(list(WEIGHTS), list(WEIGHTS.values()), k=STEPS):
        print(step)  # noqa: T201 - a failure shows the steps
        getattr(life, step)()
    life.deploy()
