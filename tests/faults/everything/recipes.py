"""The manual's recipes as the operator does them, while the applications go on.

Each begins in a well cluster, and ends when its nodes run again. What health advises then is the advisor's work.
"""

import contextlib
import functools
import re
import shutil
import signal
import time
from collections.abc import Callable, Iterator
from uuid import uuid4

from kraft_log import Client, Unavailable
from tests.faults.everything import commands
from tests.faults.everything.advisor import REFUSED
from tests.faults.everything.clients import OPEN, QUEUE, Group
from tests.faults.everything.damage import bit_rot
from tests.faults.everything.evidence import EVENTS, STATE, TOPICS
from tests.faults.everything.followers import frozen_follower
from tests.faults.everything.lasting_producers import LastingProducers
from tests.faults.everything.overload import flood
from tests.faults.everything.power import lost_redo_log, power_failure
from tests.faults.everything.proxies import faulty_proxy
from tests.faults.everything.replicas import compacted_election, compacted_recovery
from tests.faults.everything.slow_links import slow_link
from tests.faults.everything.world import AHEAD, AWAKE, GROUPS, PROTOCOLS, World
from tests.faults.harness.battlefield import calls_can_fail
from tests.faults.harness.checkers.history import Outcome, Send
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.disks import slow_disks
from tests.faults.harness.disks.preload import DATA, METADATA, FailingCalls
from tests.faults.harness.disks.store import store_down
from tests.faults.harness.network.links import Links
from tests.faults.operator import backups
from tests.faults.transactions.history import Write
from tests.faults.transactions.kafka_requests import KafkaRequests, StepError
from tests.faults.transactions.producers import LibrdkafkaProducer, ProducerContext
from tests.waiting import wait_until
from wire.identifiers import uuid_from_text, uuid_to_text

FORMAT = ("--format",)
FULL_DISK = "\nlog.dir.reserved.bytes=900000000000000\n"
"""A reserve that no disk has: the node takes no records, but still the commits of groups."""


def _write_a_while(world: World) -> None:
    """The store gets some records, and the disks some more, which the groups read and commit."""
    world.go_on()
    world.advisor.run("backup")
    world.go_on()
    world.wait_well()
    time.sleep(2)  # sleeps: the groups commit every second


def _have_a_copy(world: World) -> None:
    if not world.copy:
        world.copy_directories()
    _write_a_while(world)


@contextlib.contextmanager
def _configured(node: Node, change: Callable[[str], str]) -> Iterator[None]:
    """The node's next starts read a changed file."""
    settings = node.config_file.read_text()
    node.config_file.write_text(change(settings))
    yield
    node.config_file.write_text(settings)


# --- the recipes of docs/operate/troubleshooting.md, and docs/operate/growth.md ---------------------------------------


def killed(world: World) -> None:
    """One machine or all die, and start again."""
    victims = world.chance.choice((world.nodes, [world.chance.choice(world.nodes)]))
    world.pause(AHEAD)
    world.advisor.down.update(victims)
    for node in victims:
        node.kill()
    if world.advisor.running:
        world.go_on()
    world.start(*victims)


def rejecting_link(world: World) -> None:
    """A node's links refuse connections, so that it is taken for dead while it lives; then those of another node."""
    # Nodes read their addresses when they start, so the proxies come and go with a restart.
    world.stop(*world.nodes, may_kill=False)
    with contextlib.ExitStack() as stack:
        for node in world.nodes:
            stack.enter_context(_configured(node, str))
        links = stack.enter_context(contextlib.closing(Links(world.cluster, world.chance.randrange(1 << 30))))
        world.start(*world.nodes)
        links.know(world.nodes)
        world.resume(AHEAD)
        for victim, is_both_ways in zip(world.chance.sample(world.nodes, 2), (True, False), strict=True):
            world.wait_well()
            towards = {(node.node_id, victim.node_id) for node in world.nodes if node is not victim}
            links.reject(towards | {(target, source) for source, target in towards if is_both_ways})
            time.sleep(world.chance.uniform(1, 6))  # sleeps: how long it lasts is what the seed draws
            links.heal()
            world.go_on()
        # All advertised addresses go with the proxies, and librdkafka does not always return to its bootstrap servers.
        with world.applications_stopped():
            world.stop(*world.nodes, may_kill=False)
            stack.close()
            world.start(*world.nodes)


