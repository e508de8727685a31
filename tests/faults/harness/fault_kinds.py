"""The kinds of faults: each is a context that injects a fault when it is entered, and has ended it when it is left.

`KINDS` maps the names for `scripts/faults --only` to them. Each gets a `Strike`: the cluster, the victim and random
numbers. After a fault no node stays down, no disk keeps failing and no link stays blocked. A killed node is started
without waiting for it, since L1 limits that time; a kind waits only for what its fault needs. Durable data is damaged
(`corruption`) on one victim only, alone, and only if all replicas were in sync.
"""

import contextlib
import errno
import random
import resource
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from tests.faults.harness import late_clocks, missed_trims
from tests.faults.harness.battlefield import Battlefield
from tests.faults.harness.checkers.history import Operation
from tests.faults.harness.clients import leaked_connections
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.clients.progress_clients import ProgressClients
from tests.faults.harness.cluster import HEALED_S, Deadline, Node
from tests.faults.harness.disks import power_failure, slow_disks
from tests.faults.harness.disks.corruption import corrupt
from tests.faults.harness.disks.preload import DATA, METADATA, FailingCalls
from tests.faults.harness.disks.store import store_down
from tests.faults.harness.network import bad_links, partial_partitions
from tests.faults.harness.wiped_voters import WITH_LEAVE
from tests.faults.operator import backups
from tests.faults.transactions.workload import TransactionWorkload
from tests.process_limits import prlimit
from tests.progress_checks.http_clients import Topics
from tests.progress_checks.standstills import PROGRESS_WITHIN_S
from tests.waiting import wait_until

CLOCK_JUMPS_MS = (-30 * 86_400_000, -3_600_000, -5_000, 5_000, 3_600_000, 30 * 86_400_000)
SLOW_SYNCS_S = (0.05, 2.0)
SPARE_DESCRIPTORS, CONNECTIONS = 4, 60
TRANSFER_S = 5.0
NOTHING, STORE = "nothing", "store"


@dataclass(slots=True)
class Strike:
    """One fault: its victim and its results. What it draws from `chance` may depend on the state of the cluster."""

    field: Battlefield
    topic: str
    victim: Node
    chance: random.Random
    history: list[Operation]
    """For what a kind itself reads of the topic."""
    counts: Counter[str] = field(default_factory=Counter)
    transactions: TransactionWorkload | None = None

    @property
    def topics(self) -> list[str]:
        return [self.topic] if self.transactions is None else [self.topic, self.transactions.topic]

    @property
    def others(self) -> list[Node]:
        return [node for node in self.field.nodes if node is not self.victim]

    def pause(self, longest_s: float) -> None:
        time.sleep(self.chance.uniform(0, longest_s))  # sleeps: how long it lasts is what the seed draws

    @property
    def calls(self) -> FailingCalls:
        """Only if there is a C compiler: see `needs_compiler`."""
        return self.field.calls[self.victim.node_id]

    @property
    def hits_a_leader(self) -> bool:
        """Whether the victim leads a partition of the topic, or the quorum."""
        if self.field.leads(self.victim, self.topic):
            return True
        with contextlib.suppress(AssertionError, NotSentError, DoubtfulError):
            return self.field.cluster.quorum_leader() is self.victim
        return False


Kind = Callable[[Strike], contextlib.AbstractContextManager[None]]


# --- processes -------------------------------------------------------------------------------------------------------


@contextlib.contextmanager
def kill(strike: Strike) -> Iterator[None]:
    """kill -9 of the victim; half of the time it restarts at once, before its session ends."""
    strike.victim.kill()
    if strike.chance.random() < 0.5:
        strike.field.start(strike.victim)
    yield
    strike.field.begin_dead()


@contextlib.contextmanager
def kill_all(strike: Strike) -> Iterator[None]:
    """kill -9 of all nodes at once; half of the time all are back at once."""
    for node in strike.field.nodes:
        node.signal(signal.SIGKILL)
    for node in strike.field.nodes:
        node.kill()
    if strike.chance.random() < 0.5:
        strike.field.begin_dead()
    yield
    strike.field.begin_dead()


