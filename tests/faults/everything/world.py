"""One round's cluster with all its applications, and the moves of which the recipes are made."""

import contextlib
import datetime as dt
import random
import shutil
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from tests.faults.everything import records
from tests.faults.everything.advisor import Advisor
from tests.faults.everything.checker import unread
from tests.faults.everything.clients import (
    PIPELINES,
    PYTHON_GROUPS,
    QUEUE,
    RACK_GROUPS,
    Group,
    PythonGroup,
    Queue,
    Shared,
    Writers,
)
from tests.faults.everything.copies import Backups, Mirror, SecondCluster
from tests.faults.everything.evidence import (
    EVENTS,
    PARTITIONS,
    STATE,
    TOPICS,
    Due,
    Evidence,
    Removal,
    Step,
    Survey,
    texts_of,
)
from tests.faults.everything.records import PARTITION_NAMES, LogReader
from tests.faults.everything.scheduling import Scheduler, has_delivered
from tests.faults.harness.checkers.history import Outcome
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.disks.store import STORE, make_switchable
from tests.faults.harness.racks import SERVED_AS_FOLLOWER, assign_racks, rack_of, served_bytes
from tests.faults.operator import backups
from tests.faults.transactions.workload import SMALL_INTERNAL_TOPICS

NODES = 3
READING_WAITS_MAX = 5
SETTINGS = (
    *SMALL_INTERNAL_TOPICS,
    "auto.create.topics.enable=false",
    "broker.session.timeout.ms=4000",
    "group.initial.rebalance.delay.ms=0",
    "group.consumer.heartbeat.interval.ms=1500",
    "group.consumer.session.timeout.ms=6000",
    "log.flush.offset.checkpoint.interval.ms=2000",
    "log.retention.check.interval.ms=1000",
    "remote.checkpoint.interval.ms=8000",
)
TOPIC_SETTINGS = ("segment.bytes=4096", "retention.ms=-1", "confluent.value.schema.validation=true")
WRITERS = "writers"
SCHEDULER = "scheduler"
"""It starts and stops with the writers."""
BEHIND, AHEAD = SLEEPERS = ("behind", "ahead")
"""Groups that are stopped in a recipe. `behind` has read nothing since the recipe before, so its records are only in
the store. `ahead` reads until the last moment, so a log loss leaves its commit beyond the end of the log."""
PROTOCOLS = ("classic", "consumer")
AWAKE = (*PROTOCOLS, *PYTHON_GROUPS, *RACK_GROUPS)
"""The groups that go on reading at once after a stop of all applications."""
GROUPS = (*AWAKE, *SLEEPERS)
FOLLOWER_BYTES = "bytes that followers served to consumers"


