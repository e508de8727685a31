"""The kind `operator` of `scripts/faults`: rounds in which directories go back in time, each with its own cluster.

Such a step may take acknowledged records off all disks, so these rounds have their own checker and no other faults.
"""

import random
import shutil
import time
import traceback
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.disks import redo_logs
from tests.faults.operator import backups, checker
from tests.faults.operator.story import PARTITIONS, SETTINGS, Story

KIND = "operator"
SUMMARY = "Put data, metadata or a partition back from an earlier copy, or format a node; then follow the advice."
STEPS = (*backups.PARTS, "partition", "format")


@dataclass(slots=True)
class OperatorCampaign:
    """One seed; `counts` and `found` remain after a failure."""

    seed: int
    directory: Path
    nodes: int
    say: Callable[[str], None]
    redo_bytes: int | None = None
    counts: Counter[str] = field(default_factory=Counter)
    found: list[Violation] = field(default_factory=list)

    def run(self, minutes: float) -> None:
        """Run rounds until the time is over or something is found, and at least one."""
        end_s, number = time.monotonic() + 60 * minutes, 0
        while not self.found and (number == 0 or time.monotonic() < end_s):
            self.run_round(number)
            number += 1

    def run_round(self, number: int) -> None:
        settings = (*SETTINGS, redo_logs.campaign_setting(f"{self.seed} {number}", self.redo_bytes))
        story = Story(Cluster(self.directory / f"{KIND}-{number}", self.nodes, settings))
        try:
            self._play(story, random.Random(f"{self.seed} {KIND} {number}"), number)
        except Exception as error:  # noqa: BLE001 - printed with the counts
            traceback.print_exc()
            self.found += [Violation(type(error).__name__, "-", str(error)), *checker.crashes(story.nodes)]
        finally:
            story.cluster.close()
        self._count(story)
        if not self.found:
            shutil.rmtree(story.cluster.directory)

    def _play(self, story: Story, chance: random.Random, number: int) -> None:
        nodes = story.nodes
        victims = chance.sample(nodes, chance.choice((1, 1, 2, len(nodes))))
        step = chance.choice(STEPS)
        steps = {node: step if chance.random() < 0.7 else chance.choice(STEPS) for node in victims}
        steps |= dict.fromkeys([node for node in victims if steps[node] == "format"][1:], "both")  # else no majority
        is_running, has_restart, others_run = (chance.random() < share for share in (0.4, 0.5, 0.3))
        what = ", ".join(f"{step} of node {node.node_id}" for node, step in steps.items())
        how = f"copy taken {'running' if is_running else 'stopped'}{', the others run' if others_run else ''}"
        self.say(f"{time.strftime('%H:%M:%S')} {KIND}-{number}: {what}; {how}")
        self.counts.update(f"step: {step}" for step in steps.values())
        story.create("old", replicas=3)
        has_single = chance.random() < 0.4
        if has_single:
            story.create("single", replicas=1)
        story.write()
        with story.writing():
            backups.stop(*() if is_running else chance.sample(nodes, len(nodes)))
            copies = story.copy(victims)
            story.start()
        story.create("new", replicas=3)
        story.write()
        with story.writing():
            if has_restart:
                backups.stop(chance.choice(nodes))
                story.start()
            stopped = chance.sample(victims if others_run else nodes, len(victims if others_run else nodes))
            for node in stopped:
                node.kill() if chance.random() < 0.3 else backups.stop(node)
        for node, step in steps.items():
            _take_step(step, node, copies[node.node_id], chance)
        story.note_step()
        with story.writing():
            for node in chance.sample(stopped, len(stopped)):
                node.start(*["--format"] * (steps.get(node) == "format"))
                time.sleep(chance.choice((0, 0, 3, 8)))  # sleeps: how long a node is alone is what the seed draws
            story.operator.bring_up()
        self.found += story.judge(must_serve_all=len(victims) == 1 and not is_running and not has_single)

    def _count(self, story: Story) -> None:
        self.counts.update({f"advice: {step}": times for step, times in story.operator.steps.items()})
        if (evidence := story.evidence) is not None:
            acknowledged = {*evidence.before, *evidence.meanwhile, *evidence.after}
            unserved = acknowledged - evidence.served
            kept = unserved & set().union(*evidence.listed.values())
            self.counts["rounds judged"] += 1
            self.counts["records acknowledged"] += len(acknowledged)
            self.counts["records served"] += len(acknowledged - unserved)
            self.counts["records set aside"] += len(kept)
            self.counts["records on no disk"] += len(unserved - kept)


def _take_step(step: str, node: Node, backup: Path, chance: random.Random) -> None:
    if step == "format":
        backups.wipe(node)
    elif step == "partition":
        (folder,) = backup.glob(f"data/old-{chance.randrange(PARTITIONS)}.*")
        backups.put_back(node, backup, f"data/{folder.name}")
    else:
        backups.put_back(node, backup, *backups.PARTS[step])