def new_disk(world: World) -> None:
    """A node gets an empty disk."""
    world.stop(node := world.chance.choice(world.nodes))
    with world.removing():
        backups.wipe(node)
    world.go_on()
    world.start(node, options=FORMAT)


def slow_disk(world: World) -> None:
    """A node's syncs take 1.5 s until the others go on without it, and a backup runs meanwhile."""
    if not calls_can_fail():
        world.evidence.counts["slow disks left out for lack of a C compiler"] += 1
        return
    slow, other = world.chance.sample(world.nodes, 2)
    with contextlib.closing(FailingCalls(slow.directory)) as calls:
        world.stop(slow)
        usual, slow.environment = slow.environment, {**slow.environment, **calls.environment()}
        world.start(slow)
        slow.environment = usual
        world.wait_well()
        world.advisor.run("partition", "transfer-leader", "--preferred")
        for area in world.chance.choice(((DATA,), (DATA, METADATA))):
            calls.delay_syncs(area, slow_disks.SYNC_S)
        try:
            world.advisor.wait(lambda: slow_disks.has_left(slow, asked=other), "the slow node has left (L4)")
            world.go_on()
            world.advisor.run("backup")
        finally:
            calls.heal()


def lost_majority(world: World) -> None:
    """Two of three nodes are lost while the third lags, and return after the recovery, with their disks or without."""
    survivor, *lost = world.chance.sample(world.nodes, len(world.nodes))
    world.stop(survivor)
    with _configured(survivor, lambda settings: settings + FULL_DISK):
        if world.chance.random() < 0.7:
            world.start(survivor)
            world.advisor.wait(lambda: _has_the_commits(world, survivor), "the survivor has the groups' commits")
        world.resume(AHEAD)
        world.go_on()
        time.sleep(2)  # sleeps: the groups commit every second
        world.pause(AHEAD)
        world.advisor.down.update(world.nodes)
        for node in (*lost, survivor):
            node.kill()
    world.start(survivor)
    world.advisor.facts.add("nodes are lost")
    world.wait_ready()
    world.advisor.facts.clear()
    _require_a_group_to_read(world)
    if world.chance.random() < 0.5:
        with world.removing():
            for node in lost:
                backups.wipe(node)
    world.start(*lost, options=FORMAT)


def _has_the_commits(world: World, node: Node) -> bool:
    if not node.is_ready():
        return False
    rows = node.ask("/v3/clusters/-/partitions?topic=__consumer_offsets")["data"]
    return all(node.node_id in row["in_sync_replica_ids"] for row in rows)


def _require_a_group_to_read(world: World) -> None:
    """The manual promises that consumers go on at once, before any other node is there."""
    name = f"newcomer-{next(world.shared.numbers)}"
    group = Group(world.shared, name, world.chance.choice(PROTOCOLS), world.chance)
    try:
        world.advisor.wait_for_service(lambda: world.shared.got[name], "a group reads at the survivor")
    except BaseException:
        group.abandon()
        raise
    group.stop()


def lost_directories(world: World) -> None:
    """Two nodes lose their log directories while the third is down, so only an unclean election helps."""
    lagging, *others = world.chance.sample(world.nodes, len(world.nodes))
    world.stop(lagging)
    world.resume(AHEAD)
    world.go_on()
    time.sleep(2)  # sleeps: the groups commit every second
    world.stop(*others)
    with world.removing():
        for node in others:
            shutil.rmtree(node.directory / "data")
            (node.directory / "data").mkdir()
    world.start(*world.nodes)


