"""Injects faults into a simulated cluster, drawn from the seed, within the limits of the promises.

Except when all nodes fail at once, a majority of the voters keeps running; a disk is lost only while another replica
has all its data. Each fault has a name, an end and a number by which a run can omit it (`--without`). Each draws from
its own seed, so omitting one does not change the others.

Random faults seldom hit the critical moments of replication. So some faults are aimed: when a run reaches one of
`POINTS`, a node involved may fail. Each run draws how often.
"""

import contextlib
import errno
from collections import Counter
from collections.abc import Callable, Collection
from contextvars import Context
from random import Random
from typing import TYPE_CHECKING

from broker.errors import OutcomeUnknownError
from broker.record_deletion import delete_records
from broker.replication.replica import Replica
from metadata.requests import DeleteTopicRequest, PartitionReassignment, ReassignPartitionsRequest
from tests.simulation.harness.checkers.watch import TOPIC, Key
from tests.simulation.harness.faults import partial_partitions, refusals
from tests.simulation.harness.machines.machine import Countdown
from wire.errors import RefusedError
from wire.identifiers import uuid_to_text

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster
    from tests.simulation.harness.machines.virtual_loop import OsProcess

FAILING = (
    ("fdatasync", ".log"), ("fdatasync", ".log"), ("fdatasync", ".log"), ("pwrite", ".log"), ("pwrite", "checkpoint"),
    ("rename", ""), ("rename", ".log"), ("fsync_directory", ""), ("truncate", ".log"),
    ("fdatasync", "redo-log"),
)  # fmt: skip
DEADLY = ("", "", "", "checkpoint", "checkpoint", ".log", ".snapshot", ".deleted", "redo-log", "redo-log")
"""Processes die in writes to files with these parts in their path."""
DERIVED = (".index", ".timeindex", ".snapshot", ".txnindex")
TOO_LITTLE_BYTES = 32 << 20
"""Free space that accepts writes, but must be left to the metadata journal (`log.dir.reserved.bytes`)."""
SLOW_SYNC_S = (0.05, 0.4)
TOPIC_STAYS = 0.8
"""The share of deletions that are skipped, since a deleted topic is checked no more."""

POINTS = (
    "wants change",  # the controller has accepted a leader's change of the in-sync replicas, but not committed it
    "joins",
    "leaves",
    "elected",
    "leads",  # a process has become leader
    "truncates",
    "syncs",
)
SELDOM = {"syncs": 0.01}
"""Frequent points, and the share of them at which a fault is considered."""
DIRECTED = (0.0, 0.05, 0.2)
STRIKE_S = (0.0, 0.0, 0.0005, 0.005, 0.05)
"""The delay between a point and its fault."""
REJECTING_SHARE = 0.6
"""The share of runs that have links which reject, on top of their other faults."""
REJECTS_S = (0.05, 0.4, 0.9, 0.9, 2.5)
PARTIAL_PARTITIONS_SHARE = 0.3
"""The share of runs that have blocked ports and links beside the controller, on top of their other faults."""
PARTIAL_PARTITION_S = (0.4, 2.0, 3.5, 6.0)