@contextlib.contextmanager
def pause(strike: Strike) -> Iterator[None]:
    """SIGSTOP and SIGCONT: the process does not notice the pause."""
    strike.victim.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        strike.victim.signal(signal.SIGCONT)


@contextlib.contextmanager
def rolling_restart(strike: Strike) -> Iterator[None]:
    """Restart each node in turn, the next one when the last one is ready; its replicas may still be behind."""
    yield
    for node in strike.chance.sample(strike.field.nodes, len(strike.field.nodes)):
        strike.field.cluster.wait_ready()
        node.signal(signal.SIGTERM)
        wait_until(lambda node=node: not node.is_running(), f"node {node.node_id} stops when asked", timeout_s=60)
        strike.field.begin_dead()


def missed_trim(strike: Strike) -> contextlib.AbstractContextManager[None]:
    """The victim is down during a trim, and is elected as soon as it is in sync; no trimmed record may return (S36)."""
    return missed_trims.miss_trim(strike.field, strike.victim, strike.chance, strike.counts)


@contextlib.contextmanager
def descriptors(strike: Strike) -> Iterator[None]:
    """Open connections until the victim has no file descriptor left."""
    pid = strike.victim.pid
    before = prlimit(pid, resource.RLIMIT_NOFILE)
    with contextlib.ExitStack() as connections:
        in_use = len(list(Path(f"/proc/{pid}/fd").iterdir()))
        prlimit(pid, resource.RLIMIT_NOFILE, (in_use + SPARE_DESCRIPTORS, before[1]))
        for _ in range(CONNECTIONS):
            with contextlib.suppress(OSError):
                one = socket.create_connection((strike.victim.host, strike.victim.port), timeout=1)
                connections.enter_context(contextlib.closing(one))
        try:
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                prlimit(pid, resource.RLIMIT_NOFILE, before)


# --- network ---------------------------------------------------------------------------------------------------------


@contextlib.contextmanager
def partition(strike: Strike) -> Iterator[None]:
    """Block the victim's links to all nodes or one, in one or both directions; data arrives late or never."""
    victim = strike.victim.node_id
    others = [node.node_id for node in strike.others]
    if strike.chance.random() < 0.3:
        others = [strike.chance.choice(others)]
    to, back = {(victim, other) for other in others}, {(other, victim) for other in others}
    blocked = strike.chance.choice((to | back, to | back, to, back))
    strike.counts["asymmetric" if len(blocked) == len(others) else "symmetric"] += 1
    strike.field.network.block(blocked)
    try:
        yield
    finally:
        if strike.chance.random() < 0.5:
            strike.field.network.reset(to | back)
        strike.field.network.heal()


@contextlib.contextmanager
def reject(strike: Strike) -> Iterator[None]:
    """The victim's links refuse connections, in one direction or in both, so that a living node seems dead."""
    victim = strike.victim.node_id
    towards = {(node.node_id, victim) for node in strike.others}
    back = {(victim, source) for source, _ in towards}
    rejected = strike.chance.choice((towards | back, towards | back, towards, back))
    strike.counts["asymmetric" if len(rejected) == len(towards) else "symmetric"] += 1
    strike.field.network.reject(rejected)
    try:
        yield
    finally:
        strike.field.network.heal()


@contextlib.contextmanager
def blocked_port(strike: Strike) -> Iterator[None]:
    """Block one port of the victim for the other nodes, or that port of the others for the victim."""
    rejects = strike.chance.random() < 0.5
    strike.counts[partial_partitions.block_port(strike.field, strike.victim, strike.chance, rejects=rejects)] += 1
    try:
        yield
    finally:
        strike.field.network.heal()


@contextlib.contextmanager
def side_link(strike: Strike) -> Iterator[None]:
    """Block the link between two nodes that are not the controller."""
    partial_partitions.block_side_link(strike.field, strike.victim, strike.chance, rejects=strike.chance.random() < 0.5)
    try:
        yield
    finally:
        strike.field.network.heal()