def second_quorum(world: World) -> None:
    """A node whose file names only itself as a voter gets an empty disk, and starts while the others stand still."""
    node, *others = world.chance.sample(world.nodes, len(world.nodes))
    world.stop(node)
    with world.removing():
        backups.wipe(node)
    world.go_on()
    alone = rf"(?m)^(controller.quorum.voters=).*?({node.node_id}@[^,\n]*).*$"
    with _configured(node, lambda settings: re.sub(alone, r"\1\2", settings)):
        for other in others:
            other.signal(signal.SIGSTOP)
        world.start(node, options=FORMAT)
        node.wait_ready()
        for other in others:
            other.signal(signal.SIGCONT)
        wait_until(lambda: not node.is_ready(), f"node {node.node_id} stops serving as a second cluster")
        world.wait_well()


# --- docs/operate/directory-copies.md ---------------------------------------------------------------------------------


def restore_everything(world: World) -> None:
    """All directories go back to their copy, and clients write before the store is taken over."""
    _have_a_copy(world)
    # The manual says to restart all consumers, since such a cluster does not know that it was ever further.
    world.pause(*GROUPS)
    with world.destructive("restore everything"):
        world.stop(*world.nodes)
        with world.removing(is_total=True, needs_notice=False):
            world.put_back(world.nodes, "data", "metadata")
    world.start(*world.nodes)
    world.resume(*AWAKE)
    if world.is_copy_before_store:
        # Such a cluster knows of no store, so its health can't advise the take-over. The manual does.
        world.wait_ready()
        world.wait_well()
        world.go_on()
        world.advisor.take_over(world.store)


def restore_data(world: World) -> None:
    """One node's data goes back to its copy."""
    _have_a_copy(world)
    world.stop(node := world.chance.choice(world.nodes))
    with world.removing():
        world.put_back([node], "data")
    world.start(node)


def restore_metadata(world: World) -> None:
    """The metadata of all nodes goes back to its copy, which may be older than the store."""
    _have_a_copy(world)
    world.stop(*world.nodes)
    world.put_back(world.nodes, "metadata")
    world.start(*world.nodes)


def restore_two(world: World) -> None:
    """Two of three machines go back to their copies."""
    _have_a_copy(world)
    # The restored nodes serve their copy until the survivor has reached them.
    with world.destructive("restore two of three machines"):
        world.stop(*world.nodes)
        with world.removing():
            world.put_back(world.chance.sample(world.nodes, 2), "data", "metadata")
        world.start(*world.nodes)
        world.wait_ready()


def moved(world: World) -> None:
    """All directories are replaced by exact copies, as in a move to other disks."""
    world.stop(*world.nodes, may_kill=False)
    for node in world.nodes:
        old = node.directory.rename(node.directory.with_name(f"old-{node.node_id}"))
        shutil.copytree(old, node.directory)
        shutil.rmtree(old)
    world.start(*world.nodes)


def drill(world: World) -> None:
    """While the cluster is stopped, a copy of its directories runs with the same store, and deletes a topic."""
    with world.applications_stopped():
        world.stop(*world.nodes, may_kill=False)
        folders = {node: backups.copy(node, world.cluster.directory / f"drill-{node.node_id}") for node in world.nodes}
        copies = [Node(node.node_id, folder, node.port, node.pid) for node, folder in folders.items()]
        try:
            for copy in copies:
                copy.start()
            for copy in copies:
                copy.wait_ready()
            for words in (("topic", "delete", world.chance.choice(TOPICS)), *[("backup", "--timeout", "5")] * 3):
                commands.run(world.cluster.servers, *words, journal=world.advisor.journal)
        finally:
            for copy in copies:
                copy.kill()
                shutil.rmtree(copy.directory)
        world.start(*world.nodes)


# --- docs/operate/backup.md and docs/operate/restore.md ---------------------------------------------------------------


def restore_topic(world: World) -> None:
    """A topic is deleted and restored from a backup; a backup is made of it while it may be half restored."""
    topic = world.chance.choice(TOPICS)
    world.backups.complete()
    world.go_on()
    world.delete_topics(topic)
    restore = ("restore", str(world.backups.url), "--topics", topic, "--checkpoint", str(world.backups.newest))
    with world.destructive("restore a topic"):
        if not world.advisor.run(*restore, may_be_interrupted=True).is_done:
            world.wait_ready()
            world.backups.attempt_while_restoring(topic)
            world.advisor.complete(*restore, was_interrupted=True)
    world.store_topics()


