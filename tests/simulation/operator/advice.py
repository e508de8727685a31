"""An operator who reads the readiness and health of all nodes, and does what they advise, and nothing else (H3)."""

import contextlib
from collections import Counter
from random import Random

from broker.errors import OutcomeUnknownError
from broker.node import Node
from broker.repair.loss_calls import AcceptedLoss, RepairPartition, ask_until_done
from logstore.files.checkpoints import RECOVERY_POINT_FILE
from metadata.requests import ElectLeadersRequest
from tests.simulation.harness.machines.machine import DISK
from tests.simulation.operator.backups import move_data_away
from tests.simulation.operator.mistakes import Mistakes
from wire.errors import RefusedError


class Advice:
    def __init__(self, mistakes: Mistakes) -> None:
        self.followed = Counter[str]()
        self._mistakes = mistakes
        self._cluster = mistakes.cluster
        self._rng = Random(f"{self._cluster.seed} advice")

    def reasons(self) -> dict[int, str]:
        """What each running node says is wrong."""
        nodes = self._cluster.nodes()
        return {node_id: "; ".join([*node.readiness(), *node.health().reasons]) for node_id, node in nodes.items()}

    def follow(self) -> None:
        """Follow the advice of one node."""
        reasons = self.reasons()
        for node_id in self._rng.sample(sorted(reasons), len(reasons)):
            for words, action in (
                ("kraft quorum recover", self._recover),
                ("--format", self._move_journal_away),
                ("log.dirs", self._move_data_away),
                ("--unclean", self._elect),
                (RECOVERY_POINT_FILE, self._accept_early_end),
                ("--accept-loss", self._give_up_end),
            ):
                if words in reasons[node_id]:
                    self.followed[words] += 1
                    self._mistakes.log.append(f"{self._cluster.loop.time():9.4f} node {node_id} advises: {words}")
                    action(node_id)
                    return

    def _recover(self, node_id: int) -> None:
        async def recover(node: Node) -> None:
            with contextlib.suppress(RefusedError, OutcomeUnknownError):
                await node.recovery.recover(lost=None, dry_run=False, timeout_s=10)

        process = self._cluster.processes[node_id]
        assert process.node is not None
        self._cluster.loop.create_task(recover(process.node), context=process.os_process.context)

    def _move_journal_away(self, node_id: int) -> None:
        self._cluster.kill(node_id)
        self._cluster.metadata.lose_disk(node_id)
        self._cluster.start(node_id)

    def _move_data_away(self, node_id: int) -> None:
        self._cluster.kill(node_id)
        move_data_away(self._cluster.machines[node_id])
        self._cluster.ledger.accept_loss()
        self._cluster.start(node_id)

    def _accept_early_end(self, node_id: int) -> None:
        """The advice holds only where no other replica takes over, so for a partition that this node leads."""
        cluster = self._cluster
        led = [one for one in cluster.nodes()[node_id].replicas() if one.is_leader and one.log.damaged_from is not None]
        if led:
            cluster.kill(node_id)
            cluster.machines[node_id].disk.unlink(f"{DISK}/{RECOVERY_POINT_FILE}")
            cluster.start(node_id)

    def _give_up_end(self, node_id: int) -> None:
        """Do what `kraft partition repair --accept-loss` does, for the stopped logs that this node leads."""

        async def give_up(node: Node) -> None:
            for key in [one.key for one in node.replicas() if one.is_leader and one.log.stopped_from is not None]:
                with contextlib.suppress(RefusedError, OutcomeUnknownError):
                    survey = await ask_until_done(node.calls, node_id, RepairPartition(*key))
                    if survey.loss is not None and survey.kind == "end":
                        accepted = AcceptedLoss(survey.partition_epoch, survey.loss.offset, survey.loss.next_offset)
                        await ask_until_done(node.calls, node_id, RepairPartition(*key, accepted, "end"))

        process = self._cluster.processes[node_id]
        assert process.node is not None
        self._cluster.loop.create_task(give_up(process.node), context=process.os_process.context)

    def _elect(self, node_id: int) -> None:
        self._cluster.ask(node_id, ElectLeadersRequest(election="UNCLEAN"))