@contextlib.contextmanager
def lasting_partition(strike: Strike) -> Iterator[None]:
    """A node is isolated, or a port or a link fails, for over 15 s; every kind of client must go on meanwhile (L6)."""
    field, chance, name = strike.field, strike.chance, f"progress-{strike.chance.randrange(2**32)}"
    topics = Topics(name, f"{name}-transactions", len(field.nodes))
    for topic in topics.plain, topics.transactional:
        field.cluster.kraft(
            "topic", "create", topic, "-cretention.ms=-1", "-r", "3", "-p", str(topics.partitions_count)
        )
    begin = chance.choice(
        (partial_partitions.isolate, partial_partitions.block_side_link, partial_partitions.block_port)
    )
    rejects = chance.random() < 0.5 or not field.network.drops_packets
    clients = ProgressClients(field.nodes, strike.victim, topics, chance)
    with clients.working():
        try:
            fault = f"{begin(field, strike.victim, chance, rejects=rejects)} ({'rejected' if rejects else 'dropped'})"
            time.sleep(PROGRESS_WITHIN_S + 1)  # sleeps: a shorter fault could stop no client for too long
            yield
            strike.counts[clients.check(fault)] += 1
        finally:
            field.network.heal()


@contextlib.contextmanager
def wrong_mtu(strike: Strike) -> Iterator[None]:
    """The victim's large packets vanish; large writes must go on within 20 s (L7)."""
    try:
        strike.counts[bad_links.narrow(strike.field, strike.victim, strike.chance)] += 1
        bad_links.write_large_batches(strike.others[0], strike.topic, strike.history)
        yield
        bad_links.wait_until_named(strike.others[0])
    finally:
        strike.field.network.heal()


@contextlib.contextmanager
def flapping_link(strike: Strike) -> Iterator[None]:
    """The victim's links are 4 s off and 4 s on, five times; it must stay out of the in-sync replicas (L1)."""
    bad_links.flap(strike.field, strike.victim, strike.topic, strike.chance, strike.history)
    yield


def leak(strike: Strike) -> contextlib.AbstractContextManager[None]:
    """Leaked connections fill all nodes, and the victim restarts; replication and probes must go on (L8)."""
    return leaked_connections.restart_among_full_nodes(strike.field, strike.victim)


@contextlib.contextmanager
def packet_loss(strike: Strike) -> Iterator[None]:
    """Lose 2, 10 or 30% of the packets between nodes, which are sent again."""
    strike.field.network.lose(strike.chance.choice((0.02, 0.1, 0.3)))
    try:
        yield
    finally:
        strike.field.network.heal()


@contextlib.contextmanager
def slow_network(strike: Strike) -> Iterator[None]:
    """Delay all data between nodes, or limit its rate."""
    strike.field.network.slow(strike.chance.choice((0.02, 0.1, 0.3)), strike.chance.choice((0.0, 50_000.0, 500_000.0)))
    try:
        yield
    finally:
        strike.field.network.heal()


# --- disks -----------------------------------------------------------------------------------------------------------


@contextlib.contextmanager
def disk_full(strike: Strike) -> Iterator[None]:
    """Fill the disk of the logs: free space shrinks, or writes fail, perhaps after a short one."""
    calls = strike.calls
    how = strike.chance.choice(("seen coming", "at a write", "both"))
    if how != "at a write":
        calls.report_full(DATA)
    if how != "seen coming":
        calls.fail_writes(DATA, errno.ENOSPC, short=strike.chance.random() < 0.5)
    try:
        yield
    finally:
        calls.heal()


@contextlib.contextmanager
def disk_error(strike: Strike) -> Iterator[None]:
    """EIO on writes, syncs or both, of the logs or of the metadata; then the node restarts with an intact disk."""
    calls = strike.calls
    area = strike.chance.choice((DATA, DATA, METADATA))
    which = strike.chance.choice(("writes", "syncs", "both"))
    if which != "syncs":
        calls.fail_writes(area, errno.EIO)
    if which != "writes":
        calls.fail_syncs(area, errno.EIO)
    strike.counts[f"{which} of the {'metadata' if area == METADATA else 'logs'}"] += 1
    try:
        yield
    finally:
        calls.heal()
        strike.victim.kill()
        strike.field.begin_dead()