def restore_beside_clients(world: World) -> None:
    """A topic is deleted and restored while idempotent producers and the queue's worker stay alive."""
    topic = world.chance.choice(TOPICS)
    with contextlib.closing(LastingProducers(world.shared, topic)) as producers:
        producers.write()
        world.backups.complete()
        producers.write()
        world.delete_topics(topic, keeps_worker=True)
        restore = ("restore", str(world.backups.url), "--topics", topic, "--checkpoint", str(world.backups.newest))
        with world.destructive("restore a topic"):
            first = world.advisor.run(*restore)
            assert f"kraft group seek {QUEUE} " in first.errors, f"the queue is in use, but: {first}"
            producers.write()
            world.pause(QUEUE)
            # The repeat refuses if the worker has run all jobs of the checkpoint again, so that nothing is left to do.
            world.advisor.wait(
                lambda: world.advisor.run(*restore).code in {0, REFUSED}, "a repeat finishes the restore"
            )
        producers.write()
    world.store_topics()


def keep_backups(world: World) -> None:
    """`kraft backup --keep` deletes older checkpoints, after a file of the backup was lost."""
    world.backups.complete()
    world.backups.lose_a_file(world.chance)
    for _ in range(2):
        world.go_on()
        world.backups.complete()
    world.go_on()
    world.backups.keep(2)


def twin(world: World) -> None:
    """While the cluster is stopped, an empty one with the same id and store has a node's port and runs the backup."""
    given, replaced = world.chance.sample(world.nodes, 2)
    world.backups.verify()  # the twin may delete all but the last checkpoint
    world.backups.complete()
    world.wait_ready()  # a node may have been killed during the backup, and a new client does not wait for it
    nightly = ("backup", str(world.backups.url), "--keep", "1")
    with world.applications_stopped(), Client(f"{given.host}:{given.port}", timeout_s=10) as client:
        client.api.list_topics()  # it learns the other nodes
        world.stop(*world.nodes)
        with _running_twin(world, replaced) as node:

            def run(*words: str) -> commands.Result:
                return commands.run(f"{node.host}:{node.port}", *words, journal=world.advisor.journal)

            assert run("topic", "create", *TOPICS).code == 0
            with contextlib.suppress(Unavailable):
                receipt = client.send(EVENTS, "stray")
                raise AssertionError(f"the twin has acknowledged a record of the stopped cluster: {receipt} (N1)")
            assert (refused := run(*nightly)).code == 4, f"the twin's backup is not refused: {refused} (R8)"
            # An operator overrules the refusal by mistake. The checker restores the cluster's last checkpoint later.
            for options in (("--take-over",), ()):
                assert (result := run(*nightly, *options)).code == 0, str(result)
        world.start(*world.nodes)
        world.wait_ready()
    world.wait_well()
    assert (refused := world.backups.attempt()).code == 4, f"the twin's URL is not refused: {refused} (R8)"
    world.backups.complete("--take-over")


@contextlib.contextmanager
def _running_twin(world: World, replaced: Node) -> Iterator[Node]:
    """A cluster of one node that is formed from the id, the store and the HTTP port in the file of `replaced`."""
    other = Cluster(world.cluster.directory / "twin", 1, [f"remote.storage.url={world.store}"])
    try:
        backups.stop(node := other[1])
        backups.wipe(node)
        taken = r"(?m)^(?:cluster\.id|(?:advertised\.)?http\.listeners)=.*\n"
        own = re.sub(taken, "", node.config_file.read_text())
        node.config_file.write_text(own + "".join(re.findall(taken, replaced.config_file.read_text())))
        node.port = replaced.port
        node.start(*FORMAT)
        node.wait_ready()
        yield node
    finally:
        other.close()
    shutil.rmtree(other.directory)


