"""The operator as a fault: backups on ordinary days, and directories that go back to them or are formatted again.

Each step has a name by which a run can omit it (`--without`). While the nodes deal with a mistake, some runs also kill,
pause and disconnect them.
"""

from collections.abc import Awaitable, Callable
from random import Random
from typing import Final

from metadata.requests import (
    ConfigChange,
    CreateTopicRequest,
    DeleteTopicRequest,
    PartitionReassignment,
    ReassignPartitionsRequest,
)
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.journal import Journal
from tests.simulation.operator.backups import Backup
from tests.simulation.operator.cluster import OperatedCluster
from tests.simulation.operator.watch import partitions_of

MACHINE_FAULTS: Final = ("kill", "reboot", "power cut", "death in a write", "pause", "cut link", "controller")
TOPIC_NAMES: Final = ("pay", "mail", "audit")
START_DELAYS_S: Final = (0.0, 0.0, 0.0, 0.3, 1.5, 3.0)
ANSWERS_ARRIVE_S: Final = 0.1
"""After this time no acknowledgement of a stopped node is on its way."""

Step = Callable[[], Awaitable[str | None]]


class Mistakes(Nemesis):
    cluster: OperatedCluster
    rejecting_share = partial_partitions_share = 0.0

    def __init__(self, cluster: OperatedCluster, *, without: frozenset[str] = frozenset()) -> None:
        super().__init__(cluster, without=without)
        self.backups: list[dict[int, Backup]] = []
        self._faults = {kind: self._faults[kind] for kind in MACHINE_FAULTS}
        if len(cluster.node_ids) == 1:
            del self._faults["cut link"]
        self._dice = Random(f"{cluster.seed} operator")
        self._steps_count = 0

    async def work(self) -> None:
        """Do one of the things that an operator does on any day."""
        await self._do_one_of(
            {
                "create topic": self.create_topic,
                "delete topic": self._delete_any_topic,
                "move": self._move_any,
                "restart": self._restart,
                "restart again": self._restart,
                "change without a node": self._change_without_a_node,
            }
        )

    async def back_up(self) -> None:
        await self._do_one_of({"backup of stopped nodes": self._copy_stopped, "backup": self._copy_running})

    async def err(self) -> None:
        """Make a mistake, and start the stopped nodes in any order."""
        await self._do_one_of(
            {
                "data restored": lambda: self._restore(self._some_nodes(), data=True, metadata=False),
                "one node's data restored": self._restore_one,
                "metadata restored": lambda: self._restore(self._some_voters(), data=False, metadata=True),
                "nodes restored": lambda: self._restore(self._some_nodes(), data=True, metadata=True),
                "voters restored": lambda: self._restore(self._some_voters(), data=True, metadata=True),
                "folder restored": self._restore_folder,
                "formatted": self._format,
            }
        )
        for node_id in self.cluster.node_ids:
            self.cluster.loop.call_later(self._dice.choice(START_DELAYS_S), self.cluster.start, node_id)

    async def _do_one_of(self, steps: dict[str, Step]) -> None:
        self._steps_count += 1
        name = f"step-{self._steps_count}"
        self._dice = Random(f"{self.cluster.seed} {name}")
        kind = self._dice.choice(list(steps))
        if name not in self._without and (what := await steps[kind]()) is not None:
            self.note(name, kind, what)

    # ---- ordinary days

    async def create_topic(self) -> str | None:
        cluster, dice = self.cluster, self._dice
        free = [name for name in TOPIC_NAMES if cluster.watch.image.topic(name) is None]
        if not free:
            return None
        factor = min(dice.choice((1, 2, 3, 3, 3, 3)), len(cluster.node_ids))
        configs = (ConfigChange(name="retention.ms", value="-1"),)
        count = dice.choice((1, 2))
        cluster.ask_any(
            CreateTopicRequest(name=free[0], partitions_count=count, replication_factor=factor, configs=configs)
        )
        return f"{free[0]}, {factor} replicas"

    async def _delete_any_topic(self) -> str | None:
        topics = list(self.cluster.watch.image.topics.values())
        if len(topics) < 2:
            return None
        topic = self._dice.choice(topics)
        self.cluster.ask_any(DeleteTopicRequest(topic_id=topic.topic_id))
        return f"{topic.name} {topic.topic_id}"

    async def _move_any(self) -> str | None:
        partitions = list(partitions_of(self.cluster.watch.image))
        if not partitions:
            return None
        (topic_id, index), state = self._dice.choice(partitions)
        replicas = tuple(self._dice.sample(self.cluster.node_ids, state.target_count))
        one = PartitionReassignment(topic_id=topic_id, partition=index, replicas=replicas)
        self.cluster.ask_any(ReassignPartitionsRequest(assignments=(one,)))
        return f"{topic_id} {index} to {replicas}"

    async def _restart(self) -> str:
        node_ids = self._some_nodes()
        how = await self._end(node_ids)
        self._start(node_ids)
        return f"{node_ids}, {how}"

    async def _change_without_a_node(self) -> str:
        node_id = self._dice.choice(self.cluster.node_ids)
        how = await self._end([node_id])
        await self.cluster.run_for(1.2)
        what = await self._dice.choice((self._delete_any_topic, self._move_any))()
        await self.cluster.run_for(0.5)
        self._start([node_id])
        return f"{node_id}, {how}: {what}"

    async def _copy_stopped(self) -> str:
        node_ids = list(self.cluster.node_ids)
        await self.cluster.stop(node_ids)
        self.backups.append({one: Backup.take(self.cluster, one, sees_unsynced=True) for one in node_ids})
        self._start(node_ids)
        return f"number {len(self.backups)}"

    async def _copy_running(self) -> str:
        """Copy one node after the other."""
        backups = {}
        for node_id in self._dice.sample(self.cluster.node_ids, len(self.cluster.node_ids)):
            backups[node_id] = Backup.take(self.cluster, node_id, sees_unsynced=self._dice.random() < 0.5)
            await self.cluster.run_for(self._dice.choice((0.0, 0.0, 0.2)))
        self.backups.append(backups)
        return f"number {len(self.backups)}"

    # ---- mistakes

    async def _restore(self, node_ids: list[int], *, data: bool, metadata: bool) -> str | None:
        if not self.backups:
            return None
        number = self._dice.randrange(len(self.backups))
        how = await self._end_with_others(node_ids)
        for node_id in node_ids:
            if data:
                self.backups[number][node_id].restore_data(self.cluster)
            if metadata:
                self.backups[number][node_id].restore_metadata(self.cluster)
        self.cluster.ledger.after_step(excuses_loss=True)
        return f"{node_ids} from backup {number + 1}; {how}"

    async def _restore_one(self) -> str | None:
        """The manual's case: the directory is older than a registration, so no loss goes unnoticed."""
        if not self.backups:
            return None
        cluster, node_id = self.cluster, self._dice.choice(self.cluster.node_ids)
        backup = self._dice.choice(self.backups)[node_id]
        how = await self._end_with_others([node_id])
        backup.restore_data(cluster)
        cluster.ledger.after_step(excuses_loss=cluster.watch.image.brokers[node_id].incarnation_id in backup.drawn_ids)
        return f"{node_id}; {how}"

    async def _restore_folder(self) -> str | None:
        backups = [one for backup in self.backups for one in backup.values() if one.folders()]
        if not backups:
            return None
        backup = self._dice.choice(backups)
        name = self._dice.choice(backup.folders())
        how = await self._end_with_others([backup.node_id])
        backup.restore_folder(self.cluster, name)
        self.cluster.ledger.after_step(excuses_loss=True)
        return f"{name} of {backup.node_id}; {how}"

    async def _format(self) -> str:
        """Empty a node's disk, or one voter's metadata. The only voter then begins a cluster with the same id."""
        cluster = self.cluster
        node_id = self._dice.choice(self._dice.choice((cluster.voters, cluster.node_ids)))
        is_only_voter = cluster.voters == (node_id,)
        keeps_data = node_id in cluster.voters and not is_only_voter and self._dice.random() < 0.4
        how = await self._end_with_others([node_id])
        if not keeps_data:
            cluster.machines[node_id].replace_disk()
        cluster.metadata.lose_disk(node_id)
        if is_only_voter:
            cluster.metadata.journals[node_id] = Journal()
            cluster.ledger.has_second_cluster = True
        cluster.ledger.after_step(excuses_loss=is_only_voter)
        return f"{node_id}{', only its metadata' * keeps_data}; {how}"

    # ---- stops and starts

    def _some_nodes(self) -> list[int]:
        node_ids = self.cluster.node_ids
        return sorted(self._dice.sample(node_ids, min(self._dice.choice((1, 1, 2, len(node_ids))), len(node_ids))))

    def _some_voters(self) -> list[int]:
        voters = self.cluster.voters
        return sorted(self._dice.sample(voters, min(self._dice.choice((1, 2, 2, 3)), len(voters))))

    async def _end_with_others(self, node_ids: list[int]) -> str:
        """End these nodes, and in half of the cases all others too."""
        ended = self._dice.choice((node_ids, list(self.cluster.node_ids)))
        how = await self._end(ended)
        await self.cluster.run_for(ANSWERS_ARRIVE_S)
        return f"{ended} {how}"

    async def _end(self, node_ids: list[int]) -> str:
        how = self._dice.choice(("stopped", "stopped in turn", "killed", "without power"))
        if how == "stopped":
            await self.cluster.stop(node_ids)
        for node_id in self._dice.sample(node_ids, len(node_ids)):
            if how == "stopped in turn":
                await self.cluster.stop([node_id])
            elif how == "killed":
                self.cluster.kill(node_id)
            else:
                self.cluster.fail_power(node_id)
        return how

    def _start(self, node_ids: list[int]) -> None:
        for node_id in node_ids:
            self.cluster.start(node_id)