@contextlib.contextmanager
def slow_disk(strike: Strike) -> Iterator[None]:
    """Delay every sync of the logs, of the metadata or of both."""
    calls = strike.calls
    delay_s = strike.chance.uniform(*SLOW_SYNCS_S)
    for area in strike.chance.choice(((DATA,), (METADATA,), (DATA, METADATA))):
        calls.delay_syncs(area, delay_s)
    try:
        yield
    finally:
        calls.heal()
    _end_long_wait(strike)


@contextlib.contextmanager
def dying_disk(strike: Strike) -> Iterator[None]:
    """Delay every sync until the victim has left the in-sync replicas; half of the time another node dies then."""
    calls, other = strike.calls, strike.chance.choice(strike.others)
    for area in strike.chance.choice(((DATA,), (DATA, METADATA))):
        calls.delay_syncs(area, slow_disks.SYNC_S)
    try:
        deadline = Deadline(slow_disks.LEFT_WITHIN_S)
        deadline.wait_until(lambda: slow_disks.has_left(strike.victim, asked=other), "the slow node has left (L4)")
        if strike.chance.random() < 0.5:
            other.kill()
        yield
    finally:
        calls.heal()
    strike.field.begin_dead()
    _end_long_wait(strike)


def _end_long_wait(strike: Strike) -> None:
    """Restart a victim whose wait for its return has grown, as the manual says, since L1 does not cover that wait."""
    is_slow = f"the disk of node {strike.victim.node_id} is slow"
    Deadline(HEALED_S).wait_until(lambda: is_slow not in slow_disks.health_text(strike.victim), "the syncs are fast")
    if slow_disks.waits_long(strike.victim):
        strike.victim.kill()
        strike.field.start(strike.victim)


def _fail_power(strike: Strike, nodes: list[Node]) -> None:
    for node in nodes:
        node.signal(signal.SIGKILL)
    for node in nodes:
        node.kill()
        journal, is_spared = strike.field.calls[node.node_id].journal, node is not strike.victim
        taken = power_failure.undo_unsynced(journal, node.directory, strike.chance, spares_segments=is_spared)
        strike.counts.update(taken.counts)


@contextlib.contextmanager
def power(strike: Strike) -> Iterator[None]:
    """The victim's power fails: unsynced data is lost."""
    _fail_power(strike, [strike.victim])
    yield
    strike.field.begin_dead()


@contextlib.contextmanager
def power_of_all(strike: Strike) -> Iterator[None]:
    """The power of all nodes fails at once."""
    _fail_power(strike, strike.field.nodes)
    yield
    strike.field.begin_dead()


@contextlib.contextmanager
def corruption(strike: Strike) -> Iterator[None]:
    """Change bytes in the stopped victim's files. It repairs what it can; a file that it refuses to start with is
    restored.

    Ends when the damage was found: the victim has started, or its file was restored, and it has led and served a
    partition with damaged records.
    """
    if strike.chance.random() < 0.5:
        strike.victim.kill()
    else:
        backups.stop(strike.victim)  # after a kill, the replay would mend the damage in the latest records
    damage = corrupt(strike.victim.directory, strike.chance.choice(strike.topics), strike.chance)
    strike.counts[damage.what] += 1
    strike.field.start(strike.victim)
    yield
    node = strike.victim
    wait_until(lambda: node.is_ready() or not node.is_running(), f"node {node.node_id} starts or says why not")
    if not node.is_running():
        strike.counts["refused to start"] += 1
        damage.take_back()
        strike.field.begin_dead()
    damage.close()
    if damage.kind in {"segment", "index", "epochs", "producers"}:
        _read_through(strike, damage.file)


def _read_through(strike: Strike, file: Path) -> None:
    """Make the victim lead the damaged partition, and read it there: no wrong record is served (S18)."""
    replica, to = file.parent.name.partition(".")[0], str(strike.victim.node_id)
    topic, _, partition = replica.rpartition("-")

    def leads() -> bool:
        with contextlib.suppress(AssertionError, subprocess.TimeoutExpired):
            strike.field.cluster.kraft("partition", "transfer-leader", replica, "--to", to, timeout_s=TRANSFER_S)
            return True
        return False

    within = Deadline(HEALED_S)
    strike.field.cluster.wait_ready(within)
    within.wait_until(leads, f"node {to} leads {replica} when asked to")
    if topic != strike.topic:
        strike.transactions.reread(strike.victim, Deadline(HEALED_S))
        strike.counts["transactions' partitions read through a damaged leader"] += 1
        return
    offset = 0
    with strike.victim.client() as client:
        while (polled := client.poll(topic, int(partition), offset)) is not None and polled.records:
            strike.history.append(polled)
            offset = polled.records[-1][0] + 1
            strike.counts["records read through a damaged leader"] += len(polled.records)