class Nemesis:
    rejecting_share = REJECTING_SHARE
    partial_partitions_share = PARTIAL_PARTITIONS_SHARE
    blockable_ports: tuple[str, ...] = ("kafka",)

    def __init__(self, cluster: "SimulatedCluster", *, without: frozenset[str] = frozenset()) -> None:
        self.cluster = cluster
        self.rng = Random(f"{cluster.seed} nemesis")
        self.fault_counts: Counter[str] = Counter()
        self.log: list[str] = []
        self.names: list[str] = []
        """The names of all injected faults, for `without`."""
        self.is_over = True
        self._without = without
        self._times = Random(f"{cluster.seed} times of faults")
        self._directed = self._times.choice(DIRECTED)
        self._seldom = Random(f"{cluster.seed} seldom")
        self._shares = SELDOM
        self._points: Counter[str] = Counter()
        self._number = 0
        self._rejections = Random(f"{cluster.seed} rejections")
        self._rejections_count = 0
        self._partial_partitions = Random(f"{cluster.seed} partial cuts")
        self._partial_partitions_count = 0
        self.stubborn_client = refusals.StubbornClient(cluster)
        self._faults: dict[str, Callable[[], str | None]] = {
            "kill": self._kill,
            "kill leader": self._kill_leader,
            "reboot": self._reboot,
            "power cut": self._fail_power,
            "power cut of all": self._fail_power_of_all,
            "death in a write": self._die_in_a_write,
            "pause": self._pause,
            "cut link": self._block_link,
            "cut from controller": self._block_controller_link,
            "isolate": self._isolate,
            "slow network": self._slow_network,
            "reset connections": self._reset_connections,
            "slow disk": self._slow_disk,
            "disk error": self._fail_disk,
            "unreadable disk": self._fail_read,
            "short write": self._shorten_write,
            "disk full": self._fill_disk,
            "lost disk": self._lose_disk,
            "damaged index": self._damage_index,
            "bit rot": self._rot,
            "controller": self._replace_controller,
            "delete records": self._delete_records,
            "move": self._move,
            "delete topic": self._delete_topic,
            "clock": self._jump_clock,
            "last pair": self._strike_pair,
        }
        cluster.watch.on_point = self._at_point
        cluster.may_damage = self._may_damage

    def begin(self) -> None:
        self.is_over = False
        self._later(self._times.uniform(0.2, 1.0), self._strike)
        if self._rejections.random() < self.rejecting_share:
            self._later(self._rejections.uniform(0.2, 2.5), self._strike_with_rejection)
        if self._partial_partitions.random() < self.partial_partitions_share:
            self._later(self._partial_partitions.uniform(0.2, 2.5), self._strike_with_partial_partition)

    def stop(self) -> None:
        self.is_over = True

    def _later(self, delay_s: float, event: Callable[[], object]) -> None:
        self.cluster.loop.call_later(delay_s, lambda: None if self.is_over else event(), context=Context())

    def _strike(self) -> None:
        self._number += 1
        name = str(self._number)
        kind = Random(f"{self.cluster.seed} fault {name}").choice(list(self._faults))
        self._commit(name, kind, self._faults[kind])
        self._later(self._times.uniform(0.1, 1.0), self._strike)

    def _commit(self, name: str, kind: str, fault: Callable[[], str | None]) -> None:
        if name in self._without:
            return
        self.rng = Random(f"{self.cluster.seed} what {name}")
        what = fault()
        if what is not None:
            self.note(name, kind, what)

    def note(self, name: str, kind: str, what: str) -> None:
        self.fault_counts[kind] += 1
        self.names.append(name)
        self.log.append(f"{self.cluster.loop.time():9.4f} fault {name}: {kind} {what}")

    # ---- directed

    def _at_point(self, point: str, node_ids: Collection[int]) -> None:
        """Perhaps inject a fault into one of the nodes involved in a critical moment."""
        if self.is_over:
            return
        self._points[point] += 1
        if point in self._shares and self._seldom.random() >= self._shares[point]:
            return
        name = f"{point.replace(' ', '-')}-{self._points[point]}"
        rng = Random(f"{self.cluster.seed} fault {name}")
        if rng.random() < self._directed:
            victim = rng.choice(sorted(node_ids))
            for_s = rng.choice([0.001, 0.05, 1.2])
            if rng.random() < 0.25:  # in its next writes
                self._commit(name, point, lambda: self._die_in_next_write(victim, for_s))
                return
            how = rng.choice([self._kill_one, self._kill_one, self._fail_power_of, self._isolate_one, self._pause_one])
            self._later(rng.choice(STRIKE_S), lambda: self._commit(name, point, lambda: how(victim, for_s)))

    # ---- processes

    def _ready(self) -> list[int]:
        return [node_id for node_id, process in sorted(self.cluster.processes.items()) if process.is_ready]

    def _start_later(self, node_id: int, delay_s: float) -> None:
        self._later(delay_s, lambda: self.cluster.start(node_id))

    def _kill(self) -> str | None:
        return self._kill_one(self.rng.choice(self.cluster.node_ids), self.rng.choice([0.01, 0.2, 1.0, 3.0]))

    def _kill_one(self, node_id: int, down_s: float) -> str | None:
        if node_id not in self.cluster.processes:
            return None
        self.cluster.kill(node_id)
        self._start_later(node_id, down_s)
        return f"node {node_id} for {down_s} s"

    def _kill_leader(self) -> str | None:
        leaders = sorted({state.leader for state in self.cluster.states()} - {-1})
        return self._kill_one(self.rng.choice(leaders), self.rng.choice([0.01, 0.5, 2.0])) if leaders else None

    def _reboot(self) -> str | None:
        """Restart a process before its session ends."""
        return self._kill_one(self.rng.choice(self.cluster.node_ids), 0.001)

    def _fail_power(self) -> str | None:
        return self._fail_power_of(self.rng.choice(self.cluster.node_ids), self.rng.choice([0.05, 0.5, 2.5]))

    def _fail_power_of(self, node_id: int, down_s: float) -> str | None:
        if node_id not in self.cluster.processes:
            return None
        self.cluster.fail_power(node_id)
        self._start_later(node_id, down_s)
        return f"node {node_id} for {down_s} s"

    def _fail_power_of_all(self) -> str | None:
        if self.rng.random() < 0.7:
            return None
        for node_id in self.cluster.node_ids:
            self.cluster.fail_power(node_id)
            self._start_later(node_id, self.rng.uniform(0.05, 0.8))
        return ""

    def _die_in_a_write(self) -> str | None:
        """Kill a process between two disk calls or within one; half of the time during its start."""
        node_id, down_s = self.rng.choice(self.cluster.node_ids), self.rng.choice([0.01, 0.2, 1.0])
        if self.rng.random() < 0.5:
            return self._die_in_next_write(node_id, down_s)
        if self._kill_one(node_id, down_s) is None:
            return None
        countdown = self._countdown(node_id, down_s)
        self._later(down_s, lambda: setattr(self.cluster.machines[node_id].disk, "countdown", countdown))
        return f"node {node_id}, killed, in write {countdown.writes} to {countdown.path} of the next process"

    def _die_in_next_write(self, node_id: int, down_s: float) -> str | None:
        if node_id not in self.cluster.processes:
            return None
        self.cluster.machines[node_id].disk.countdown = countdown = self._countdown(node_id, down_s)
        return f"node {node_id} in write {countdown.writes} to {countdown.path}, for {down_s} s"

    def _countdown(self, node_id: int, down_s: float) -> Countdown:
        ends = self.rng.choice([self.cluster.kill, self.cluster.fail_power])
        writes = self.rng.randint(1, self.rng.choice([6, 40]))

        def die() -> None:
            self.log.append(f"{self.cluster.loop.time():9.4f} node {node_id} dies in a write: {ends.__name__}")
            ends(node_id)
            self._start_later(node_id, down_s)

        return Countdown(writes, self.rng.choice(DEADLY), die, Random(self.rng.random()))

    def _pause(self) -> str | None:
        return self._pause_one(self.rng.choice(self.cluster.node_ids), self.rng.choice([0.1, 0.6, 1.3, 2.5]))

    def _pause_one(self, node_id: int, for_s: float) -> str | None:
        if node_id not in self.cluster.processes:
            return None
        os_process: OsProcess = self.cluster.processes[node_id].os_process
        if os_process.is_stopped:
            return None
        os_process.stop()
        self._later(for_s, lambda: os_process.resume() if os_process.is_alive and os_process.is_stopped else None)
        return f"node {node_id} for {for_s} s"

    # ---- network

    def _block(self, source: int, target: int, for_s: float) -> None:
        network = self.cluster.network
        network.block(source, target)
        self._later(for_s, lambda: network.unblock(source, target))

    def _block_link(self) -> str:
        source, target = self.rng.sample(self.cluster.node_ids, 2)
        for_s = self.rng.choice([0.1, 0.7, 2.0, 3.5])
        self._block(source, target, for_s)
        if self.rng.random() < 0.5:
            self._block(target, source, for_s)
        return f"{source} to {target} for {for_s} s"

    def _block_controller_link(self) -> str | None:
        """Block only the link between a leader and the controller, for longer than the leader's session."""
        controller, partition = self.cluster.metadata.leader_id, self._led_elsewhere()
        if controller is None or partition is None:
            return None
        leader, for_s = self.cluster.states()[partition].leader, self.rng.choice([2.0, 3.0, 4.0])
        directions = [(leader, controller), (controller, leader)]
        for source, target in self.rng.choice([directions, directions, directions[:1], directions[1:]]):
            self._block(source, target, for_s)
        return f"{leader} from {controller} for {for_s} s"

    def _led_elsewhere(self) -> int | None:
        """A partition whose leader is not the controller."""
        others = {-1, self.cluster.metadata.leader_id}
        led = [index for index, state in enumerate(self.cluster.states()) if state.leader not in others]
        return self.rng.choice(led) if led else None

    def block_one_link(self) -> int | None:
        """Block a leader's link to the controller until the cluster is healed; returns its partition.

        None if the controller leads all partitions.
        """
        controller, partition = self.cluster.metadata.leader_id, self._led_elsewhere()
        if controller is None or partition is None:
            return None
        leader = self.cluster.states()[partition].leader
        self.cluster.network.block(leader, controller)
        self.cluster.network.block(controller, leader)
        self.log.append(f"{self.cluster.loop.time():9.4f} cut {leader} from {controller}, and nothing else")
        return partition

    def _isolate(self) -> str:
        return self._isolate_one(self.rng.choice(self.cluster.node_ids), self.rng.choice([0.3, 1.2, 3.0]))

    def _isolate_one(self, node_id: int, for_s: float) -> str:
        for other in self.cluster.node_ids:
            if other != node_id:
                self._block(node_id, other, for_s)
                self._block(other, node_id, for_s)
        return f"node {node_id} for {for_s} s"

    def _strike_with_rejection(self) -> None:
        self._rejections_count += 1
        links, for_s = refusals.draw_links(self.cluster, self._rejections), self._rejections.choice(REJECTS_S)
        self._commit(f"rejects-{self._rejections_count}", "rejecting link", lambda: self._reject(links, for_s))
        self._later(for_s + self._rejections.uniform(0.5, 4.0), self._strike_with_rejection)

    def _reject(self, links: list[refusals.Link], for_s: float) -> str:
        """A firewall rejects connections, so that living nodes seem dead."""
        refusals.reject(self.cluster, links)
        self.stubborn_client.begin()
        self._later(for_s, lambda: refusals.accept(self.cluster, links))
        return f"{links} for {for_s} s"

    def _strike_with_partial_partition(self) -> None:
        """Block one port of one node, or the link between two nodes that are not the controller."""
        self._partial_partitions_count += 1
        cluster, rng, name = self.cluster, self._partial_partitions, f"cuts-{self._partial_partitions_count}"
        for_s = rng.choice(PARTIAL_PARTITION_S)
        if rng.random() < 0.6:
            port = partial_partitions.draw_blocked_port(cluster, rng, self.blockable_ports)
            self._commit(name, "blocked port", lambda: self._partition_partly(port, for_s))
        elif (link := partial_partitions.draw_link_beside(cluster.controller_id, cluster, rng)) is not None:
            self._commit(name, "link beside the controller", lambda: self._partition_partly(link, for_s))
        self._later(for_s + rng.uniform(0.5, 4.0), self._strike_with_partial_partition)

    def _partition_partly(self, fault: partial_partitions.PartialPartition, for_s: float) -> str:
        fault.begin(self.cluster)
        self._later(for_s, lambda: fault.end(self.cluster))
        return f"{fault} for {for_s} s"

    def _slow_network(self) -> str:
        self.cluster.network.slowness = self.rng.choice([0.0, 0.01, 0.05])
        return f"{self.cluster.network.slowness:.0%}"

    def _reset_connections(self) -> str:
        """Reset connections as a firewall that restarts: data in transit is lost."""
        how_many = self.cluster.network.reset(self.rng, self.rng.choice([0.2, 0.6, 1.0]))
        return f"{how_many} connections"

    # ---- disks and clocks

    def _slow_disk(self) -> str:
        machine = self.cluster.machines[self.rng.choice(self.cluster.node_ids)]
        usual = machine.sync_s
        machine.sync_s = SLOW_SYNC_S
        self._later(self.rng.uniform(0.3, 2.5), lambda: setattr(machine, "sync_s", usual))
        return f"node {machine.address}"

    def _fail_disk(self) -> str | None:
        """S19: the directory goes offline, and the operator restarts the node."""
        node_id = self.rng.choice(self.cluster.node_ids)
        if node_id not in self.cluster.processes or not self._is_replaceable(node_id):
            return None
        operation, path = self.rng.choice(FAILING)
        self.cluster.machines[node_id].disk.fail(operation, errno.EIO, path=path)
        if operation == "fdatasync":
            self.cluster.watch.failing_syncs.add(node_id)
        ends = self.rng.choice([self._kill_one, self._fail_power_of])
        self._later(self.rng.uniform(0.3, 2.0), lambda: ends(node_id, 0.1))
        return f"node {node_id}, {operation} {path}"

    def _fail_read(self) -> str | None:
        """S18: an unreadable sector is damage. Only the first read fails."""
        node_id = self.rng.choice(self.cluster.node_ids)
        if not self._is_replaceable(node_id):
            return None
        self.cluster.machines[node_id].disk.fail("pread", errno.EIO, path=".log")
        self.cluster.watch.unreadable.add(node_id)
        return f"node {node_id}"

    def _shorten_write(self) -> str:
        """S19: the disk writes only a part of a batch."""
        node_id, size_bytes = self.rng.choice(self.cluster.node_ids), self.rng.randint(1, 80)
        self.cluster.machines[node_id].disk.shorten(size_bytes)
        return f"node {node_id}, {size_bytes} bytes"

    def _damage_index(self) -> str | None:
        """S18: indexes and snapshots are rebuilt from the records."""
        cluster, node_id = self.cluster, self.rng.choice(self.cluster.node_ids)
        files = [path for path in cluster.machines[node_id].disk.paths() if path.endswith(DERIVED)]
        if node_id not in cluster.processes or not files:
            return None
        cluster.kill(node_id)
        path = self.rng.choice(files)
        cluster.machines[node_id].disk.damage(path, self.rng)
        self._start_later(node_id, 0.05)
        return f"node {node_id}, {path}"

    def _fill_disk(self) -> str:
        """S19: either only writes fail, or the free space shrinks too."""
        machine = self.cluster.machines[self.rng.choice(self.cluster.node_ids)]
        if self.rng.random() < 0.5:
            machine.disk.fail("pwrite", errno.ENOSPC, path=".log", times=self.rng.randint(1, 5))
            return f"node {machine.address}, writes"
        machine.disk.free = self.rng.choice([0, TOO_LITTLE_BYTES, TOO_LITTLE_BYTES])
        self._later(self.rng.uniform(0.3, 2.0), lambda: setattr(machine.disk, "free", None))
        return f"node {machine.address}"

    def _lose_disk(self) -> str | None:
        node_id = self.rng.choice(self.cluster.node_ids)
        if self.rng.random() < 0.5 or not self._is_replaceable(node_id) or not self.cluster.metadata.all_count:
            return None
        self.cluster.replace_disk(node_id)
        self._start_later(node_id, self.rng.choice([0.01, 0.3, 2.0]))
        return f"node {node_id}"

    def _rot(self) -> str | None:
        """S18: flip a bit of synced data, in a file that is in use or read by the next process."""
        cluster, node_id = self.cluster, self.rng.choice(self.cluster.node_ids)
        keys = sorted(key for key in cluster.watch.partitions if self._is_there(key))
        if not keys or node_id not in cluster.processes or not self._is_replaceable(node_id):
            return None
        key, disk = self.rng.choice(keys), cluster.machines[node_id].disk
        folder = f"-{key[1]}.{uuid_to_text(key[0])}/"
        segments = [path for path in disk.paths(".log") if folder in path]
        if not segments:
            return None
        path = self.rng.choice([self.rng.choice(segments), segments[-1]])
        found = disk.rot(path, self.rng, is_last=path == segments[-1])
        if found is None:
            return None
        at, offsets = found
        cluster.watch.rotten(node_id, key, offsets)
        if self.rng.random() < 0.5:
            self._kill_one(node_id, 0.05)
        return f"node {node_id}, {path} at {at}, of {offsets}"

    def _is_there(self, key: Key) -> bool:
        """Whether the partition's topic exists."""
        return key in self.cluster.watch.partitions and self.cluster.watch.partitions[key].state is not None

    def _may_damage(self, node_id: int) -> bool:
        return not self.is_over and "bit rot" in self._faults and self._is_replaceable(node_id)

    def _is_replaceable(self, node_id: int) -> bool:
        """Whether another in-sync replica has all data of this node, and no other disk is damaged or about to fail."""
        cluster = self.cluster
        if any(machine.disk.will_fail for machine in cluster.machines.values() if machine.address != node_id):
            return False
        for checkers in cluster.watch.partitions.values():
            state = checkers.state
            if state is None or node_id not in (*state.replicas, *state.eligible_leader_replicas):
                continue
            if {*checkers.damaged, *checkers.torn} - {node_id}:
                return False
            others = [other for other in state.in_sync_replicas if other != node_id and self._is_sound(other)]
            if not any(checkers.matching(other) >= len(checkers.committed) for other in others):
                return False
        return True

    def _is_sound(self, node_id: int) -> bool:
        """Whether the node is registered, so that it stays in sync, and its disk is intact."""
        process = self.cluster.processes.get(node_id)
        if process is None or process.node is None or process.node.broker_epoch is None:
            return False
        return not process.has_damage and not self.cluster.machines[node_id].disk.will_fail

    def _jump_clock(self) -> str:
        machine = self.cluster.machines[self.rng.choice(self.cluster.node_ids)]
        machine.clock.wall_error_ms = self.rng.choice([0, -3_600_000, 3_600_000])
        self.cluster.watch.has_clock_jumped |= machine.clock.wall_error_ms != 0
        return f"node {machine.address} by {machine.clock.wall_error_ms} ms"

    # ---- the cluster

    def _replace_controller(self) -> str:
        self.cluster.metadata.elect()
        return f"now {self.cluster.metadata.leader_id}"

    def _delete_records(self) -> str | None:
        """Delete records by a trim or as retention does, so that followers must move their log start."""
        leading = [found for found in self.cluster.replicas() if found[1].is_leader]
        if not leading or self.rng.random() < 0.5:
            return None
        node_id, replica = self.rng.choice(leading)
        log = replica.log
        offset = self.rng.randint(log.log_start_offset, log.high_watermark)
        checkers = self.cluster.watch.of(log.key)
        checkers.deleted_to = max(checkers.deleted_to, offset)
        if self.rng.random() < 0.5:
            self.cluster.act_as(node_id, lambda: log.begin_trim(offset, lambda _: None))
        else:
            self._trim(node_id, replica, offset)
        return f"{replica.name} before {offset}"

    def _trim(self, node_id: int, replica: Replica, offset: int) -> None:
        """Begin what DeleteRecords does at a leader."""
        process = self.cluster.processes[node_id]
        node = process.node
        assert node is not None

        async def trim() -> None:
            with contextlib.suppress(RefusedError, OutcomeUnknownError):
                await delete_records(replica, offset, image=lambda: node.image, purgatory=node.purgatory, timeout_s=3)

        self.cluster.loop.create_task(trim(), context=process.os_process.context)

    def _move(self, name: str = TOPIC) -> str | None:
        cluster = self.cluster
        running, topic = self._ready(), cluster.watch.image.topic(name)
        if len(cluster.node_ids) == 3 or not running or topic is None:
            return None
        partition = self.rng.randrange(len(topic.partitions))
        replicas = None if self.rng.random() < 0.15 else tuple(self.rng.sample(cluster.node_ids, 3))
        one = PartitionReassignment(topic_id=topic.topic_id, partition=partition, replicas=replicas)
        cluster.ask(self.rng.choice(running), ReassignPartitionsRequest(assignments=(one,)))
        return f"{name}-{partition} to {replicas}"

    def _delete_topic(self, stays: float = TOPIC_STAYS) -> str | None:
        """S17: the topic is created again under its name, while clients and nodes still use the old id."""
        running, topic = self._ready(), self.cluster.topic
        if not running or topic is None or self.rng.random() < stays:
            return None
        self.cluster.ask(self.rng.choice(running), DeleteTopicRequest(topic_id=topic.topic_id))
        return str(topic.topic_id)

    def _strike_pair(self) -> str | None:
        """One of the last two in-sync replicas loses power for a moment, while the other one is disconnected."""
        pairs = [state.in_sync_replicas for state in self.cluster.states() if len(state.in_sync_replicas) == 2]
        if not pairs:
            return None
        first, second = self.rng.sample(self.rng.choice(pairs), 2)
        self.cluster.fail_power(first)
        self._start_later(first, 0.02)
        for other in self.cluster.node_ids:
            if other != second:
                self._block(second, other, 1.5)
                self._block(other, second, 1.5)
        return f"{first}, {second}"