def open_transaction(world: World) -> None:
    """A backup runs while a transaction is open, with committed records behind it."""
    topic, began_s = world.chance.choice(TOPICS), time.monotonic()
    serialize = functools.partial(world.shared.serialize, topic)
    (text,) = world.shared.new_texts(OPEN, 1)
    with contextlib.closing(KafkaRequests(world.nodes)) as requests, contextlib.suppress(StepError):
        context = ProducerContext(world.cluster.kafka_servers, requests, topic, topic, world.chance, serialize)
        producer = LibrdkafkaProducer(context, "long transaction", 45)
        world.evidence.sends.append(Send(f"{topic}-0", (text,), began_s, began_s, Outcome.REFUSED))
        producer.begin()
        producer.write([Write(0, text)])
        world.go_on()
        world.backups.attempt("--wait", "2s")
        producer.end(commits=False)
    world.backups.complete()


# --- docs/operate/store-failures.md and docs/operate/take-over.md -----------------------------------------------------


def failing_store(world: World) -> None:
    """The store fails until health says so, and a node restarts meanwhile."""
    with store_down(world.cluster.directory):
        world.go_on()
        world.advisor.wait_for_service(
            lambda: not world.advisor.is_well, "the uploads go on, or health names the store"
        )
        world.stop(node := world.chance.choice(world.nodes))
        world.start(node)
        world.go_on()


def lost_object(world: World) -> None:
    """The store loses a file of the compacted topic, which the disks still have."""
    with world.nodes[0].client() as client:
        folder = world.store / "topics" / uuid_from_text(client.topics()[STATE]).hex
    world.chance.choice(sorted(folder.glob("*/*"))).unlink(missing_ok=True)

    def is_whole() -> bool:
        return world.advisor.run("backup").code == 0 == world.advisor.run("restore", str(world.store), "--dry-run").code

    world.advisor.wait_for_service(is_whole, "the store has all files of its newest checkpoint again")


def lost_cluster(world: World) -> None:
    """All disks are lost, and a new cluster at the same addresses takes the store over."""
    _write_a_while(world)
    world.backups.begin_new_url()
    with world.applications_stopped():
        world.stop(*world.nodes)
        new_id = f"cluster.id={uuid_to_text(uuid4())}"
        with world.removing(is_total=True, needs_notice=False):
            for node in world.nodes:
                backups.wipe(node)
                node.config_file.write_text(re.sub(r"(?m)^cluster.id=.*$", new_id, node.config_file.read_text()))
        world.copy = {}
        world.start(*world.nodes, options=FORMAT)
        world.wait_ready()
        world.advisor.complete("restore", str(world.store), "--take-over", may_be_interrupted=True)


def rehearsal(world: World) -> None:
    """While the cluster is stopped, another one takes its store over for a rehearsal."""
    _write_a_while(world)
    world.stop(*world.nodes, may_kill=False)
    other = Cluster(world.cluster.directory / "rehearsal", 1, [f"remote.storage.url={world.store}"])
    try:
        words = "restore", str(world.store), "--take-over", "-r", "1"
        result = commands.run(other.servers, *words, journal=world.cluster.directory / "operator.log")
        assert result.is_done, result
    finally:
        other.close()
    shutil.rmtree(other.directory)
    world.start(*world.nodes)
    world.advisor.facts.add("a rehearsal took the store")


RECIPES: dict[str, Callable[[World], None]] = {
    recipe.__name__.replace("_", "-"): recipe
    for recipe in (
        *(killed, rejecting_link, new_disk, slow_disk, lost_majority, lost_directories, second_quorum),
        *(frozen_follower, faulty_proxy, power_failure, lost_redo_log, flood, slow_link),
        *(restore_everything, restore_data, restore_metadata, restore_two, moved, drill),
        *(restore_topic, restore_beside_clients, keep_backups, twin, open_transaction),
        *(compacted_recovery, compacted_election, bit_rot),
        *(failing_store, lost_object, lost_cluster, rehearsal),
    )
}