@contextlib.contextmanager
def store(strike: Strike) -> Iterator[None]:
    """With --tiered: the store fails for all nodes."""
    with store_down(strike.victim.directory.parent):
        yield


# --- clocks, and operators -------------------------------------------------------------------------------------------


@contextlib.contextmanager
def clock(strike: Strike) -> Iterator[None]:
    """The victim's wall clock jumps, perhaps twice; it is right again at the end."""
    calls = strike.calls
    calls.move_clock(strike.chance.choice(CLOCK_JUMPS_MS))
    if strike.chance.random() < 0.3:
        strike.pause(2)
        calls.move_clock(strike.chance.choice(CLOCK_JUMPS_MS))
    try:
        yield
    finally:
        calls.heal()


@contextlib.contextmanager
def clock_behind(strike: Strike) -> Iterator[None]:
    """The victim's wall clock is a month behind: it must give up its leaderships, and backdate no record."""
    victim, topic, other = strike.victim, strike.topic, strike.chance.choice(strike.others)
    start_offsets = late_clocks.end_offsets(other, topic)
    strike.calls.move_clock(-late_clocks.BEHIND_MS)
    try:
        deadline = Deadline(late_clocks.HANDED_OVER_WITHIN_S)
        deadline.wait_until(lambda: not strike.field.leads(victim, topic), "the wrong clock leads nothing (S20)")
        yield
        assert not strike.field.leads(victim, topic), "S20: a node with a wrong clock leads again"
    finally:
        strike.calls.heal()
    strike.counts["dates checked"] += late_clocks.check_dates(other, topic, start_offsets)


@contextlib.contextmanager
def growth(strike: Strike) -> Iterator[None]:
    """A broker joins, gets replicas of the topic, and is drained and removed again, while clients write."""
    cluster = strike.field.cluster
    before = sorted(cluster.nodes)
    try:
        with strike.field.network.newcomer(cluster) as newcomer:
            replicas = [newcomer, *strike.chance.sample(before, min(len(before), 2))]
            _move(strike, replicas)
            yield
    finally:
        _move(strike, before)


@contextlib.contextmanager
def voters(strike: Strike) -> Iterator[None]:
    """The victim loses its vote, is perhaps killed, and gets its vote back from the cluster."""
    cluster, count = strike.field.cluster, len(strike.field.nodes)
    cluster.kraft("quorum", "remove", str(strike.victim.node_id))
    if strike.chance.random() < 0.5:
        strike.victim.kill()
    try:
        yield
    finally:
        strike.field.start_dead()
        cluster.kraft("quorum", "keep", str(count))
    _wait_for_voters(strike, sorted(cluster.nodes))


@contextlib.contextmanager
def lost_node(strike: Strike) -> Iterator[None]:
    """The victim is lost with its disks. The cluster gives its vote and replicas to a new broker, by itself."""
    cluster, victim, asked = strike.field.cluster, strike.victim, strike.others[0]
    with strike.field.network.newcomer(cluster) as newcomer:
        victim.kill()
        for folder in ("data", "metadata"):
            shutil.rmtree(victim.directory / folder)
            (victim.directory / folder).mkdir()  # a new disk; power failures see no sync of the node's own folder
        _set_in_cluster(asked, "auto.replica.moves.max.disk.percent", 100)  # the machine's own disk may be crowded
        _set_in_cluster(asked, "broker.lost.after.ms", 1000)
        yield
        _wait_for_voters(strike, sorted({*cluster.nodes, newcomer} - {victim.node_id}))
        path = f"/v3/clusters/-/brokers/{victim.node_id}"
        wait_until(lambda: not asked.ask(path)["replicas_count"], "the lost replicas are restored", timeout_s=120)
        _set_in_cluster(asked, "broker.lost.after.ms", 900_000)
        victim.start(WITH_LEAVE)  # a new machine with the old id, to which the new broker is drained
        strike.field.network.know(strike.field.nodes)
        victim.wait_ready()
    _wait_for_voters(strike, sorted(cluster.nodes))


