"""An operator who reads health, and runs the very commands that it names when their conditions hold (H3)."""

import re
import shlex
import shutil
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Final

from broker.health.readiness import has_committed_directory
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.everything.cluster import KILLED, Finished, WholeCluster
from tests.simulation.everything.faults import MachineFaults
from tests.simulation.operator.backups import move_data_away

COMMAND: Final = re.compile(r"`(kraft [^`]+)`")
DESTRUCTIVE: Final = re.compile(
    r"quorum recover(?! --dry-run)|--unclean|topic delete|--take-over(?! --after-rehearsal)"
)
DELETION: Final = re.compile(r"`(kraft topic delete [^`]+)`, and run this again")
OPEN_TRANSACTION: Final = "has it as aborted"
TRIM: Final = re.compile(r"kraft topic trim (\S+) -p (\d+) -o (\d+)")
ONLY_SHOWS: Final = re.compile(r"kraft (status|log |partition repair( [^-]\S*)?$|\w+ (list|describe))")
KILLED_AFTER_S: Final = (0.002, 0.01, 0.03, 0.1, 0.3)
INTERRUPTED: Final = 0.3
"""The share of commands that are killed, and then typed again."""
AFTERMATH_S: Final = 1.0
"""The nodes may carry out the last request of a command that was killed."""
POLL_INTERVAL_S: Final = 0.25
FAULTS_S: Final = 3.0
"""How long machines go on failing while the operator waits for something."""
UNSERVED_S: Final = 75.0
"""A minute (H2), and the time that health may take to notice."""
TRIES_MAX: Final = 4
RETRY_DELAY_S: Final = 3.0
"""How long the operator waits for a command's effect before typing it again."""


