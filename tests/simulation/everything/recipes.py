"""The recipes of the manual for a bad day, each with the accident that calls for it.

A recipe does by hand only what the manual says to do with files and machines. It ends with all nodes started; the
commands that bring the cluster back come from health (`advice.py`).
"""

import shutil
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from random import Random
from typing import Final, NamedTuple

from broker.configuration.meta_properties import new_cluster_id
from broker.location.node_location import Placement
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.everything.advice import TRIES_MAX, UNSERVED_S, Advice
from tests.simulation.everything.clients import BURST, Clients
from tests.simulation.everything.cluster import REHEARSAL, STORE, WholeCluster
from tests.simulation.everything.ledger import TIERED, Record
from tests.simulation.everything.replicas import Replicas
from tests.simulation.harness.faults.nemesis import TOO_LITTLE_BYTES
from tests.simulation.operator.backups import Backup, move_data_away

FALLS_BEHIND_S: Final = 4.0
"""A replica leaves the in-sync ones within this time, and the groups read records that it lacks."""
MEETS_WITHIN_S: Final = 15.0

FIRST_DISK: Final = "the first node loses its disk"
WEIGHTS: Final = {
    "two of three are lost": 4,
    "the last replica is lost": 2,
    "replace a disk": 1,
    "restore everything": 4,
    "restore one node's data": 1,
    "restore metadata": 4,
    "restore two of three machines": 2,
    "restore a lost cluster": 2,
    "a rehearsal takes the store": 1,
    "a file of the store is lost": 2,
    "the store fails": 1,
}
COMPACTIONS: Final = ("compaction before a recovery", "compaction before an unclean election")
COMPACTION_SHARE: Final = 0.3

Recipe = Callable[[], Awaitable[None]]


class Plan(NamedTuple):
    """What the seed alone decides about a run."""

    recipes: list[str]
    is_tiered_late: bool
    """The store comes into use only after the first copy of the directories."""

    @classmethod
    def of(cls, seed: int, *, has_grown: bool) -> "Plan":
        rng, weights = Random(f"{seed} plan"), WEIGHTS | {FIRST_DISK: 6 * has_grown}
        recipes = rng.choices(list(weights), list(weights.values()), k=rng.choice((2, 2, 3)))
        is_tiered_late = rng.random() < 0.4
        if rng.random() < COMPACTION_SHARE:
            recipes[2:] = [rng.choice(COMPACTIONS)]
        return cls(recipes, is_tiered_late)


@dataclass(frozen=True, slots=True)
class Copy:
    """The directories of all nodes, copied while they were stopped."""

    name: str
    data: dict[int, Backup]
    placements: dict[int, Placement]