def _set_in_cluster(node: Node, name: str, value: int) -> None:
    def is_set() -> bool:
        with contextlib.suppress(NotSentError, DoubtfulError), node.client(timeout_s=30) as client:
            path = f"/v3/clusters/-/broker-configs/{name}"
            return client.request("PUT", path, b'{"value": "%d"}' % value).status == 204
        return False

    wait_until(is_set, f"{name} is changed")


def _wait_for_voters(strike: Strike, voter_ids: list[int]) -> None:
    def has_them() -> bool:
        return voter_ids == [voter["node_id"] for voter in strike.others[0].quorum()["voters"]]

    wait_until(has_them, f"the voters are {voter_ids}", timeout_s=HEALED_S)


def _move(strike: Strike, replicas: list[int]) -> None:
    for topic in strike.topics:
        strike.field.cluster.kraft("partition", "move", topic, "--to", ",".join(map(str, replicas)))


@contextlib.contextmanager
def nothing(_: Strike) -> Iterator[None]:
    """No fault: a violation here needs none."""
    yield


KINDS: dict[str, Kind] = {
    "kill": kill,
    "kill-all": kill_all,
    "pause": pause,
    "partition": partition,
    "reject": reject,
    "port": blocked_port,
    "side-link": side_link,
    "lasting-cut": lasting_partition,
    "wrong-mtu": wrong_mtu,
    "flapping": flapping_link,
    "leak": leak,
    "loss": packet_loss,
    "slow-network": slow_network,
    "disk-full": disk_full,
    "disk-error": disk_error,
    "slow-disk": slow_disk,
    "dying-disk": dying_disk,
    "power": power,
    "power-all": power_of_all,
    "corruption": corruption,
    STORE: store,
    "clock": clock,
    "clock-behind": clock_behind,
    "descriptors": descriptors,
    "rolling": rolling_restart,
    "missed-trim": missed_trim,
    "growth": growth,
    "voters": voters,
    "lost": lost_node,
    NOTHING: nothing,
}
ALONE = {
    "growth", "voters", "lost", "rolling", "corruption", "dying-disk", "clock-behind", "kill-all", "power-all",
    "side-link", "lasting-cut", "wrong-mtu", "flapping", "leak", "missed-trim", NOTHING,
}  # fmt: skip
"""Not combined with another kind: they need the other nodes intact, or hit them all."""
KILLING = {"kill", "power", "disk-error", "pause", "descriptors"}
"""At most one of these at a time, since each stops the victim's process."""


def choose(names: list[str], chance: random.Random) -> list[str]:
    """Draw the kinds of the next cycle: mostly one, sometimes two or three for the same victim."""
    first = chance.choice(names)
    chosen = [first]
    if first in ALONE:
        return chosen
    for name in chance.sample(names, min(len(names), chance.choice((0, 0, 1, 2)))):
        is_second = name in KILLING and KILLING & set(chosen)
        if name not in chosen and name not in ALONE and not is_second:
            chosen.append(name)
    return chosen


def draw_victim(field: Battlefield, topic: str, partitions: int, chance: random.Random) -> Node:
    """Draw any node, the leader of a partition, or the leader of the quorum.

    The numbers drawn do not depend on which node leads.
    """
    kind = chance.choice(("any", "leader", "controller"))
    drawn, partition = chance.choice(field.nodes), chance.randrange(partitions)
    with contextlib.suppress(AssertionError, NotSentError, DoubtfulError):
        if kind == "leader":
            return field.cluster.leader_of(topic, partition)
        if kind == "controller":
            return field.cluster.quorum_leader()
    return drawn


def needs_compiler(name: str) -> bool:
    return name in {"disk-full", "disk-error", "slow-disk", "dying-disk", "power", "power-all", "clock", "clock-behind"}


assert sys.platform == "linux", "SIGSTOP, /proc and prlimit are as Linux has them"