class Advice:
    def __init__(self, cluster: WholeCluster, faults: MachineFaults) -> None:
        self.followed = Counter[str]()
        self.lost: set[int] = set()
        """The nodes that the operator takes for lost for good."""
        self.has_lost_file = False
        """Only if the store has lost a file may health advise to give records up by a trim."""
        self._cluster = cluster
        self._faults = faults
        self._rng = Random(f"{cluster.seed} advice")
        self._tries: dict[str, list[float]] = {}
        """When each command ended, since the operator began to wait or the faults ended."""

    def reasons(self) -> dict[int, list[str]]:
        """What each running node says is wrong."""
        nodes = self._cluster.nodes()
        return {node_id: [*node.readiness(), *node.health().reasons] for node_id, node in nodes.items()}

    async def until(self, condition: Callable[[], bool], what: str) -> None:
        """Follow advice until the condition holds. After a while the faults end, and then it must come true."""
        cluster, calm_s = self._cluster, self._cluster.loop.time() + FAULTS_S
        self._tries.clear()
        while not self._faults.is_over and cluster.loop.time() < calm_s:
            await self.follow()
            await cluster.run_for(POLL_INTERVAL_S)
        self._faults.end()
        self._tries.clear()
        deadline_s = cluster.loop.time() + UNSERVED_S
        cluster.say(f"the operator waits for: {what}")
        while not condition():
            if cluster.loop.time() > deadline_s:
                promise = "H3" if any(self.reasons().values()) else "H2"
                raise ViolationError(promise, f"after {UNSERVED_S} s still not: {what}; nodes say {self.reasons()}")
            await self.follow()
            await cluster.run_for(POLL_INTERVAL_S)

    async def insist(self, command: str, *, promise: str = "L1") -> None:
        """Run a command that must succeed."""
        finished = await self._run(command, None, None)
        if not finished.is_done:
            raise ViolationError(promise, f"`{command}` ends with {finished.exit_code}: {finished.stderr}")

    async def follow(self) -> None:
        """Follow one piece of advice, if there is any."""
        cluster = self._cluster
        for node_id, message in list(cluster.refusals.items()):
            self._move_directories_away(node_id, message)
        reasons = self.reasons()
        for node_id in self._rng.sample(sorted(reasons), len(reasons)):
            for reason in reasons[node_id]:
                if "Restart the node" in reason:
                    cluster.say(f"node {node_id} advises: {reason}")
                    self.followed["restart"] += 1
                    cluster.kill(node_id)
                    cluster.start(node_id)
                    return
                for command in COMMAND.findall(reason):
                    if not ONLY_SHOWS.match(command) and self._condition_holds(reason):
                        await self._try(node_id, command, reason)
                        return

    def _condition_holds(self, reason: str) -> bool:
        cluster = self._cluster
        if len(cluster.nodes()) < len({*cluster.node_ids} - self.lost):
            return False  # each recipe begins with the start of all nodes that are left
        if "permanently lost" not in reason:
            return True
        statuses = [node.quorum.status() for node in cluster.nodes().values()]
        return sum(status.node_id in status.voter_ids and has_committed_directory(status) for status in statuses) < 2

    async def _try(self, node_id: int, command: str, reason: str) -> None:
        cluster, tries = self._cluster, self._tries.setdefault(command, [])
        if tries and cluster.loop.time() < tries[-1] + RETRY_DELAY_S:
            return
        if len(tries) == TRIES_MAX:
            raise ViolationError("H3", f"`{command}` has not helped {TRIES_MAX} times; node {node_id} says: {reason}")
        cluster.say(f"node {node_id} advises: {reason}")
        self.followed[" ".join(word for word in command.split()[:3] if word.replace("-", "").isalpha())] += 1
        finished = await self.type(command, at=node_id)
        if next_step := re.search(r"To recover: (kraft .*)", finished.stdout):
            await self.type(next_step[1], at=node_id)
        tries.append(cluster.loop.time())

    async def type(self, command: str, *, at: int | None = None) -> Finished:
        """Run a command. Now and then it is killed, and the operator types it again."""
        if self._rng.random() < INTERRUPTED and "--dry-run" not in command:
            finished = await self._run(command, at, self._rng.choice(KILLED_AFTER_S))
            if finished.exit_code != KILLED:
                return finished
            self.followed["interrupted"] += 1
        finished = await self._run(command, at, None)
        for _ in range(round(UNSERVED_S / RETRY_DELAY_S)):
            if OPEN_TRANSACTION not in finished.stderr:
                break
            await self._cluster.run_for(RETRY_DELAY_S)  # the command says to wait for the transaction's end
            finished = await self._run(command, at, None)
        if finished.exit_code and (deletion := DELETION.search(finished.stderr)):
            await self._run(deletion[1], at, None)  # the command names this step, and then itself again
            finished = await self._run(command, at, None)
        return finished

    async def _run(self, command: str, at: int | None, killed_after_s: float | None) -> Finished:
        cluster, arguments = self._cluster, shlex.split(command)[1:]
        if trim := TRIM.match(command):
            if not self.has_lost_file:
                raise ViolationError("H3", f"health advises `{command}`, although the store has lost nothing")
            partition = trim[1], int(trim[2])
            cluster.ledger.trimmed_to[partition] = max(int(trim[3]), cluster.ledger.trimmed_to[partition])
        if arguments[:2] == ["topic", "delete"]:
            cluster.ledger.on_deletion(arguments[2])
        if not DESTRUCTIVE.search(command):
            return await cluster.kraft(*arguments, at=at, killed_after_s=killed_after_s)
        cluster.ledger.given_up |= cluster.ledger.owed()
        with cluster.ledger.destructive_step():
            finished = await cluster.kraft(*arguments, at=at, killed_after_s=killed_after_s)
            if finished.exit_code:
                await cluster.run_for(AFTERMATH_S)
        return finished

    def _move_directories_away(self, node_id: int, message: str) -> None:
        """Do what a node says that must not go on with its directories, and start it again."""
        cluster = self._cluster
        if "away" not in message or "--format" not in message:
            raise ViolationError("H3", f"node {node_id} refuses to run, and its advice can't be followed: {message}")
        cluster.say(f"node {node_id} advises: {message}")
        self.followed["--format"] += 1
        cluster.kill(node_id)
        shutil.rmtree(cluster.folder_of(node_id) / "metadata")
        if "log directories" in message:
            move_data_away(cluster.machines[node_id])
        cluster.refusals.pop(node_id, None)
        cluster.start(node_id)