class World:
    """`close` ends every process; the evidence remains."""

    def __init__(
        self, directory: Path, chance: random.Random, say: Callable[[str], None], settings: Iterable[str] = ()
    ) -> None:
        self.chance = chance
        self.evidence = Evidence()
        self.cluster = Cluster(directory, NODES, (*SETTINGS, *settings))
        self.nodes = list(self.cluster.nodes.values())
        self.store = directory / STORE
        self.shared = Shared(self.nodes, self.evidence)
        self.advisor = Advisor(self.cluster, self.evidence, chance, say)
        self.advisor.delete_topics = self.delete_topics
        self.copy: dict[Node, Path] = {}
        """The copies of the nodes' directories, once there are some."""
        self.is_copy_before_store = False
        """Whether these copies are older than the first tiered topic."""
        self.reader_rack: str | None = None
        """The rack of the `RACK_GROUPS` that start from now on. If it is None, each start draws a rack."""
        self._follower_bytes: dict[int, int] = {}
        """By pid, what a node's process has served as a follower, as far as that is counted in the evidence."""
        self._running: dict[str, Writers | Scheduler | Queue | Group | PythonGroup] = {}
        self._protocols = {name: chance.choice(PROTOCOLS) if name in SLEEPERS else name for name in GROUPS}
        self._protocols |= dict(zip(RACK_GROUPS, PROTOCOLS, strict=True))
        try:
            self.second = SecondCluster(directory / "second")
        except BaseException:
            self.cluster.close()
            raise
        self.backups = Backups(directory / "backups", self.advisor, self.second, self.evidence)
        self.mirror = Mirror(self.cluster, self.second, self.evidence)

    def begin(self, *, copies_before_store: bool) -> None:
        make_switchable(self.cluster.directory)
        assign_racks(self.cluster)
        for topic, own in ((EVENTS, ()), (STATE, ("cleanup.policy=compact", "min.cleanable.dirty.ratio=0.1"))):
            options = [word for setting in (*TOPIC_SETTINGS, *own) for word in ("-c", setting)]
            self.advisor.complete("topic", "create", topic, "-p", str(PARTITIONS), *options)
        self.advisor.complete("group", "config", QUEUE, "-c", "share.order=key")
        self.advisor.wait(lambda: self.shared.register_topics(self.nodes[0]), "the schemas are registered")
        self.resume(WRITERS, QUEUE, *GROUPS)
        self.mirror.start()
        if copies_before_store:
            self.go_on()
            self.copy_directories()
            self.is_copy_before_store = True
        self.store_topics()

    def store_topics(self) -> None:
        remote = ("-c", "remote.storage.enable=true")
        self.advisor.complete("topic", "config", EVENTS, *remote, "-c", "local.retention.bytes=0")
        self.advisor.complete("topic", "config", STATE, *remote)

    def close(self) -> None:
        for application in self._running.values():
            application.abandon()
        self.mirror.kill()
        self.second.cluster.close()
        self.cluster.close()

    # --- applications -------------------------------------------------------------------------------------------------

    def resume(self, *names: str) -> None:
        for name in (name for name in names if name not in self._running):
            chance = random.Random(self.chance.random())
            if name in PYTHON_GROUPS:
                self._running[name] = PythonGroup(self.shared, name, chance)
            elif name in GROUPS:
                self._running[name] = Group(self.shared, name, self._protocols[name], chance, self._rack(name, chance))
            else:
                self._running[name] = (Queue if name == QUEUE else Writers)(self.shared, chance)
                if name == WRITERS:
                    self._running[SCHEDULER] = Scheduler(self.shared, random.Random(f"{chance.random()} schedules"))

    def _rack(self, group: str, chance: random.Random) -> str:
        """Return the rack for one start of a group, or "" for none. The sleepers have a rack half of the time."""
        drawn = rack_of(chance.choice(self.nodes))
        if group in RACK_GROUPS:
            return self.reader_rack or drawn
        return drawn if group in SLEEPERS and chance.random() < 0.5 else ""

    def pause(self, *names: str) -> None:
        """Stop these applications, and raise what went wrong in them."""
        names += (SCHEDULER,) if WRITERS in names else ()
        stopping = [self._running.pop(name) for name in names if name in self._running]
        for application in stopping:
            application.abandon()
        for application in stopping:
            application.stop()

    @contextlib.contextmanager
    def applications_stopped(self) -> Iterator[None]:
        self.pause(*self._running)
        with self.mirror.stopped():
            yield
        self.resume(WRITERS, QUEUE, *AWAKE)

    def write(self, partition: str, count: int) -> bool:
        """Send one batch through a running node; returns whether it was acknowledged."""
        with self.chance.choice(self.advisor.running).client() as client:
            sent, _ = self.shared.send(client, partition, self.shared.new_texts("burst", count))
        self.evidence.sends.append(sent)
        return sent.outcome is Outcome.ACKNOWLEDGED

    def go_on(self, count: int = 30) -> None:
        """Wait until each partition has taken a batch of so many records, about half a segment."""
        waiting = set(PARTITION_NAMES)

        def is_written() -> bool:
            waiting.difference_update([name for name in sorted(waiting) if self.write(name, count)])
            return not waiting

        self.advisor.wait_for_service(is_written, "every partition takes a write")

    def outgrow(self) -> None:
        """Try to make each log longer than it ever was, so that no commit from before a log loss is beyond its end."""
        for partition in PARTITION_NAMES:
            highest = max(max(send.offsets, default=0) for send in self.evidence.sends if send.partition == partition)
            while self.write(partition, 40) and self._acknowledged_last(partition) <= highest + 20:
                pass

    def _acknowledged_last(self, partition: str) -> int:
        return next(
            send.offsets[-1] for send in self.evidence.sends[::-1] if send.partition == partition and send.offsets
        )

    # --- machines -----------------------------------------------------------------------------------------------------

    def stop(self, *nodes: Node, may_kill: bool = True) -> None:
        """Stop the nodes in a drawn order, or kill them. The group `ahead` reads and commits until just before."""
        self.pause(AHEAD)
        self.advisor.down.update(nodes)
        is_killed = may_kill and self.chance.random() < 0.4
        for node in self.chance.sample(nodes, len(nodes)):
            node.kill() if is_killed else backups.stop(node)

    def start(self, *nodes: Node, options: tuple[str, ...] = ()) -> None:
        for node in self.chance.sample(nodes, len(nodes)):
            node.start(*options)
            self.advisor.down.discard(node)

    def wait_ready(self) -> None:
        """Follow the advice until the running nodes are ready, but leave the store's take-over for later."""
        running = self.advisor.running
        self.advisor.wait(lambda: all(node.is_ready() for node in running), "the nodes are ready", postpones="restore")

    def wait_well(self) -> None:
        self.advisor.wait(lambda: self.advisor.is_well, "the cluster is well")

    def copy_directories(self) -> None:
        """The manual's "Back up": all nodes are stopped for it."""
        self.stop(*self.nodes, may_kill=False)
        shutil.rmtree(folder := self.cluster.directory / "copy", ignore_errors=True)
        self.copy = {node: backups.copy(node, folder / str(node.node_id)) for node in self.nodes}
        self.is_copy_before_store = False
        self.start(*self.nodes)
        self.resume(AHEAD)
        self.wait_well()

    def put_back(self, nodes: Iterable[Node], *paths: str) -> None:
        for node in nodes:
            backups.put_back(node, self.copy[node], *paths)

    @contextlib.contextmanager
    def destructive(self, name: str) -> Iterator[None]:
        """A destructive step by hand, which no recovery need follow; the advisor notes those of commands."""
        began_s = time.monotonic()
        try:
            yield
        finally:
            self.evidence.steps.append(Step(name, began_s, time.monotonic(), may_reuse_schema_ids=True))

    @contextlib.contextmanager
    def removing(self, *, is_total: bool = False, needs_notice: bool = True) -> Iterator[None]:
        """Note the records of which the operator removes the last copy on a disk meanwhile.

        With `is_total` all metadata goes too, so only a checkpoint brings records back from the store.
        The records of the last survey are in a checkpoint, and never count as removed.
        """
        disks = [node.directory / "data" for node in self.nodes]
        before = records.texts_in(disks)
        yield
        if is_total:
            before |= self._known_texts(TOPICS)
        removed = before - records.texts_in(disks) - texts_of(self.evidence.surveys[-1].logs)
        self.evidence.removals.append(Removal(time.monotonic(), frozenset(removed), needs_notice))

    def delete_topics(self, *topics: str, keeps_worker: bool = False) -> None:
        """Of their records only those of the last survey must come back, since a checkpoint or a backup has them."""
        # The writers stop so that all their records are in the evidence. The readers stay stopped until `settle`,
        # because the manual says to stop a group's members before its topic is restored.
        self.pause(WRITERS, *GROUPS, *(() if keeps_worker else (QUEUE,)))
        self.advisor.complete("topic", "delete", *topics)
        removed = self._known_texts(topics) - texts_of(self.evidence.surveys[-1].logs)
        self.evidence.removals.append(Removal(time.monotonic(), frozenset(removed), needs_notice=False))
        self.resume(WRITERS)

    def _known_texts(self, topics: tuple[str, ...]) -> set[str]:
        """The records of these topics that any client has sent or seen."""
        evidence = self.evidence
        positions = [(send.partition, text) for send in evidence.sends for text in send.values]
        positions += [(got.partition, got.text) for got in evidence.deliveries]
        positions += [
            (name, text) for survey in evidence.surveys for name, log in survey.logs.items() for text in log.values()
        ]
        return {text for partition, text in positions if partition.startswith(topics)}

    # --- after a recipe -----------------------------------------------------------------------------------------------

    def settle(self, after: str) -> None:
        """Bring the cluster to health, survey it, and give every reader the time to get what it serves."""
        self._wait_for_success("backup")
        self.go_on()
        self.resume(QUEUE, *GROUPS)
        delivered_until_s, until, node = time.monotonic(), dt.datetime.now(dt.UTC), self.chance.choice(self.nodes)
        self.advisor.wait_for_service(lambda: has_delivered(node, until), "the due schedules are delivered")
        began_s, reader = time.monotonic(), LogReader(self.chance.choice(self.nodes))
        self.advisor.wait_for_service(reader.read_on, "every partition can be read to its end")
        ended_s = time.monotonic()
        self._wait_for_success("backup")
        self._wait_for_success("status")  # with notices too (H1)
        in_store = frozenset(records.texts_in_store(self.store))
        survey = Survey(
            after, began_s, ended_s, reader.logs, self._set_aside(), self.advisor.notices(), in_store, delivered_until_s
        )
        self.evidence.surveys.append(survey)
        self._wait_for_readers()
        self._count_follower_reads()
        self.pause(BEHIND)
        self.mirror.verify(began_s)

    def _count_follower_reads(self) -> None:
        """Add what the nodes' metrics show. The bytes of processes that have ended since the last count are missing."""
        for node in self.advisor.running:
            with contextlib.suppress(NotSentError, DoubtfulError):
                served = served_bytes(node, SERVED_AS_FOLLOWER, TOPICS)
                # The counter of a topic that was recreated starts again.
                self.evidence.counts[FOLLOWER_BYTES] += max(0, served - self._follower_bytes.get(node.pid, 0))
                self._follower_bytes[node.pid] = served

    def _wait_for_success(self, command: str) -> None:
        advisor, what = self.advisor, f"the cluster is well, and kraft {command} ends with 0"
        advisor.wait_for_service(lambda: advisor.is_well and advisor.run(command).code == 0, what)

    def _set_aside(self) -> frozenset[str]:
        folders = [word for node in self.nodes for word in ("--log-dir", str(node.directory / "data"))]
        rows = self.advisor.complete("log", "dirs", *TOPICS, *folders, "--format", "json").document
        kept = (Path(row["log_dir"], row["folder"]) for row in rows if row["state"] in {"set-aside", "cut-tail"})
        return frozenset(records.texts_in(kept))

    def _wait_for_readers(self) -> None:
        readers = dict.fromkeys((*GROUPS, QUEUE), PARTITION_NAMES)
        readers |= {name: (f"{source}-0",) for name, (_, _, source) in PIPELINES.items()}

        def dues() -> list[Due]:
            return [Due(name, own, len(self.evidence.surveys) - 1, time.monotonic()) for name, own in readers.items()]

        def have_read_all() -> bool:
            return not any(unread(self.evidence, due) for due in dues())

        def idle() -> list[str]:
            return sorted(readers.keys() - {got.reader for got in self.evidence.deliveries[before:]})

        before = len(self.evidence.deliveries)
        try:
            self.advisor.wait_for_service(lambda: have_read_all() or not idle(), "every reader gets some record")
        except AssertionError as error:
            error.add_note(f"readers without a record: {', '.join(idle())}")
            raise
        # A reader that a log loss has moved far back reads all those records again. It gets more time while it does so.
        surveyed = texts_of(self.evidence.surveys[-1].logs)
        for _ in range(READING_WAITS_MAX):
            self.advisor.give_time(have_read_all)
            late = {due.reader for due in dues() if unread(self.evidence, due)}
            if not any(got.reader in late and got.text in surveyed for got in self.evidence.deliveries[before:]):
                break
            before = len(self.evidence.deliveries)
        self.evidence.dues += dues()

    def finish(self) -> None:
        """Let the queue finish its jobs, and read the dead letters, the schemas and the backups."""
        node, queue = self.nodes[0], f"/v3/clusters/-/share-groups/{QUEUE}"
        self.pause(WRITERS, *GROUPS)
        self.mirror.kill()

        def has_no_lag() -> bool:
            with node.client() as client:
                return client.get(queue).json().get("lag") == 0

        self.advisor.wait_for_service(has_no_lag, "the queue finishes its jobs")
        self.pause(QUEUE)
        dead_letters = LogReader(node, [f"dlq.{QUEUE}-0"])
        self.advisor.wait_for_service(dead_letters.read_on, "the dead letters can be read")
        self.evidence.dead_letters = texts_of(dead_letters.logs)
        self.evidence.schemas = self.shared.read_schemas(node)
        self.backups.verify()