class Recipes:
    def __init__(self, cluster: WholeCluster, clients: Clients, advice: Advice) -> None:
        self.rng = Random(f"{cluster.seed} recipes")
        self.copies: list[Copy] = []
        self.in_checkpoint: set[Record] = set()
        """What a checkpoint has promised, from which the cluster is about to go on."""
        self._cluster = cluster
        self._clients = clients
        self._advice = advice
        self._replicas = Replicas(cluster, advice)

    async def follow(self, name: str) -> None:
        recipes: dict[str, Recipe] = {
            "two of three are lost": self._lose_majority,
            "the last replica is lost": self._lose_last_replicas,
            COMPACTIONS[0]: self._recover_after_compaction,
            COMPACTIONS[1]: self._elect_after_compaction,
            "replace a disk": self._replace_disk,
            FIRST_DISK: self._lose_first_disk,
            "restore everything": self._restore_everything,
            "restore one node's data": self._restore_data,
            "restore metadata": self._restore_metadata,
            "restore two of three machines": self._restore_two,
            "restore a lost cluster": self._lose_cluster,
            "a rehearsal takes the store": self._rehearse,
            "a file of the store is lost": self._lose_object,
            "the store fails": self._fail_store,
        }
        await recipes[name]()

    # ---- machines and files

    async def copy_directories(self) -> None:
        cluster, name = self._cluster, f"copy-{self.rng.getrandbits(32)}"
        await self._stop(cluster.node_ids, is_gentle=True)
        for node_id in cluster.node_ids:
            shutil.copytree(cluster.folder_of(node_id), cluster.folder_of(name) / str(node_id))
        data = {node_id: Backup.take(cluster, node_id, sees_unsynced=True) for node_id in cluster.node_ids}
        # Nodes notice a copy of their files, but not a snapshot of their whole disk.
        used = self.rng.choice((Placement.MOVED, Placement.SAME))
        placements = {
            node_id: Placement.NEW if machine.location.placement is Placement.NEW else used
            for node_id, machine in cluster.machines.items()
        }
        self.copies.append(Copy(name, data, placements))
        self._start(cluster.node_ids)

    async def _stop(self, node_ids: Collection[int], *, is_gentle: bool | None = None) -> None:
        cluster = self._cluster
        cluster.kept_down |= {*node_ids}
        if self.rng.random() < 0.3 if is_gentle is None else is_gentle:
            for node_id in node_ids:
                if node_id in cluster.processes and cluster.processes[node_id].os_process.is_stopped:
                    cluster.kill(node_id)
            await cluster.stop(list(node_ids))
        for node_id in node_ids:
            self.rng.choice((cluster.kill, cluster.fail_power))(node_id)
        cluster.say(f"nodes {sorted(node_ids)} are down")
        await cluster.run_for(0.1)  # the last answers arrive

    def _start(self, node_ids: Collection[int]) -> None:
        self._cluster.ledger.after_change_of_disks()
        self._cluster.kept_down -= {*node_ids}
        for node_id in node_ids:
            self._cluster.start(node_id)

    def _put_back(self, copy: Copy, node_id: int, *, data: bool, metadata: bool) -> None:
        cluster = self._cluster
        if data:
            copy.data[node_id].restore_data(cluster)
        if metadata:
            shutil.rmtree(cluster.folder_of(node_id))
            shutil.copytree(cluster.folder_of(copy.name) / str(node_id), cluster.folder_of(node_id))
            cluster.machines[node_id].location.placement = copy.placements[node_id]

    def _empty_disk(self, node_id: int) -> None:
        self._cluster.machines[node_id].replace_disk()
        self._cluster.machines[node_id].location.placement = Placement.NEW
        shutil.rmtree(self._cluster.folder_of(node_id))

    def _voters(self) -> list[int]:
        return self._cluster.watch.voters

    async def _fall_behind(self, node_ids: Collection[int]) -> None:
        """A full disk takes no records but still the groups' commits, which so get ahead of its logs."""
        for node_id in node_ids:
            self._cluster.machines[node_id].disk.free = TOO_LITTLE_BYTES
        self._clients.prober.run(self._clients.write_to_all(BURST), "burst")
        await self._cluster.run_for(FALLS_BEHIND_S)
        if self.rng.random() < 0.7:
            self._clients.stop_groups()  # they start again when the logs have grown
            await self._cluster.run_for(0.1)

    def _free_space(self) -> None:
        for machine in self._cluster.machines.values():
            machine.disk.free = None

    async def _write_checkpoint(self) -> None:
        owed = self._cluster.ledger.owed()
        if not (await self._cluster.kraft("backup")).exit_code:
            self.in_checkpoint = {record for record in owed if record.topic == TIERED}

    # ---- docs/operate/growth.md

    async def _replace_disk(self) -> None:
        node_id = self.rng.choice(self._cluster.node_ids)
        await self._advice.until(self._cluster.is_well, "all replicas in sync")  # one disk at a time
        await self._stop([node_id])
        self._empty_disk(node_id)
        self._start([node_id])

    async def _lose_majority(self) -> None:
        """The lost nodes return later, with their old disks or with empty ones."""
        cluster, (survivor, *lost) = self._cluster, self.rng.sample(self._voters(), 3)
        if self.rng.random() < 0.8:
            await self._fall_behind([survivor])
        await self._stop(lost, is_gentle=False)
        self._free_space()
        self._advice.lost = {*lost}
        await self._advice.until(lambda: cluster.is_ready() and {*lost}.isdisjoint(self._voters()), "recovered")
        if self._clients.members and self.rng.random() < 0.5:  # the manual promises that consumers go on at once
            self._clients.stop_groups()
            self._clients.start_groups()
            members = self._clients.members
            await self._advice.until(lambda: all(member.was_served for member in members), "the groups read again")
        self._advice.lost = set()
        for node_id in lost:
            if self.rng.random() < 0.3:
                self._empty_disk(node_id)
            self._start([node_id])
            await self._advice.until(cluster.is_ready, "a node back")

    async def _lose_first_disk(self) -> None:
        """The file of a grown cluster's first node names only that node, and it starts where it reaches no other."""
        cluster, first = self._cluster, self._cluster.node_ids[0]
        others = cluster.node_ids[1:]
        await self._advice.until(cluster.is_well, "all replicas in sync")
        await self._stop([first])
        self._empty_disk(first)
        for other in others:
            cluster.network.block(first, other)
            cluster.network.block(other, first)
        self._start([first])
        await cluster.run_for(3.0)
        await cluster.kraft("topic", "create", "stray", "-r", "1", "--timeout", "2", at=first)
        cluster.heal()
        await cluster.until(
            lambda: not cluster.has_second_cluster(), "the second cluster stopped", MEETS_WITHIN_S, promise="V14"
        )

    # ---- docs/operate/disk-failures.md

    async def _lose_last_replicas(self) -> None:
        cluster = self._cluster
        behind = self.rng.choice(cluster.node_ids)
        await self._fall_behind([behind])
        others = [node_id for node_id in cluster.node_ids if node_id != behind]
        with cluster.ledger.destructive_step():
            await self._stop(others)
            for node_id in others:
                move_data_away(cluster.machines[node_id])
            self._free_space()
            self._start(others)

    # ---- docs/guides/compaction.md

    async def _compact_without_one(self) -> tuple[int, int, int]:
        """Stop a voter, and let the others compact. Return that voter, one that has compacted, and the third."""
        await self._advice.until(self._cluster.is_well, "three voters")
        behind, compacted, third = voters = self.rng.sample(self._voters(), 3)
        await self._replicas.write_old_prices(voters)
        await self._stop([behind])
        await self._replicas.replace_a_price(compacted)
        return behind, compacted, third

    async def _recover_after_compaction(self) -> None:
        cluster, (survivor, *lost) = self._cluster, await self._compact_without_one()
        await self._stop(lost, is_gentle=False)
        self._start([survivor])
        self._advice.lost = {*lost}
        await self._advice.until(lambda: cluster.is_ready() and {*lost}.isdisjoint(self._voters()), "recovered")
        self._advice.lost = set()
        for node_id in lost:
            self._start([node_id])
            await self._advice.until(cluster.is_ready, "a node back")

    async def _elect_after_compaction(self) -> None:
        """The operator does not wait for the only complete replica, which returns after the election."""
        cluster, (behind, compacted, emptied) = self._cluster, await self._compact_without_one()
        with cluster.ledger.destructive_step():
            await self._stop([compacted, emptied])
            move_data_away(cluster.machines[emptied])
            self._start([behind, emptied])
            await self._advice.until(
                lambda: cluster.is_ready() and cluster.watch.image.brokers[compacted].fenced, "two nodes ready"
            )
            await self._advice.type("kraft partition transfer-leader --unclean")
            self._start([compacted])

    # ---- docs/operate/directory-copies.md

    async def _restore(self, stopped: Collection[int], restored: Collection[int], **what: bool) -> None:
        copy = self.rng.choice(self.copies)
        with self._cluster.ledger.destructive_step():
            await self._stop(stopped)
            for node_id in restored:
                self._put_back(copy, node_id, **what)
            self._start(stopped)

    async def _restore_everything(self) -> None:
        """Applications may write for a while before the operator gets to the take-over.

        Nothing in the cluster knows of the time after the copy, so the manual asks to restart the consumers and the
        transactional producers (T4).
        """
        cluster = self._cluster
        await self._write_checkpoint()
        self._clients.stop_groups()
        with self._clients.pipeline.stopped():
            await self._restore(cluster.node_ids, cluster.node_ids, data=True, metadata=True)
        if self.rng.random() < 0.5:
            self._clients.start_groups()
        await cluster.run_for(self.rng.choice((0.0, 5.0)))
        await self._advice.until(cluster.is_ready, "all nodes ready")
        if not any(node.remote.is_used for node in cluster.nodes().values()):
            await self._take_over()  # the copy is from before the first tiered topic, so health knows of no store

    async def _restore_data(self) -> None:
        node_id = self.rng.choice(self._cluster.node_ids)
        await self._stop([node_id])
        self._put_back(self.rng.choice(self.copies), node_id, data=True, metadata=False)
        self._start([node_id])

    async def _restore_metadata(self) -> None:
        await self._restore(self._cluster.node_ids, self._cluster.node_ids, data=False, metadata=True)

    async def _restore_two(self) -> None:
        await self._restore(self._cluster.node_ids, self.rng.sample(self._voters(), 2), data=True, metadata=True)

    # ---- docs/operate/store-failures.md and docs/operate/take-over.md

    async def _fail_store(self) -> None:
        """H2: records wait for the store, so health must report it, whatever the store does."""
        cluster = self._cluster
        await self._advice.until(cluster.is_well, "well before the store fails")
        failure = self.rng.choice(({"is_down": True}, {"unanswered_share": 1.0}, {"hangs": True}))
        vars(cluster.simulated_store).update(failure)
        cluster.say(f"the store fails: {failure}")
        await cluster.until(lambda: any(self._advice.reasons().values()), "not well", UNSERVED_S, promise="H2")
        cluster.simulated_store.heal()

    async def _lose_object(self) -> None:
        """The cluster stores the records again if a disk has them. Otherwise health advises to give them up."""
        cluster, files = self._cluster, self._cluster.simulated_store.content.files
        await self._write_checkpoint()
        topic_id = cluster.watch.image.topic_ids[TIERED]
        if keys := sorted(key for key in files if topic_id.hex in key and key.endswith((".batches", ".manifest"))):
            del files[key := self.rng.choice(keys)]
            self._advice.has_lost_file = True
            cluster.say(f"the store loses {key}")
        await cluster.kraft("backup")  # the sweep after a checkpoint notices it

    async def _rehearse(self) -> None:
        """A rehearsal should leave out `--take-over`. The real cluster loses no record if it has not."""
        cluster = self._cluster
        cluster.start(REHEARSAL)
        await self._advice.until(lambda: cluster.processes[REHEARSAL].is_ready, "the rehearsal ready")
        await cluster.kraft("restore", STORE, "--take-over", "-r", "1", at=REHEARSAL)
        await cluster.run_for(self.rng.choice((0.0, 4.0)))
        cluster.kill(REHEARSAL)
        self._empty_disk(REHEARSAL)
        await cluster.kraft("backup")  # the cluster notices it at its next checkpoint

    async def _lose_cluster(self) -> None:
        cluster = self._cluster
        await self._write_checkpoint()
        self._clients.stop_groups()
        with cluster.ledger.destructive_step():
            await self._stop(cluster.node_ids, is_gentle=False)
            for node_id in cluster.node_ids:
                self._empty_disk(node_id)
            cluster.cluster_id, self.copies = new_cluster_id(), []
            self._start(cluster.node_ids)
            await self.form()
            await self._take_over()

    async def _take_over(self) -> None:
        command = f"kraft restore {STORE} --take-over"
        for _ in range(TRIES_MAX):
            finished = await self._advice.type(command)
            if finished.is_done or "already" in finished.stderr:
                return
            if "old jobs of these queues" in finished.stderr:  # their workers keep running here (S37)
                command += " --allow-expiry"
            await self._advice.until(self._cluster.is_ready, "all nodes ready")
        raise ViolationError("H3", f"the same command does not go on with a take-over: {finished.stderr}")

    async def form(self) -> None:
        """Wait for a new cluster. One that began with a single voter grows to three."""
        cluster = self._cluster
        await self._advice.until(cluster.is_ready, "a new cluster ready")
        await self._advice.insist("kraft quorum keep 3")
